//! What a node runs in the background.

mod failure;
pub(crate) mod link_checks;
pub(crate) mod readiness;
pub(crate) mod reports;

pub use self::failure::Failure;
