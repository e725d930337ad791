//! Access to a replica's internals for the tests in `tests/`. It isn't part of the API.
//!
//! Those tests aren't unit tests, because compiling them as part of this crate would compile all of openraft's generic
//! code a second time.

use bytes::Bytes;
use openraft::EntryPayload;
use palisade_core::table::LockTable;
use palisade_host::BoxFuture;

use crate::codec::snapshot::write_snapshot;
use crate::raft_replica::Replica;
use crate::snapshot_data::SnapshotData;
use crate::types::{
    AppendRequest, Entry, Membership, Snapshot, SnapshotMeta, StoredMembership, Vote, log_id,
};

/// Keeps a node from starting elections. It still votes.
pub fn never_stand_for_election(replica: &Replica) {
    replica.raft().runtime_config().elect(false);
}

/// Pretends to be the leader, and passes Raft messages to `replica` without a network. It acts as node 1 of a cluster
/// with three voters. All entries that it sends have term 1.
#[derive(Clone)]
pub struct FakeLeader {
    pub replica: Replica,
}

impl FakeLeader {
    /// Sends a heartbeat as the leader of `term`. It says that the leader's log contains the entry with the index
    /// `prev`.
    pub fn heartbeat(&self, term: u64, prev: u64) -> BoxFuture<'static, ()> {
        let raft = self.replica.raft().clone();
        Box::pin(async move { drop(raft.append_entries(append(term, prev, prev)).await) })
    }

    /// Sends entries without commands, with the indexes from `prev + 1` to `last`.
    pub fn entries(&self, prev: u64, last: u64) -> BoxFuture<'static, ()> {
        let (raft, request) = (self.replica.raft().clone(), append(1, prev, last));
        Box::pin(async move { drop(raft.append_entries(request).await) })
    }

    /// Sends a snapshot of an empty table that covers the log up to `last`. Returns whether it was installed.
    pub fn snapshot(&self, term: u64, last: u64) -> BoxFuture<'static, bool> {
        let this = self.clone();
        Box::pin(async move {
            let (raft, vote) = (this.replica.raft(), Vote::new_committed(term, 1));
            raft.install_full_snapshot(vote, snapshot(term, last)).await.is_ok()
        })
    }
}

fn append(term: u64, prev: u64, last: u64) -> AppendRequest {
    let entry = |index| Entry { log_id: log_id(1, index), payload: EntryPayload::Blank };
    AppendRequest {
        vote: Vote::new_committed(term, 1),
        prev_log_id: Some(log_id(1, prev)),
        entries: (prev + 1..=last).map(entry).collect(),
        leader_commit: None,
    }
}

fn snapshot(term: u64, last: u64) -> Snapshot {
    let voters = Membership::new_with_defaults(vec![(1..=3).collect()], []);
    let last_membership = StoredMembership::new(Some(log_id(1, 0)), voters);
    let meta = SnapshotMeta { last_log_id: Some(log_id(term, last)), last_membership };
    let mut bytes = Vec::new();
    // Writing to memory can't fail.
    let _ = write_snapshot(&meta, &LockTable::default(), &mut bytes);
    Snapshot { meta, snapshot: SnapshotData::in_memory(Bytes::from(bytes)) }
}
