//! The interface between the workloads and the services. Each service implements these traits, and the workloads use
//! only them. So all services do the same work.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use palisade_client::LockGuard;

/// The behavior of an acquire request for a held lock. Some backends ignore `Fail` and always wait. That doesn't affect the
/// comparison, because the workloads use `Fail` only for locks that no other task uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfHeld {
    Fail,
    Wait,
}

/// A lock that a service has granted.
#[derive(Default)]
pub(crate) struct Grant {
    pub(crate) lock: String,
    /// Identifies the holder in the release request. Empty if the service doesn't need it.
    pub(crate) key: Vec<u8>,
    /// A number that increases with each holder: Palisade's token, etcd's revision, ZooKeeper's czxid or the index in the
    /// bare log (the baseline in `bare_log`, which only replicates entries). 0 if the service has none.
    pub(crate) token: u64,
    /// Only set by the Rust client of Palisade.
    pub(crate) guard: Option<LockGuard>,
}

/// A connection with one session or lease. Several tasks share it.
#[async_trait]
pub(crate) trait Session: Send + Sync {
    async fn acquire(&self, lock: &str, if_held: IfHeld) -> Result<Grant>;

    async fn release(&self, grant: Grant) -> Result<()>;

    /// Verifies the signed proof of a grant (Palisade's sequencer). A resource does this once, and then calls `check` for each
    /// request. The other services have no such proof, so the default does nothing.
    async fn verify(&self, _grant: &Grant) -> Result<()> {
        Ok(())
    }

    /// Returns whether the token is still current. The service must not answer from outdated state.
    async fn check(&self, grant: &Grant) -> Result<bool>;
}

/// A group of leases that share a connection, if the service allows that.
#[async_trait]
pub(crate) trait LeaseGroup: Send + Sync {
    fn len(&self) -> usize;

    /// Returns whether the client library sends keepalives by itself. Then the workload doesn't send the periodic ones.
    fn renews_automatically(&self) -> bool {
        false
    }

    /// Returns whether a lease must be opened with a request. Otherwise its first keepalive opens it.
    fn needs_open_request(&self) -> bool {
        true
    }

    /// Returns the number of lost leases, if the client library reports them.
    fn lost(&self) -> u64 {
        0
    }

    /// Renews the leases `from..to`. Returns the number of renewals that the service confirmed.
    async fn renew(&mut self, from: usize, to: usize) -> Result<u64>;
}

/// One way to use a service. Palisade has several: its Rust client, and plain unary calls.
#[async_trait]
pub(crate) trait Backend: Send + Sync {
    /// Opens a session at a node. `node` is taken modulo the number of nodes, so callers can simply count up.
    async fn open(&self, node: usize) -> Result<Arc<dyn Session>>;

    /// Creates what the service needs before these locks can be acquired: the parent nodes in ZooKeeper.
    async fn prepare(&self, _locks: &[String]) -> Result<()> {
        Ok(())
    }

    /// Opens `count` leases at a node.
    async fn open_leases(&self, node: usize, count: usize, ttl: Duration) -> Result<Box<dyn LeaseGroup>>;

    /// Returns counters of the service, for example its fsyncs. They never decrease.
    async fn counters(&self) -> Vec<(String, f64)> {
        Vec::new()
    }
}

/// Adds a value to the counter with this name.
pub(crate) fn add_to_counter(counters: &mut Vec<(String, f64)>, name: &str, value: f64) {
    match counters.iter_mut().find(|(known, _)| known == name) {
        Some((_, sum)) => *sum += value,
        None => counters.push((name.to_owned(), value)),
    }
}
