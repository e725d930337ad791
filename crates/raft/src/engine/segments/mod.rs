//! Stores the log in preallocated files of equal size, which are reused. This is the default engine. A *segment* is the
//! part of the log that is in one file.
//!
//! An fsync of a preallocated file is fast, because the file system has no new size and no new blocks to record.
//!
//! - Each operation, such as an append or a vote, is encoded as an *item* (`item`). Items are packed into *frames* with
//!   checksums (`frame`). A file has a header (`segment_file`), followed by frames.
//! - `writer` gets the operations that were queued at the same time, a *group*, and writes them with one durable write.
//! - A segment begins with a copy of everything except the entries, such as the vote (`state`). So an older segment
//!   isn't needed after its entries are purged, and `supply` reuses its file.
//! - `recover` reads and checks the whole log when it is opened.
//! - `index` finds entries, and `reader` reads them.
//! - `scrub` looks for damage while the log is open. A damaged file is deleted instead of reused (`damaged_files`).
//!
//! The engine relies on two properties of the disk: it writes a sector completely or not at all, and data is durable
//! after a successful fsync.

mod aligned_buffer;
mod damaged_files;
mod frame;
mod index;
mod item;
mod reader;
mod recover;
mod scrub;
mod segment_file;
mod state;
mod supply;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;

use palisade_host::{SharedDisk, SystemDisk};
use parking_lot::Mutex;

use self::aligned_buffer::AlignedBuffer;
use self::reader::EntryReader;
use self::supply::Supply;
use self::writer::Writer;
use super::flushed::Flushed;
use super::room::Room;
use super::threaded::{self, Opened, Reader as _};
use super::{Engine, Record, Recovered, TAIL_BYTES};
use crate::error::OpenError;
use crate::flush_meter::FlushMeter;
use crate::test_setting::test_setting;

pub(super) use self::segment_file::has_segment_files;

/// Size of a file. Larger files delay the first start of a node, which fills one with zeros. Smaller files waste more
/// space, because the end of a file stays unused if the next entry doesn't fit.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Maximum number of unused files that are kept for reuse. With the default settings, a purge frees about this many
/// files, and the log fills as many again before the next purge.
const SPARES_MAX: usize = 16;
/// The size of each write is a multiple of this number of bytes. It must be at least the size of a memory page.
const BLOCK: usize = 4 << 10;
/// Maximum size of a group of operations. Only its last item can exceed it.
const GROUP_BYTES: usize = 1 << 20;
/// A new frame begins when the current one has this size.
const FRAME_BYTES: usize = 64 << 10;
/// Maximum size of a frame: an almost full frame, plus the largest entry, plus 4 KiB for headers.
const FRAME_BYTES_MAX: usize = FRAME_BYTES + crate::COMMAND_BYTES_MAX + (4 << 10);
/// The index has one position for about this many bytes of the log, a *chunk*. To read an entry, its whole chunk is
/// read.
const CHUNK_BYTES: u64 = 64 << 10;

/// Opens the log in `dir`, and creates it if necessary.
pub(super) fn open_segments(dir: &Path) -> Result<Arc<dyn Engine>, OpenError> {
    // Tests of real processes use small files, so that a short run reuses them.
    open_sized(dir, test_setting("PALISADE_TEST_SEGMENT_BYTES").unwrap_or(SEGMENT_BYTES))
}

fn open_sized(dir: &Path, segment_bytes: u64) -> Result<Arc<dyn Engine>, OpenError> {
    open_segments_on(Arc::new(SystemDisk), dir, segment_bytes)
}

