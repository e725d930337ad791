//! Writes groups of operations to the newest segment (a file of the log), each group with one durable write.
//!
//! The flusher thread calls `add` for each operation, which encodes it as an item in the current frame of a buffer.
//! Then it calls `commit`, which writes the buffer and updates the index. The modules `item` and `frame` describe the
//! format.
//!
//! Writes that bypass the page cache must consist of whole blocks. So each write repeats the used part of the last
//! block, and the buffer always begins with these bytes. If a group doesn't fit into the segment, its first part is
//! written there, and the rest goes to a new segment.

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::aligned_buffer::AlignedBuffer;
use super::frame::{self, FrameId};
use super::index::{Change, Index};
use super::item::{self, Item};
use super::segment_file::{self, SegmentFile};
use super::state::State;
use super::supply::Supply;
use super::{BLOCK, FRAME_BYTES, GROUP_BYTES};
use crate::engine::Record;
use crate::engine::flushed::Flushed;
use crate::engine::flusher::{Store, Write, naming};
use crate::engine::room::Room;
use crate::flush_meter::FlushMeter;

pub(super) struct Writer {
    /// The newest segment.
    pub(super) file: Arc<SegmentFile>,
    /// The number of the newest segment.
    pub(super) sequence: u64,
    /// The contents of the file from `base` on, followed by data that isn't written yet.
    pub(super) buffer: Vec<u8>,
    /// The position in the file at which `buffer` begins. It is a multiple of [`BLOCK`].
    pub(super) base: u64,
    /// A copy of `buffer` at an aligned address, which the system call requires.
    pub(super) aligned: AlignedBuffer,
    /// The number of bytes at the start of `buffer` that are already durable.
    pub(super) durable: usize,
    /// Whether the next commit writes the last block again, even if nothing was added to it.
    pub(super) must_write: bool,
    /// The position in `buffer` of the current frame, to which items are added. `None` between two frames.
    pub(super) frame_start: Option<usize>,
    /// The last complete frame.
    pub(super) last: FrameId,
    /// A random number for each start of the node. The module `frame` explains its purpose.
    pub(super) nonce: u32,
    pub(super) state: State,
    pub(super) index: Arc<Mutex<Index>>,
    /// Changes that are applied to the index as soon as the buffer is durable.
    pub(super) changes: Vec<Change>,
    /// The number of elements at the start of `changes` that are final. The later ones belong to the current frame,
    /// and `end_frame` still has to set their end position.
    pub(super) sealed_changes: usize,
    pub(super) supply: Supply,
    pub(super) flushed: Flushed,
    pub(super) flushes: Arc<FlushMeter>,
    pub(super) room: Room,
    /// The lock of the directory.
    pub(super) _lock: Box<dyn Any + Send>,
}

impl Store for Writer {
    const FREE_BYTES_MIN: u64 = super::SEGMENT_BYTES;

    fn add(&mut self, write: Write) -> io::Result<()> {
        match write {
            Write::Append { first, records } => self.append(first, &records),
            Write::Truncate { last } => self.truncate(last.map_or(0, |last| last.saturating_add(1))),
            Write::Purge { point } => {
                self.put(&Item::Purged(point))?;
                self.state.purge(point);
                self.changes.push(Change::Purge(point.index.saturating_add(1)));
                Ok(())
            }
            Write::Vote(vote) => {
                self.put(&Item::Vote(vote))?;
                self.state.vote = Some(vote);
                Ok(())
            }
            Write::Committed(committed) => {
                self.put(&Item::Committed(committed))?;
                self.state.committed = committed;
                Ok(())
            }
            Write::Identity(identity) => {
                // Unlike above, the state changes before `put`. If `put` begins a new segment, the copy of the state
                // already has the new identity, and the item repeats it. That is harmless.
                self.state.identity = Some((*identity).clone());
                self.put(&Item::Identity(identity))
            }
            Write::Nothing => {
                // The recovery stops at damage in the newest segment, and would never see a purge after it.
                if self.index.lock().damaged.contains(&self.file.path) {
                    self.commit()?;
                    self.begin_segment()?;
                }
                self.must_write = true;
                Ok(())
            }
        }
    }

