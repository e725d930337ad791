//! Tells whether this node serves as the leader, and whether a majority responds to it. Only the coordinator changes either.

use std::sync::atomic::Ordering;

use palisade_core::ids::{LogIndex, Term};
use palisade_core::table::LockTable;

use super::NodeState;

/// The term and the lease epoch in which this node serves as the leader.
///
/// A leader *serves*, that is, accepts requests, only after it has applied its own `LeaderReady` entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Serving {
    pub(crate) term: Term,
    pub(crate) epoch: LogIndex,
}

impl NodeState {
    /// Returns `None` if this node doesn't serve as the leader.
    pub(crate) fn serving(&self) -> Option<Serving> {
        *self.serving.borrow()
    }

    /// Returns whether this node serves as the leader of the table's lease epoch.
    ///
    /// A node that has just lost the leadership can still serve for a moment, while it already applies entries of the next
    /// leader. It must not tell its clients about grants in these entries. The next leader skips the lock-delay for a grant
    /// that it has sent to nobody, which is only safe if no other node has sent it (`docs/internals/spec.md`, section 5).
    pub(crate) fn leads(&self, table: &LockTable) -> bool {
        let epoch = table.header().lease.map(|lease| lease.epoch);
        self.serving().is_some_and(|serving| Some(serving.epoch) == epoch)
    }

    /// Returns whether this process has served in the table's lease epoch, and so has proposed the entry that was just applied.
    ///
    /// That is true for exactly one process in the cluster, even for an entry that is committed only after a leader change.
    pub(crate) fn has_led(&self, table: &LockTable) -> bool {
        table.header().lease.is_some_and(|lease| lease.epoch.0 == self.served_epoch.load(Ordering::Relaxed))
    }

    /// Waits until this node serves.
    pub(crate) async fn starts_serving(&self) -> Serving {
        let mut changes = self.serving.subscribe();
        loop {
            if let Some(serving) = *changes.borrow_and_update() {
                return serving;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until this node no longer serves in the term and lease epoch of `from`.
    pub(crate) async fn stopped_serving(&self, from: Serving) {
        let mut changes = self.serving.subscribe();
        while *changes.borrow_and_update() == Some(from) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn set_serving(&self, serving: Option<Serving>) {
        if let Some(serving) = serving {
            self.served_epoch.store(serving.epoch.0, Ordering::Relaxed);
        }
        self.serving.send_replace(serving);
    }

    /// Returns false only if this node leads, but no majority has responded for an election timeout.
    pub(crate) fn has_quorum(&self) -> bool {
        !self.without_quorum.load(Ordering::Relaxed)
    }

    /// Records whether this leader has lost its quorum, and returns the earlier value.
    pub(crate) fn set_quorum_lost(&self, is_lost: bool) -> bool {
        self.without_quorum.swap(is_lost, Ordering::Relaxed)
    }
}