/// Opens the log of the default engine on any disk, with files of `segment_bytes` bytes. If the disk is simulated, call this
/// within a tokio runtime.
pub fn open_segments_on(
    disk: SharedDisk,
    dir: &Path,
    segment_bytes: u64,
) -> Result<Arc<dyn Engine>, OpenError> {
    let lock = recover::lock(&*disk, dir)?;
    let mut recovery = recover::read(&*disk, dir)?;
    // `Flushed` checks that the log reaches the last fsync that was reported as durable. This engine identifies an
    // fsync by the number of the last frame that it covers.
    let stored = recovery.newest.is_some().then_some(recovery.last.number);
    let flushed = Flushed::open(&*disk, dir, &recovery.path(dir), stored, &recovery.describe_end())?;
    // All checks have passed, so files may be changed from here on. A damaged log must stay as it was found.
    recovery.clear_unused()?;
    let failed = |source| OpenError::io(dir, source);
    // The previous process may have ended after it had named a new file, and before it had synced the directory. A power failure
    // would then lose this file, with all entries that this process writes to it.
    disk.sync_dir(dir).map_err(failed)?;
    let free = std::mem::take(&mut recovery.free);
    let mut supply =
        Supply::start(disk.clone(), dir, segment_bytes, free, recovery.next_name).map_err(failed)?;
    let is_new = recovery.newest.is_none();
    // The writer continues in `file`, which holds the segment with the number `sequence`. It writes only whole blocks, so
    // `buffer` starts with the used part of the last block. `base` is the position of that block in the file.
    let (file, sequence, (buffer, base)) = match recovery.newest {
        Some(newest) => {
            // If the previous process was killed between a write and its fsync, the last frames are only in the page cache.
            // The node is about to treat them as durable, for example when the leader asks which entries it has.
            newest.file.handle.sync_data().map_err(|source| OpenError::io(&newest.file.path, source))?;
            (newest.file.clone(), newest.sequence, newest.read_last_block()?)
        }
        None => (supply.take().map_err(failed)?, 1, (Vec::new(), 0)),
    };
    let index = Arc::new(Mutex::new(recovery.index));
    let reader = EntryReader { index: index.clone(), disk: disk.clone(), dir: dir.to_owned() };
    let recovered = recovered(&recovery.state, &reader).map_err(|why| OpenError::damaged(dir, why))?;
    let flushes = Arc::new(FlushMeter::default());
    let room = Room::new(disk.clone(), flushes.clone());
    let mut writer = Writer {
        aligned: AlignedBuffer::default(),
        durable: buffer.len(),
        file,
        sequence,
        buffer,
        base,
        must_write: false,
        frame_start: None,
        last: recovery.last,
        nonce: crate::runtime::next_number() as u32,
        state: recovery.state,
        index,
        changes: Vec::new(),
        sealed_changes: 0,
        supply,
        flushed,
        flushes: flushes.clone(),
        room: room.clone(),
        _lock: lock,
    };
    if is_new {
        // The header of a segment names the oldest segment that is still needed. For segment 1, that is segment 1
        // itself.
        writer.write_segment_start(1);
    }
    let identity = writer.state.identity.clone();
    let opened = Opened { store: writer, reader, path: dir.to_owned(), identity, recovered, flushes, room };
    threaded::start(disk, dir, opened)
}

/// Returns what Raft needs at its start: the vote, the positions in the log, and the newest entries (the *tail*).
fn recovered(state: &state::State, reader: &EntryReader) -> io::Result<Recovered> {
    let log = state.log.clone();
    let mut tail = Vec::new();
    if !log.is_empty() {
        let from = reader.index.lock().tail_start().unwrap_or(log.start).max(log.start);
        tail = reader.read(from..log.end, usize::MAX)?;
        // The index knows only where chunks begin, so `tail` can be larger than `TAIL_BYTES`. Drop its oldest entries
        // until it fits, but keep at least one.
        let mut bytes: usize = tail.iter().map(Record::stored_bytes).sum();
        let surplus = tail.iter().take_while(|record| {
            let is_too_large = bytes > TAIL_BYTES;
            bytes -= record.stored_bytes();
            is_too_large
        });
        let surplus = surplus.count().min(tail.len() - 1);
        tail.drain(..surplus);
    }
    Ok(Recovered {
        vote: state.vote,
        purged: state.purged,
        committed: state.committed,
        log: (!log.is_empty()).then(|| (log.start, log.end - 1)),
        tail,
        sizes: reader.index.lock().sizes(),
    })
}

#[cfg(test)]
mod tests;
