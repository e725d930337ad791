//! Stops a node so that its clients keep their locks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::Node;

/// A stopping leader tries to transfer the leadership for this time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// When the node stops, pending responses may take this long to be sent.
const RESPONSE_WAIT: Duration = Duration::from_millis(300);
/// A drain outlasts a change of the leader that takes at most this long.
const NEW_LEADER_WAIT: Duration = Duration::from_millis(500);
const VOTER_CHECK_EVERY: Duration = Duration::from_millis(200);
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(20);

impl Node {
    /// Stops the node: transfers the leadership, sends pending responses, and closes the listeners and then the log.
    pub async fn stop(mut self) {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        self.hand_over().await;
        tokio::select! {
            biased;
            () = self.clients_have_nowhere_to_go() => {}
            () = self.state.drain.run() => {}
        }
        // Requests that are still open get their responses now.
        sleep(RESPONSE_WAIT).await;
        self.router.end_all(&tonic::Status::unavailable("this node stops; connect to another one"));
        self.watches.stop();
        self.listeners.cancel();
        // The clients receive the end of their streams now.
        sleep(RESPONSE_WAIT).await;
        self.state.replica.shutdown().await;
        self.tasks.shutdown().await;
    }

    async fn hand_over(&self) {
        let (node, replica) = (&self.state.config.name, &self.state.replica);
        if !self.serves() || replica.membership().voters.len() <= 1 {
            return;
        }
        tokio::select! {
            biased;
            has_moved = replica.transfer_leadership(replica.stretch(TRANSFER_TIMEOUT)) => {
                if has_moved {
                    tracing::info!(%node, "transferred the leadership");
                } else {
                    tracing::warn!(%node, "could not transfer the leadership; the other nodes must elect a leader");
                }
            }
            () = self.other_voters_are_gone() => tracing::info!(%node, "no other voter runs to take over the leadership"),
        }
    }

    /// Returns when all other voters have closed their ports, so that none can take over.
    async fn other_voters_are_gone(&self) {
        let replica = &self.state.replica;
        loop {
            sleep(VOTER_CHECK_EVERY).await;
            let others = replica.membership().voters.into_iter().filter(|voter| *voter != self.state.node);
            if !join_all(others.map(|voter| replica.refuses_connections(voter))).await.contains(&false) {
                return;
            }
        }
    }

    /// Returns when no other node leads. A drain would then only lengthen the outage, in which leases run out.
    async fn clients_have_nowhere_to_go(&self) {
        let replica = &self.state.replica;
        let mut last_served = Instant::now();
        while !replica.leadership().borrow().leads && last_served.elapsed() < replica.stretch(NEW_LEADER_WAIT)
        {
            if self.router.reaches_leader(&self.state) {
                last_served = Instant::now();
            }
            sleep(LEADER_CHECK_EVERY).await;
        }
        tracing::info!("no other node serves, so closing all client connections at once");
    }
}
