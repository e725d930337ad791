//! Writes the storage of a node that starts from a given lock table, for a program that converts data of another format.

use std::collections::BTreeMap;
use std::io;

use palisade_core::ids::{NodeId, Term};
use palisade_core::table::LockTable;

use crate::codec::snapshot::write_snapshot;
use crate::engine::{Engine, Identity, LogPoint, SavedVote, wait_for};
use crate::error::OpenError;
use crate::replica::PeerNode;
use crate::snapshot_store::SnapshotStore;
use crate::types::{Membership, SnapshotMeta, StoredMembership};

/// What all nodes of a cluster start from.
#[derive(Clone, Debug)]
pub struct Seed {
    pub table: LockTable,
    /// The term of the table's last entry.
    pub term: Term,
    pub voters: BTreeMap<NodeId, PeerNode>,
}

impl Seed {
    /// Fills empty storage with a snapshot of the table, and a log that starts after it. This blocks until all is durable.
    pub fn write(
        &self,
        identity: Identity,
        engine: &dyn Engine,
        snapshots: &dyn SnapshotStore,
    ) -> Result<(), OpenError> {
        let failed = |source| OpenError::io(engine.path(), source);
        let last = LogPoint { term: self.term.0, index: self.table.raft_index().0 };
        let nodes: BTreeMap<_, _> = self.voters.iter().map(|(id, node)| (id.0, node.clone())).collect();
        let first = nodes.keys().next().copied().unwrap_or_default();
        let members = Membership::new(vec![nodes.keys().copied().collect()], nodes);
        let members = members.map_err(|why| failed(io::Error::other(why)))?;
        let meta = SnapshotMeta {
            last_log_id: Some(last.into()),
            last_membership: StoredMembership::new(Some(last.into()), members),
        };
        snapshots.save(last.index, &mut |to| write_snapshot(&meta, &self.table, to))?;

        engine.load()?;
        engine.purge_to(last);
        engine.save_committed(Some(last));
        // Raft requires a vote that is at least as new as the last entry.
        wait_for(|done| engine.save_vote(SavedVote { term: last.term, node: first, granted: false }, done))
            .map_err(failed)?;
        wait_for(|done| engine.save_identity(identity, done)).map_err(failed)
    }
}
