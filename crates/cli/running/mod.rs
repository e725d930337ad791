//! Runs the user's command under a lock, and fences the resources that it writes to.
//!
//! Each module uses only those after it: `locked`, `schedule`, `job`, then `postgres` and `bucket`, then `child` and `certificates`.

pub(crate) mod bucket;
mod certificates;
pub(crate) mod child;
pub(crate) mod job;
pub(crate) mod locked;
pub(crate) mod postgres;
mod schedule;
