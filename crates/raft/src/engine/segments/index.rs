//! Finds durable entries in the segments, and reads them.
//!
//! A segment is one file of the log. It consists of frames, which contain the entries. The index exists only in memory,
//! and is rebuilt when the log is opened. It divides the log into *chunks*: consecutive frames of one segment, about 64
//! KiB in total. For each chunk, it stores the first log index and the position of the frames. To read an entry,
//! `EntryReader` reads and decodes its whole chunk.
//!
//! Truncated entries stay in the file, and their replacements get the same log indexes. So a new frame and a new chunk
//! begin after each truncation. Thus a chunk never contains two entries with the same log index.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::CHUNK_BYTES;
use super::frame::{self, HEAD};
use super::item::Item;
use super::segment_file::SegmentFile;
use crate::engine::threaded::Reader;
use crate::engine::{Record, TAIL_BYTES};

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
struct Chunk {
    /// The index of the first entry.
    first: u64,
    /// The number of the first frame.
    frame: u64,
    /// The number of the segment.
    segment: u64,
    /// The position of the frames in the file.
    bytes: Range<u64>,
}

#[derive(Default)]
pub(super) struct Index {
    /// The numbers and the files of the segments, oldest first.
    segments: VecDeque<(u64, Arc<SegmentFile>)>,
    chunks: VecDeque<Chunk>,
    /// The index after the last entry.
    end: u64,
    /// Whether the next entries begin a new chunk.
    begin_chunk: bool,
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
                self.segments.push_back((sequence, file));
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
                let segment = self.segments.back().map_or(0, |(sequence, _)| *sequence);
                self.chunks.push_back(Chunk { first: indexes.start, frame, segment, bytes });
            }
        }
    }

    /// Returns the number of the oldest segment that is still needed: that of the first chunk, or the newest segment if
    /// there are no chunks. `None` if there is no segment yet.
    pub(super) fn oldest(&self) -> Option<u64> {
        let newest = self.segments.back().map(|(sequence, _)| *sequence);
        self.chunks.front().map(|chunk| chunk.segment).or(newest)
    }

    /// Returns the files that a restart needs.
    pub(super) fn files(&self) -> Vec<Arc<SegmentFile>> {
        self.segments.iter().map(|(_, file)| file.clone()).collect()
    }

    /// Removes and returns the files that are no longer needed.
    pub(super) fn release(&mut self) -> Vec<Arc<SegmentFile>> {
        let Some(oldest) = self.oldest() else { return Vec::new() };
        let count = self.segments.iter().take_while(|(sequence, _)| *sequence < oldest).count();
        self.segments.drain(..count).map(|(_, file)| file).collect()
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
    fn find(&self, index: u64) -> Option<(Chunk, Range<u64>, Arc<SegmentFile>)> {
        let next = self.chunks.partition_point(|chunk| chunk.first <= index);
        let chunk = self.chunks.get(next.checked_sub(1)?)?;
        let end = self.chunks.get(next).map_or(self.end, |next| next.first);
        let (_, file) = self.segments.iter().find(|(sequence, _)| *sequence == chunk.segment)?;
        (index < end).then(|| (chunk.clone(), chunk.first..end, file.clone()))
    }
}

/// Reads entries with the help of the index.
pub(super) struct EntryReader(pub(super) Arc<Mutex<Index>>);

impl Reader for EntryReader {
    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;
        while next < range.end {
            let Some((chunk, indexes, file)) = self.0.lock().find(next) else { break };
            let wanted = next..range.end.min(indexes.end);
            let read = match read_chunk(&chunk, wanted.clone(), &file) {
                Ok(read) => read,
                // The index isn't locked during the read. If it no longer has this chunk, the entries may have been
                // purged and their file reused meanwhile. So the error doesn't mean that the file is damaged.
                Err(_) if self.0.lock().find(next).is_none_or(|(found, _, _)| found != chunk) => break,
                Err(why) => {
                    let at = format!("{}, at byte {}: {why}", file.path.display(), chunk.bytes.start);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, at));
                }
            };
            for record in read {
                bytes += record.stored_bytes();
                if bytes > bytes_max && !records.is_empty() {
                    return Ok(records);
                }
                records.push(record);
            }
            next = wanted.end;
        }
        if records.is_empty() {
            let why = format!("entry {} is not in the log", range.start);
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
        Ok(records)
    }
}

/// Reads the entries `wanted` from a chunk. The chunk must contain all of them.
fn read_chunk(chunk: &Chunk, wanted: Range<u64>, file: &SegmentFile) -> Result<Vec<Record>, String> {
    let bytes = usize::try_from(chunk.bytes.end - chunk.bytes.start).map_err(|why| why.to_string())?;
    let mut buffer = vec![0; bytes];
    file.handle.read_at(&mut buffer, chunk.bytes.start).map_err(|why| why.to_string())?;
    let buffer = Bytes::from(buffer);
    let mut records = Vec::with_capacity((wanted.end - wanted.start).min(4_096) as usize);
    let (mut at, mut number) = (0, chunk.frame);
    while at < buffer.len() {
        let frame = frame::parse(&buffer[at..])?;
        if frame.id.number != number {
            return Err(format!("found frame {} instead of frame {number}", frame.id.number));
        }
        let mut items = buffer.slice(at + HEAD..at + HEAD + frame.items_bytes);
        while !items.is_empty() {
            let Item::Entries(run) = Item::get(&mut items).map_err(|why| why.to_string())? else { continue };
            for entry in run.records() {
                let (index, record) = entry.map_err(|why| why.to_string())?;
                if wanted.contains(&index) {
                    records.push(record);
                }
            }
        }
        at += frame.bytes();
        number += 1;
    }
    if records.len() as u64 != wanted.end - wanted.start {
        return Err(format!("some of the entries {} to {} are missing", wanted.start, wanted.end - 1));
    }
    Ok(records)
}
