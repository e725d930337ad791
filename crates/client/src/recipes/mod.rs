//! Patterns that are built from sessions, locks and watches.

pub(crate) mod election;
pub(crate) mod once;
pub(crate) mod shards;
