//! Enforces the limits that protect a node from its clients: each principal's share of connections, calls and memory, each
//! address's request rate, and the pace at which clients leave a stopping node. `config/limits.rs` has their values.

pub(crate) mod address_rates;
pub(crate) mod drain;
pub(crate) mod principal_shares;

use tokio::sync::Semaphore;

/// Returns a semaphore for a configured limit. Admins turn a limit off with the largest number, which `Semaphore::new` rejects.
pub(crate) fn semaphore(limit: usize) -> Semaphore {
    Semaphore::new(limit.min(Semaphore::MAX_PERMITS))
}
