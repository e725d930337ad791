//! Finds durable entries in the segments.
//!
//! A segment is one file of the log. It consists of frames, which contain the entries. The index exists only in memory,
//! and is rebuilt when the log is opened. It divides the log into *chunks*: consecutive frames of one segment, about 64
//! KiB in total. For each chunk, it stores the first log index and the position of the frames. To read an entry,
//! `EntryReader` reads and decodes its whole chunk.
//!
//! Truncated entries stay in the file, and their replacements get the same log indexes. So a new frame and a new chunk
//! begin after each truncation. Thus a chunk never contains two entries with the same log index.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::CHUNK_BYTES;
use super::damaged_files::DamagedFiles;
use super::frame::FrameId;
use super::segment_file::SegmentFile;
use crate::engine::{Damage, TAIL_BYTES};
use crate::log_sizes::LogSizes;

/// A change of the log. The writer applies it to the index after the change is durable.
pub(super) enum Change {
    /// Entries were added to the newest segment.
    Entries {
        indexes: Range<u64>,
        /// The number of their frame.
        frame: u64,
        /// The position of the frame in the file.
        bytes: Range<u64>,
    },
    /// All entries from this index on were removed.
    Truncate(u64),
    /// All entries before this index were removed.
    Purge(u64),
    /// A new segment began. It has this number.
    Begin(u64, Arc<SegmentFile>),
}

/// Consecutive entries in one segment, which are read together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    /// The index of the first entry.
    first: u64,
    /// The number of the first frame.
    pub(super) frame: u64,
    /// The number of the segment.
    segment: u64,
    /// The position of the frames in the file.
    pub(super) bytes: Range<u64>,
}

#[derive(Clone)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) file: Arc<SegmentFile>,
    /// The last durable frame.
    pub(super) last_frame: FrameId,
}

#[derive(Default)]
pub(super) struct Index {
    /// The oldest comes first.
    segments: VecDeque<Segment>,
    chunks: VecDeque<Chunk>,
    /// The index after the last entry.
    end: u64,
    /// Whether the next entries begin a new chunk.
    begin_chunk: bool,
    pub(super) damaged: DamagedFiles,
}

impl Index {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Entries { indexes, frame, bytes } => self.append(indexes, frame, bytes),
            Change::Truncate(end) => {
                self.begin_chunk = true;
                self.end = self.end.min(end);
                while self.chunks.back().is_some_and(|chunk| chunk.first >= end) {
                    self.chunks.pop_back();
                }
            }
            Change::Purge(first_kept) => {
                // All entries of a chunk are purged if the next chunk begins at `first_kept` or earlier.
                while self.chunks.get(1).is_some_and(|second| second.first <= first_kept) {
                    self.chunks.pop_front();
                }
                if self.end <= first_kept {
                    self.chunks.clear();
                }
            }
            Change::Begin(sequence, file) => {
                self.begin_chunk = true;
                self.segments.push_back(Segment { sequence, file, last_frame: FrameId::default() });
            }
        }
    }

    fn append(&mut self, indexes: Range<u64>, frame: u64, bytes: Range<u64>) {
        // Entries of a frame that is already part of the chunk always belong to that chunk. A new frame is added only
        // if the chunk stays within `CHUNK_BYTES`.
        let fits = |chunk: &&mut Chunk| {
            bytes.start < chunk.bytes.end || bytes.end - chunk.bytes.start <= CHUNK_BYTES
        };
        let follows = !self.begin_chunk && self.end == indexes.start;
        self.end = indexes.end;
        self.begin_chunk = false;
        match self.chunks.back_mut().filter(|chunk| follows && fits(chunk)) {
            Some(chunk) => chunk.bytes.end = bytes.end,
            None => {
                let segment = self.segments.back().map_or(0, |segment| segment.sequence);
                self.chunks.push_back(Chunk { first: indexes.start, frame, segment, bytes });
            }
        }
    }

    /// Returns the number of the oldest segment that is still needed: that of the first chunk, or the newest segment if
    /// there are no chunks. `None` if there is no segment yet.
    pub(super) fn oldest(&self) -> Option<u64> {
        let newest = self.segments.back().map(|segment| segment.sequence);
        self.chunks.front().map(|chunk| chunk.segment).or(newest)
    }

    /// Records the last durable frame of the newest segment.
    pub(super) fn set_last_frame(&mut self, frame: FrameId) {
        if let Some(newest) = self.segments.back_mut() {
            newest.last_frame = frame;
        }
    }

    /// Returns the segment in a file, or `None` if the file is a spare.
    pub(super) fn segment_at(&self, path: &Path) -> Option<Segment> {
        self.segments.iter().find(|segment| segment.file.path == path).cloned()
    }

    pub(super) fn damage(&self) -> Option<Damage> {
        let why = self.damaged.describe()?;
        // No purge frees the newest segment.
        let mut older = self.segments.iter().rev().skip(1);
        let damaged = older.find(|segment| self.damaged.contains(&segment.file.path));
        let purge_before = damaged.map(|damaged| {
            let next = self.chunks.iter().find(|chunk| chunk.segment > damaged.sequence);
            next.map_or(self.end, |next| next.first)
        });
        Some(Damage { why, is_repairable: true, purge_before })
    }

    pub(super) fn sizes(&self) -> LogSizes {
        let mut sizes = LogSizes::default();
        for chunk in &self.chunks {
            sizes.append(chunk.first..self.end, chunk.bytes.end - chunk.bytes.start);
        }
        sizes
    }

    /// Returns the files that a restart needs.
    pub(super) fn files(&self) -> Vec<Arc<SegmentFile>> {
        self.segments.iter().map(|segment| segment.file.clone()).collect()
    }

    /// Removes and returns the files that are no longer needed.
    pub(super) fn release(&mut self) -> Vec<Arc<SegmentFile>> {
        let Some(oldest) = self.oldest() else { return Vec::new() };
        let count = self.segments.iter().take_while(|segment| segment.sequence < oldest).count();
        self.segments.drain(..count).map(|segment| segment.file).collect()
    }

    /// Returns the log index where the newest [`TAIL_BYTES`] of the log begin, or a slightly lower one.
    pub(super) fn tail_start(&self) -> Option<u64> {
        let mut bytes = 0;
        let enough = self.chunks.iter().rev().find(|chunk| {
            bytes += chunk.bytes.end - chunk.bytes.start;
            bytes >= TAIL_BYTES as u64
        });
        enough.or(self.chunks.front()).map(|chunk| chunk.first)
    }

    /// Returns the chunk that contains the entry `index`, the log indexes of the chunk's entries, and its file.
    pub(super) fn find(&self, index: u64) -> Option<(Chunk, Range<u64>, Arc<SegmentFile>)> {
        let next = self.chunks.partition_point(|chunk| chunk.first <= index);
        let chunk = self.chunks.get(next.checked_sub(1)?)?;
        let end = self.chunks.get(next).map_or(self.end, |next| next.first);
        let segment = self.segments.iter().find(|segment| segment.sequence == chunk.segment)?;
        (index < end).then(|| (chunk.clone(), chunk.first..end, segment.file.clone()))
    }
}
