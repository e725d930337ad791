//! Stores the log in sled, an embedded key-value database. By default, new nodes use the `segments` engine instead.
//!
//! Several consecutive log entries are stored together as one value, a *row*. Its key contains the index of the first
//! entry. `open.rs` checks the rows at startup, `store.rs` writes them, and this file reads them.
//!
//! sled alone isn't durable enough for a Raft log, so this engine works around three gaps:
//!
//! - sled's flush doesn't call fsync. So each group of operations ends with sled's flush and then `fdatasync` on sled's
//!   file `db`.
//! - sled stores large values in separate files, which that `fdatasync` doesn't cover. The threshold grows with sled's
//!   setting `segment_size`. So that setting is 8 MiB, and rows stay small (see `codec::log`).
//! - sled can't detect that the end of its file is missing. So each row has a checksum and its index, gaps are errors,
//!   and fsyncs are numbered. The latest number is stored both in sled and in a separate file, and the two are compared
//!   at startup (see `engine/flushed.rs`).
//!
//! One problem remains if a disk ignores fsync: sled can overwrite an old part of its file before the newer copy of that
//! data is durable.

mod open;
mod store;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use palisade_host::{Disk, DiskFile, SystemDisk};
use parking_lot::Mutex;

use self::store::SledStore;
use super::room::Room;
use super::slow_read::slow_read;
use super::threaded::{self, Opened, Reader};
use super::{Damage, Engine, Record};
use crate::codec::log::decode_row;
use crate::error::OpenError;
use crate::flush_meter::FlushMeter;

/// sled's setting `segment_size`. It has nothing to do with the `segments` engine.
const SEGMENT_BYTES: usize = 8 << 20;
const CACHE_BYTES: u64 = 8 << 20;
/// The size of one part of a scrub. It is small, because the file stays locked until the part is read.
const SCRUB_BYTES: usize = 1 << 20;

// The keys in the tree. Those of metadata begin with `M:`, and those of rows with `L` (for log).
const VOTE: &[u8] = b"M:vote";
const PURGED: &[u8] = b"M:purged";
const COMMITTED: &[u8] = b"M:committed";
const IDENTITY: &[u8] = b"M:ident";
const FLUSHED: &[u8] = b"M:flushed";
const ROW_PREFIX: u8 = b'L';

/// Returns the key of the row that begins with the entry `first`. The index is big-endian, so that keys sort in log
/// order.
fn row_key(first: u64) -> [u8; 9] {
    let mut key = [ROW_PREFIX; 9];
    key[1..].copy_from_slice(&first.to_be_bytes());
    key
}

/// The index of the first entry of a row, and the number of its entries.
type RowSpan = (u64, u64);

/// Opens the log in `dir`, and creates it if necessary.
pub(super) fn open_sled(dir: &Path) -> Result<Arc<dyn Engine>, OpenError> {
    let mut found = open::open(dir)?;
    let flushes = Arc::new(FlushMeter::default());
    let room = Room::new(Arc::new(SystemDisk), flushes.clone());
    let opened = Opened {
        reader: RowReader { tree: found.tree.clone(), path: dir.join("db"), damage: Mutex::default() },
        path: dir.join("db"),
        identity: found.identity.take(),
        recovered: std::mem::take(&mut found.recovered),
        flushes: flushes.clone(),
        room: room.clone(),
        store: SledStore::new(found, flushes, room),
    };
    threaded::start(Arc::new(SystemDisk), dir, opened)
}

struct RowReader {
    tree: sled::Tree,
    path: PathBuf,
    damage: Mutex<Option<String>>,
}

impl Reader for RowReader {
    /// sled writes a row several times as its pages grow and split, and frees the old copies late.
    const SPACE_FACTOR: u64 = 4;

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        read(&self.tree, range, bytes_max)
    }

    /// Only sled knows the layout of its file. So this finds unreadable sectors, but no wrong bytes, and can't repair anything.
    fn scrub(&self, position: u64, pause: Duration) -> Option<u64> {
        let file = SystemDisk.open(&self.path).ok()?;
        read_part(&*file, position, pause).unwrap_or_else(|error| {
            let why = format!("{}, after byte {position}: {error}", self.path.display());
            if self.damage.lock().replace(why.clone()).is_none() {
                tracing::error!(
                    why,
                    "the log is damaged, and sled can't repair it; `palisade doctor` says what to do"
                );
            }
            None
        })
    }

    fn damage(&self) -> Option<Damage> {
        Some(Damage { why: self.damage.lock().clone()?, is_repairable: false, purge_before: None })
    }

    fn repairs(&self) -> u64 {
        0
    }
}

/// Reads a part of sled's file from the disk, and returns the position of the next one.
fn read_part(file: &dyn DiskFile, position: u64, pause: Duration) -> io::Result<Option<u64>> {
    match slow_read(file, &mut vec![0; SCRUB_BYTES], position, pause) {
        Ok(()) => Ok(Some(position + SCRUB_BYTES as u64)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

fn read(tree: &sled::Tree, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
    let missing =
        || io::Error::new(io::ErrorKind::NotFound, format!("entry {} is not in the log", range.start));
    // `range.start` can be in the middle of a row. So start with the last row that begins at or before it.
    let (start_key, _) = tree
        .get_lt(row_key(range.start.saturating_add(1)))?
        .filter(|(key, _)| key.first() == Some(&ROW_PREFIX))
        .ok_or_else(missing)?;
    let mut records = VecDeque::new();
    let mut next = None;
    let mut bytes = 0;
    for row in tree.range(start_key..sled::IVec::from(&row_key(range.end))) {
        let (first, row) = decode_row(&row?.1).map_err(io::Error::other)?;
        // Stop at a gap between two rows. The thread that writes has purged or truncated entries since this read began.
        if next.is_some_and(|next| next != first) {
            break;
        }
        next = Some(first + row.len() as u64);
        for (index, record) in (first..).zip(row) {
            if !range.contains(&index) {
                continue;
            }
            bytes += record.stored_bytes();
            if bytes > bytes_max && !records.is_empty() {
                return Ok(records.into());
            }
            records.push_back(record);
        }
    }
    if records.is_empty() { Err(missing()) } else { Ok(records.into()) }
}

#[cfg(test)]
mod tests;