    fn check_files(&self) -> io::Result<()> {
        // Readers must not wait for the file system, so the index is unlocked first.
        let files = self.index.lock().files();
        files.iter().try_for_each(|file| file.check().map_err(naming(&file.path)))?;
        self.flushed.check_file()
    }

    fn is_full(&self) -> bool {
        self.buffer.len() - self.durable >= GROUP_BYTES
    }

    fn commit(&mut self) -> io::Result<()> {
        self.end_frame();
        let end = self.buffer.len();
        if std::mem::take(&mut self.must_write) || end > self.durable {
            self.buffer.resize(end.next_multiple_of(BLOCK).max(BLOCK), 0);
            self.flushes.begin();
            // The file is preallocated, but a file system that copies on write needs room all the same.
            let took = self.room.wait(|| {
                let began = Instant::now();
                let written = self.file.handle.write_durably(self.aligned.copy(&self.buffer), self.base);
                written.map(|()| began.elapsed())
            })?;
            self.flushes.record(took);
            // Save the number of the last frame in the file `flushed`. The next start then notices if the log has lost
            // this frame.
            self.room.wait(|| self.flushed.confirm(self.last.number))?;
            // Full blocks don't change any more. The next write continues the last block.
            let full = end - end % BLOCK;
            self.buffer.truncate(end);
            self.buffer.drain(..full);
            self.base += full as u64;
            self.durable = self.buffer.len();
        }
        self.update_index();
        // Prepare the next file early, so that the writer doesn't wait for it when this one is full.
        if self.base > self.file.bytes / 2 {
            self.supply.prepare();
        }
        Ok(())
    }
}

impl Writer {
    /// Adds entries to the buffer as a *run*, an item that contains consecutive entries. They are split into several
    /// runs if they don't fit into one frame or one segment.
    fn append(&mut self, first: u64, records: &[Record]) -> io::Result<()> {
        let (mut first, mut rest) = (first, records);
        if records.iter().any(|record| record.body.len() > crate::COMMAND_BYTES_MAX) {
            return Err(io::Error::other("an entry is larger than the maximum"));
        }
        while let Some(record) = rest.first() {
            self.reserve(item::HEAD + item::RUN_HEAD + record.stored_bytes())?;
            let frame_start = self.frame_start.unwrap_or(self.buffer.len());
            let run = item::begin_run(&mut self.buffer, first);
            let mut count = 0;
            for record in rest {
                let has_room =
                    self.buffer.len() - frame_start < FRAME_BYTES && self.fits(record.stored_bytes());
                if count > 0 && !has_room {
                    break;
                }
                record.put(&mut self.buffer);
                count += 1;
            }
            item::end_run(&mut self.buffer, run, count as u32);
            self.state.append(first, count as u64).map_err(io::Error::other)?;
            let end = first + count as u64;
            let at = self.base + frame_start as u64;
            // The end of the frame isn't known yet, so `end_frame` sets the end of `bytes` later.
            self.changes.push(Change::Entries {
                indexes: first..end,
                frame: self.last.number + 1,
                bytes: at..at,
            });
            (first, rest) = (end, &rest[count..]);
        }
        Ok(())
    }

    fn truncate(&mut self, end: u64) -> io::Result<()> {
        // The replacements of the removed entries will have the same log indexes. Keep them in different frames,
        // because a reader decodes whole frames and would otherwise find both.
        self.end_frame();
        self.put(&Item::Truncated(end))?;
        self.state.truncate(end);
        self.changes.push(Change::Truncate(end));
        Ok(())
    }

