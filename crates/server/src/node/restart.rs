//! Restarts a node in the same process after the code of its replicated log (Raft) has panicked.
//!
//! Such a panic is a bug, but it leaves the data on disk intact. So the node can start from its disk, as it would after `kill
//! -9`. After any other failure the node exits. For example, an error of the storage may mean that the data is damaged
//! (`docs/internals/spec.md`, section 11).

use std::collections::VecDeque;
use std::time::Duration;

use palisade_raft::ReplicaFailure;
use tokio::time::Instant;

use super::Node;
use crate::tasks::Failure;

/// Maximum number of restarts within [`RESTARTS_WITHIN`]. After that the node exits, because another restart is unlikely to help,
/// and the supervisor of the process (for example systemd) should notice the failure.
const RESTARTS_MAX: usize = 5;
const RESTARTS_WITHIN: Duration = Duration::from_secs(60);

/// Runs `node` until the future `stop` completes, and restarts the node if its log panics.
///
/// Returns the node, which is still running, and the output of `stop`. Fails if the node fails and can't be restarted.
pub async fn keep_running<T>(mut node: Node, stop: impl Future<Output = T>) -> Result<(Node, T), Failure> {
    tokio::pin!(stop);
    let mut restarts = Restarts::default();
    loop {
        let failure = tokio::select! {
            failure = node.failed() => failure,
            reason = &mut stop => return Ok((node, reason)),
        };
        let panicked = failure == Failure::Replica(ReplicaFailure::Panicked);
        if !panicked || !node.is_on_disk() || !restarts.allow(Instant::now()) {
            return Err(failure);
        }
        tracing::error!(max = RESTARTS_MAX, within = ?RESTARTS_WITHIN, "the replicated log panicked; restarting the node");
        let began = Instant::now();
        node = node.start_again().await.map_err(|why| Failure::Restart(why.to_string()))?;
        tracing::info!(took = ?began.elapsed(), "restarted the node from its disk");
    }
}

/// The times of the latest restarts.
#[derive(Default)]
struct Restarts(VecDeque<Instant>);

impl Restarts {
    /// Returns whether the node may restart now, and counts the restart.
    fn allow(&mut self, now: Instant) -> bool {
        while self.0.front().is_some_and(|oldest| now - *oldest >= RESTARTS_WITHIN) {
            self.0.pop_front();
        }
        let allowed = self.0.len() < RESTARTS_MAX;
        if allowed {
            self.0.push_back(now);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_are_limited_to_five_per_minute() {
        let (mut restarts, start) = (Restarts::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!((0..5).all(|second| restarts.allow(at(second))));
        assert!(!restarts.allow(at(30)));
        assert!(restarts.allow(at(60)), "the first restart was a minute ago");
        assert!(!restarts.allow(at(60)));
    }
}
