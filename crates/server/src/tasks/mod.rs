//! What a node does in the background, one task per file. `Node::run_tasks` starts them, with two exceptions:
//! `readiness` starts with the client port, and the apply loop calls `observer` for each entry.
//!
//! A task takes the `NodeState`, and the coordinator only if it acts on the leader's requests or leases. A check publishes its
//! result in `Vitals`, where the status reads it. A task that finds a fatal problem reports a [`Failure`].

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