    /// Adds an item to the buffer. Apply the operation to `state` only afterwards: a new segment may begin here, and
    /// its copy of the state must match the items before it. Otherwise the recovery would report a mismatch, for
    /// example after a purge.
    fn put(&mut self, item: &Item) -> io::Result<()> {
        self.reserve(ITEM_BYTES_MAX)?;
        item.put(&mut self.buffer);
        Ok(())
    }

    /// Begins a new frame or segment if necessary, so that `bytes` more fit into the current frame.
    fn reserve(&mut self, bytes: usize) -> io::Result<()> {
        if self.frame_start.is_some_and(|start| self.buffer.len() - start >= FRAME_BYTES) {
            self.end_frame();
        }
        if self.is_full() {
            self.commit()?;
        }
        if !self.fits(frame::HEAD + bytes) {
            self.commit()?;
            self.begin_segment()?;
            if !self.fits(frame::HEAD + bytes) {
                return Err(io::Error::other(format!("{bytes} bytes do not fit into a segment")));
            }
        }
        if self.frame_start.is_none() {
            self.begin_frame();
        }
        Ok(())
    }

    /// Returns whether `bytes` more fit into the segment.
    fn fits(&self, bytes: usize) -> bool {
        self.base + (self.buffer.len() + bytes + frame::ALIGN) as u64 <= self.file.bytes
    }

    fn begin_frame(&mut self) {
        self.frame_start = Some(self.buffer.len());
        self.buffer.resize(self.buffer.len() + frame::HEAD, 0);
    }

    /// Completes the current frame, if there is one: fills in its header, pads it, and sets its end position in
    /// `changes`.
    fn end_frame(&mut self) {
        let Some(start) = self.frame_start.take() else { return };
        self.last = frame::seal(&mut self.buffer[start..], self.last, self.flushed.number(), self.nonce);
        self.buffer.resize(self.buffer.len().next_multiple_of(frame::ALIGN), 0);
        let end = self.base + self.buffer.len() as u64;
        for change in &mut self.changes[self.sealed_changes..] {
            if let Change::Entries { bytes, .. } = change {
                bytes.end = end;
            }
        }
        self.sealed_changes = self.changes.len();
    }

    /// Applies `changes` to the index, so that readers find the new entries, and frees the files that are no longer
    /// needed. The buffer must be durable.
    fn update_index(&mut self) {
        let mut index = self.index.lock();
        self.changes.drain(..).for_each(|change| index.apply(change));
        self.sealed_changes = 0;
        index.set_last_frame(self.last);
        index.release().into_iter().for_each(|file| self.supply.put_back(file));
        for path in index.damaged.paths() {
            if index.segment_at(&path).is_none() {
                self.supply.discard(&path);
                index.damaged.note_repair(&path);
            }
        }
    }

    /// Continues in a new segment. Everything must be durable, and there must be no current frame.
    fn begin_segment(&mut self) -> io::Result<()> {
        self.file = self.room.wait(|| self.supply.take())?;
        self.sequence += 1;
        let oldest = self.index.lock().oldest().unwrap_or(self.sequence);
        self.write_segment_start(oldest);
        Ok(())
    }

    /// Restarts the buffer with the header of the new segment, and begins a frame with a copy of the state. `oldest` is
    /// the number of the oldest segment that is still needed.
    pub(super) fn write_segment_start(&mut self, oldest: u64) {
        let head = segment_file::Head {
            sequence: self.sequence,
            bytes: self.file.bytes,
            previous_frame: self.last,
            oldest,
        };
        self.buffer.clear();
        self.buffer.extend_from_slice(&head.encode());
        (self.base, self.durable) = (0, 0);
        self.changes.push(Change::Begin(self.sequence, self.file.clone()));
        self.sealed_changes = self.changes.len();
        self.begin_frame();
        for item in self.state.items() {
            item.put(&mut self.buffer);
        }
    }
}

/// Maximum size of all items except entries. The largest is the identity.
const ITEM_BYTES_MAX: usize = 1 << 10;
