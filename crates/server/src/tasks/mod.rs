//! What a node runs in the background.

pub(crate) mod credential_overlaps;
pub(crate) mod dns;
mod failure;
pub(crate) mod fitness;
pub(crate) mod leadership;
pub(crate) mod lease_proposer;
pub(crate) mod link_checks;
pub(crate) mod loopback;
pub(crate) mod observer;
pub(crate) mod readiness;
pub(crate) mod reports;
pub(crate) mod state_check;
pub(crate) mod storage_checks;
pub(crate) mod upgrade;

pub use self::failure::Failure;
