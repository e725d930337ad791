//! The calls of a resource, which is the storage or service that a lock protects.

pub(crate) mod check;
pub(crate) mod early_fencing;
pub(crate) mod floor_watch;
pub(crate) mod rejections;
