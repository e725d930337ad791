//! Builds the lock table from the storage of a stopped node, without Raft. This works even if the cluster has lost its
//! quorum.

use openraft::EntryPayload;
use palisade_core::ids::RaftIndex;
use palisade_core::table::LockTable;

use crate::codec::log::decode_command;
use crate::codec::snapshot::decode_snapshot;
use crate::engine::{Engine, LogPoint, Recovered};
use crate::error::OpenError;
use crate::snapshot_store::SnapshotStore;

/// The log is read in pieces of this many bytes.
const READ_BYTES: usize = 1 << 20;

/// Loads the newest snapshot, and applies all later entries of the log to it. This blocks.
///
/// This also applies entries that this node doesn't know to be committed. A follower learns of a commit only after the
/// leader, so a client may already have got the result of such an entry. But some of these entries may never have been
/// committed.
pub fn replay(engine: &dyn Engine, snapshots: &dyn SnapshotStore) -> Result<LockTable, OpenError> {
    let recovered = engine.load()?;
    let snapshot = snapshots.newest()?.map(|bytes| decode_snapshot(&bytes)).transpose();
    let (meta, mut table) =
        snapshot.map_err(|source| OpenError::decode(snapshots.path(), source))?.unwrap_or_default();
    let snapshot = meta.last_log_id.map(LogPoint::from);
    let covered = snapshot.map(|point| point.index);
    if recovered.purged.map(|purged| purged.index) > covered {
        return Err(OpenError::damaged(snapshots.path(), "the snapshot that precedes the log is missing"));
    }
    let Some((first, last)) = recovered.log else { return Ok(table) };
    if contradicts_snapshot(engine, &recovered, snapshot)? {
        return Ok(table);
    }
    let unreadable = |source| OpenError::decode(engine.path(), source);
    let mut next = first.max(covered.unwrap_or_default() + 1);
    while next <= last {
        let records = engine.read(next..last + 1, READ_BYTES);
        for record in records.map_err(|source| OpenError::io(engine.path(), source))? {
            if let EntryPayload::Normal(command) = record.to_entry(next).map_err(unreadable)?.payload {
                table.apply_entry(RaftIndex(next), &decode_command(&command.bytes).map_err(unreadable)?);
            }
            next += 1;
        }
    }
    Ok(table)
}

/// Returns whether the log ends with entries that the snapshot proves to be uncommitted. Either the log has another entry at the
/// snapshot's last index, or it ends before that index with a higher term.
///
/// A follower removes such entries when it gets the snapshot from a leader, but it can crash before the removal is on its disk.
/// openraft compares terms first, so it would take the shorter log for the newer one, and leave a hole after it.
pub(crate) fn contradicts_snapshot(
    engine: &dyn Engine,
    recovered: &Recovered,
    snapshot: Option<LogPoint>,
) -> Result<bool, OpenError> {
    let (Some((first, last)), Some(point)) = (recovered.log, snapshot) else { return Ok(false) };
    if point.index < first {
        return Ok(false);
    }
    let index = point.index.min(last);
    let records = engine.read(index..index + 1, READ_BYTES);
    let records = records.map_err(|source| OpenError::io(engine.path(), source))?;
    let contradicts = |term: u64| if index == point.index { term != point.term } else { term > point.term };
    Ok(records.iter().any(|record| contradicts(record.term)))
}
