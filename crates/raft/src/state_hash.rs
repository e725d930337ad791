//! Hashes the lock table, so that nodes can compare their states.

use std::io::{self, Write};

use palisade_core::table::LockTable;

use crate::codec::snapshot::write_snapshot;
use crate::run_in_background::run_in_background;
use crate::snapshot_store::SnapshotStore;
use crate::types::SnapshotMeta;

/// The size and the CRC-32 of an encoded lock table. If two nodes have different hashes at the same log index, there is
/// a bug or damaged memory. Nodes trust each other, so the hash doesn't have to resist an attacker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateHash {
    pub bytes: u64,
    pub checksum: u32,
}

impl StateHash {
    /// Hashes a table. Nothing is written to `store`: it only decides where the work runs. With a store on disk, the
    /// work runs on another thread. With a store in memory or on a simulated disk, it runs on the current thread.
    pub async fn of(table: LockTable, store: &dyn SnapshotStore) -> io::Result<Self> {
        let hash = move || {
            let mut writer = Writer(Self::default());
            write_snapshot(&SnapshotMeta::default(), &table, &mut writer).map(|()| writer.0)
        };
        run_in_background(store.blocks(), hash).await?
    }
}

/// Hashes the bytes that are written to it, and discards them.
struct Writer(StateHash);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.0.checksum);
        hasher.update(bytes);
        self.0 = StateHash { bytes: self.0.bytes + bytes.len() as u64, checksum: hasher.finalize() };
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
