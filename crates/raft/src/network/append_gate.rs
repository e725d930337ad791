//! Keeps openraft from receiving log entries and a snapshot at the same time.
//!
//! When openraft receives a snapshot, it first discards the entries that the snapshot covers, and installs the snapshot
//! later. If it has to apply one of the discarded entries in between, it panics (openraft issue 2116).
//!
//! So on a follower, all entries and snapshots from the leader pass through `AppendGate`. It hands a snapshot to
//! openraft only after all earlier entries are on the disk. Later entries and snapshots wait until that snapshot is
//! installed. Heartbeats don't wait.

use std::sync::Arc;

use futures_util::stream::{self, Stream, StreamExt};
use openraft::errors::{Fatal, RaftError};
use openraft::raft::SnapshotResponse;
use tokio::sync::RwLock;

use crate::state_machine::Raft;
use crate::types::{AppendRequest, RaftFailure, Snapshot, Types, Vote};

/// Lets either entries or one snapshot pass.
#[derive(Default)]
pub(crate) struct AppendGate {
    /// Requests with entries take the read lock, and a snapshot takes the write lock.
    lock: Arc<RwLock<()>>,
}

impl AppendGate {
    /// Returns the same requests, but delays those with entries while a snapshot is being installed.
    pub(crate) fn appends(
        &self,
        appends: impl Stream<Item = AppendRequest> + Send + 'static,
    ) -> impl Stream<Item = AppendRequest> + Send + 'static {
        let lock = self.lock.clone();
        stream::unfold((Box::pin(appends), None), move |(mut appends, previous_guard)| {
            let lock = lock.clone();
            async move {
                // openraft polls for the next request only after it has accepted the previous one. So the read lock for
                // the previous request can be released now.
                drop(previous_guard);
                let append = appends.next().await?;
                let guard = match append.entries.is_empty() {
                    true => None,
                    false => Some(lock.read_owned().await),
                };
                Some((append, (appends, guard)))
            }
        })
    }

    /// Installs a snapshot after all earlier entries are on the disk.
    pub(crate) async fn snapshot(
        &self,
        raft: &Raft,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, RaftFailure> {
        let guard = self.lock.clone().write_owned().await;
        let raft = raft.clone();
        // If the leader disconnects, this future is dropped. The separate task keeps the gate closed until the snapshot
        // is installed.
        let installed = tokio::spawn(async move {
            let _guard = guard;
            // openraft responds to this empty request after all earlier entries are on the disk. The response is
            // ignored: if the sender is no longer the leader, openraft says so again in its response to the snapshot.
            let barrier = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            raft.append_entries(barrier).await?;
            Ok(raft.install_full_snapshot(vote, snapshot).await?)
        });
        // Nobody cancels this task, so an error means that openraft panicked.
        installed.await.unwrap_or(Err(RaftError::Fatal(Fatal::Panicked)))
    }
}
