//! What a node runs in the background.

pub(crate) mod readiness;
pub(crate) mod reports;
