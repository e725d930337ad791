//! The bytes of a snapshot, in memory or still in their store.
//!
//! openraft sometimes requests the newest snapshot only to see which entries it covers. It does so in the task that
//! also applies commands. If that task read the whole file, no lock could be granted meanwhile. So `SnapshotData` can
//! be just a reference to a stored snapshot, which is read only when somebody calls `bytes`.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::run_in_background::run_in_background;
use crate::snapshot_store::SnapshotStore;

/// The contents of a snapshot. openraft only passes this value between the state machine and the network.
#[derive(Clone)]
pub(crate) struct SnapshotData(Source);

#[derive(Clone)]
enum Source {
    Memory(Bytes),
    Store { store: Arc<dyn SnapshotStore>, index: u64 },
}

impl SnapshotData {
    pub(crate) fn in_memory(bytes: Bytes) -> Self {
        Self(Source::Memory(bytes))
    }

    /// Refers to the snapshot in `store` that covers the entries up to `index`.
    pub(crate) fn in_store(store: Arc<dyn SnapshotStore>, index: u64) -> Self {
        Self(Source::Store { store, index })
    }

    /// Returns the bytes, and reads them from the store if necessary. Fails if the store has deleted the snapshot
    /// meanwhile.
    pub(crate) async fn bytes(self) -> io::Result<Bytes> {
        match self.0 {
            Source::Memory(bytes) => Ok(bytes),
            Source::Store { store, index } => {
                let read = run_in_background(store.blocks(), move || store.read(index)).await?;
                let bytes = read.map_err(io::Error::other)?;
                bytes.ok_or_else(|| io::Error::other("the snapshot was replaced by newer ones"))
            }
        }
    }
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Memory(bytes) => write!(f, "a snapshot of {} bytes", bytes.len()),
            Source::Store { index, .. } => write!(f, "the snapshot up to {index}"),
        }
    }
}
