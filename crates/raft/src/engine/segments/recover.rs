//! Reads and checks the whole log when it is opened.
//!
//! The log consists of segments, one in each file, and a segment consists of numbered frames with checksums (`frame`).
//! `read` replays the frames from the oldest needed segment to the newest one, which rebuilds the `State` (the vote,
//! the range of entries, and so on) and the `Index` (the position of each entry in the files).
//! The log ends before the first frame of the newest segment that is invalid or doesn't follow the previous frame.
//!
//! The bytes after that end are normally unused space or a write that a crash interrupted, and the writer overwrites
//! them. But they could also be durable frames that the disk has damaged. Two things can prove that: a later frame that
//! records them as durable (`check_end`), and the number of the last fsync (`engine/flushed`, which the caller checks).
//! With such a proof, opening the log fails.
//!
//! An older segment may be missing or incomplete, because files are deleted or reused after a purge. That is an error
//! only if some of its entries were never purged (`check_missing`).

use std::any::Any;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use palisade_host::Disk;

use super::BLOCK;
use super::frame::{self, FrameId};
use super::index::{Change, Index};
use super::item::Item;
use super::segment_file::{self, Head, HeadStatus, SegmentFile};
use super::state::State;
use crate::codec::earlier::EarlierIdentity;
use crate::error::OpenError;

/// Everything that was read from the files of the log.
#[derive(Default)]
pub(super) struct Recovery {
    pub(super) state: State,
    pub(super) index: Index,
    /// The newest segment, if there is one.
    pub(super) newest: Option<NewestSegment>,
    /// Files that are no longer needed.
    pub(super) free: Vec<Arc<SegmentFile>>,
    /// The number for the name of the next file.
    pub(super) next_name: u64,
    /// The last valid frame.
    pub(super) last: FrameId,
    /// Entries before this index are in segments that weren't read, because these are missing, incomplete or no longer
    /// needed. The log is intact only if all these entries were purged.
    missing_end: u64,
    /// Describes the first gap between two segments. `check_missing` returns it if entries before `missing_end` weren't
    /// purged.
    gap_error: Option<OpenError>,
    /// The last identity, if the release 6f68d71 wrote the log.
    earlier: Option<Box<EarlierIdentity>>,
}

/// The newest segment, which the writer continues.
pub(super) struct NewestSegment {
    pub(super) sequence: u64,
    pub(super) file: Arc<SegmentFile>,
    /// The position after the last valid frame.
    pub(super) end: usize,
    /// The reason why there is no valid frame at `end`.
    pub(super) end_reason: &'static str,
}

/// Files with their headers, by the number of the segment.
type Segments = BTreeMap<u64, (Arc<SegmentFile>, Head)>;

/// Creates the directory if necessary, and locks it. Other processes can't open the log until the returned handle is
/// dropped.
pub(super) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn Any + Send>, OpenError> {
    let failed = |source| OpenError::io(dir, source);
    disk.create_dirs(dir).map_err(failed)?;
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    disk.sync_dir(parent).map_err(|source| OpenError::io(parent, source))?;
    let in_use = || OpenError::InUse { path: dir.to_owned(), why: "the directory is locked".to_owned() };
    disk.try_lock(dir).map_err(failed)?.ok_or_else(in_use)
}

/// Reads and checks the log in `dir`. The only change that it makes is to delete files whose creation was interrupted.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Recovery, OpenError> {
    let (files, next_name) = segment_file::list(disk, dir)?;
    let mut segments = Segments::new();
    let mut unused = Vec::new();
    for file in files.into_iter().map(Arc::new) {
        match file.head()? {
            HeadStatus::Segment(head) => {
                if head.bytes != file.bytes {
                    let why = format!("it should have {} bytes, but has {}", head.bytes, file.bytes);
                    return Err(OpenError::damaged(&file.path, why));
                }
                let path = file.path.clone();
                if let Some((other, _)) = segments.insert(head.sequence, (file, head)) {
                    let why = format!(
                        "it contains segment {}, but so does {}",
                        head.sequence,
                        other.path.display()
                    );
                    return Err(OpenError::damaged(path, why));
                }
            }
            HeadStatus::Blank | HeadStatus::Unreadable => unused.push(file),
        }
    }
    drop_empty_segments(&mut segments, &mut unused)?;
    let mut recovery = Recovery { next_name, ..Recovery::default() };
    let needed = take_needed_segments(&mut segments);
    let replayed = needed.values().try_for_each(|(file, head)| recovery.read_segment(file, *head));
    if let Some(earlier) = recovery.earlier {
        return Err(OpenError::EarlierRelease { path: dir.to_owned(), cluster_id: earlier.cluster_id });
    }
    replayed?;
    recovery.check_missing(dir, needed.first_key_value().map(|(sequence, _)| *sequence))?;
    recovery.check_end(dir, &unused)?;
    // `segments` now has only segments that are no longer needed. Reuse their files first, oldest first, and then the
    // files without a valid segment.
    recovery.free = segments.into_values().map(|(file, _)| file).chain(unused).collect();
    Ok(recovery)
}

/// Moves the newest segments to `unused` as long as they lack a valid first frame. This happens if a crash interrupted
/// the first write to a segment. If the cause is damage instead, the later checks of the log's end detect it.
fn drop_empty_segments(segments: &mut Segments, unused: &mut Vec<Arc<SegmentFile>>) -> Result<(), OpenError> {
    while let Some(newest) = segments.last_entry() {
        let (file, head) = newest.get();
        let bytes = file.read_all()?;
        if frame::parse(bytes.get(segment_file::HEAD..).unwrap_or(&[]))
            .is_ok_and(|first| first.follows(head.previous_frame))
        {
            return Ok(());
        }
        let (file, _) = newest.remove();
        unused.push(file);
    }
    Ok(())
}

/// Removes and returns the segments to read: the newest one, and the older ones back to the one that its header names
/// as the oldest needed. If a segment in between is missing, only the segments after it are returned.
fn take_needed_segments(segments: &mut Segments) -> Segments {
    let Some((&newest, (_, head))) = segments.last_key_value() else { return Segments::new() };
    let (mut first, oldest) = (newest, head.oldest);
    while let Some(before) =
        first.checked_sub(1).filter(|before| *before >= oldest && segments.contains_key(before))
    {
        first = before;
    }
    segments.split_off(&first)
}

impl Recovery {
    /// Replays the frames of a segment. Call it for the segments in ascending order.
    fn read_segment(&mut self, file: &Arc<SegmentFile>, head: Head) -> Result<(), OpenError> {
        if let Some(before) = self.newest.take()
            && head.previous_frame != self.last
        {
            let why = format!(
                "at byte {}: {}, but the next segment continues after frame {}",
                before.end, before.end_reason, head.previous_frame.number
            );
            // There is a gap between the previous segment and this one. Forget everything read so far, and start again
            // with this segment, which begins with a copy of the state. The gap is harmless if the remaining frames
            // purge all entries before it, so only save the error for `check_missing`.
            let gap_error = self.gap_error.take().unwrap_or(OpenError::damaged(&before.file.path, why));
            *self = Self { gap_error: Some(gap_error), next_name: self.next_name, ..Self::default() };
        }
        let is_first_segment = self.index.oldest().is_none();
        self.last = head.previous_frame;
        self.index.apply(Change::Begin(head.sequence, file.clone()));
        let bytes = Bytes::from(file.read_all()?);
        let mut at = segment_file::HEAD;
        let why = loop {
            let frame = match frame::parse(bytes.get(at..).unwrap_or(&[])) {
                Ok(frame) if frame.follows(self.last) => frame,
                Ok(_) => break "the frame does not follow the previous one",
                Err(why) => break why,
            };
            let items = bytes.slice(at + frame::HEAD..at + frame::HEAD + frame.items_bytes);
            let position = at as u64..(at + frame.bytes()) as u64;
            self.read_frame(items, frame.id.number, position, is_first_segment && at == segment_file::HEAD)
                .map_err(|why| {
                OpenError::damaged(&file.path, format!("at byte {at}, frame {}: {why}", frame.id.number))
            })?;
            self.last = frame.id;
            at += frame.bytes();
        };
        self.index.set_last_frame(self.last);
        self.newest =
            Some(NewestSegment { sequence: head.sequence, file: file.clone(), end: at, end_reason: why });
        Ok(())
    }

    /// Applies the items of a frame to the state and the index. `is_first` is true for the frame with which reading
    /// starts, or starts again after a gap. Its `Span` item sets the range of the log. Later `Span` items must agree
    /// with what was read.
    fn read_frame(
        &mut self,
        mut items: Bytes,
        number: u64,
        position: std::ops::Range<u64>,
        is_first: bool,
    ) -> Result<(), String> {
        while !items.is_empty() {
            match Item::get(&mut items).map_err(|why| why.to_string())? {
                Item::Entries(run) => {
                    let (first, count) = (run.first, u64::from(run.count));
                    for record in run.records() {
                        record.map_err(|why| why.to_string())?;
                    }
                    if self.state.purged.is_some_and(|purged| first <= purged.index) {
                        return Err(format!("it has entry {first}, which was purged before"));
                    }
                    // An empty log lacks nothing, and may continue at any index.
                    if self.state.log.is_empty() {
                        self.missing_end = 0;
                    }
                    self.state.append(first, count)?;
                    let indexes = first..first + count;
                    self.index.apply(Change::Entries { indexes, frame: number, bytes: position.clone() });
                }
                Item::Truncated(end) => {
                    self.state.truncate(end);
                    self.missing_end = self.missing_end.min(end);
                    self.index.apply(Change::Truncate(end));
                }
                Item::Purged(point) => {
                    self.state.purge(point);
                    self.index.apply(Change::Purge(point.index.saturating_add(1)));
                }
                Item::Vote(vote) => self.state.vote = Some(vote),
                Item::Committed(committed) => self.state.committed = committed,
                Item::Identity(identity) => self.state.identity = Some(*identity),
                Item::EarlierIdentity(identity) => self.earlier = Some(identity),
                Item::Span(first, end) if is_first => {
                    self.state.log = first..end.max(first);
                    self.missing_end = end;
                }
                Item::Span(first, end) if self.state.log != (first..end) => {
                    let log = &self.state.log;
                    return Err(format!(
                        "it continues a log of entries {first} to {end}, but the log has entries {} to {}",
                        log.start, log.end
                    ));
                }
                Item::Span(..) => {}
            }
        }
        Ok(())
    }

    /// Checks that all entries of missing segments were purged. `oldest` is the first segment that was read.
    fn check_missing(&mut self, dir: &Path, oldest: Option<u64>) -> Result<(), OpenError> {
        let log = &self.state.log;
        let (Some(oldest), true) = (oldest, log.start < log.end.min(self.missing_end)) else { return Ok(()) };
        let why = format!(
            "entries {} to {} are missing, because there is no segment before segment {oldest}",
            log.start,
            log.end.min(self.missing_end) - 1
        );
        Err(self.gap_error.take().unwrap_or(OpenError::damaged(dir, why)))
    }

    /// Fails if the log has lost durable frames at its end. Each frame has a field `synced`: the number of the last
    /// frame that was durable when it was written. So a valid frame whose `synced` is higher than the number of the
    /// last readable frame proves a loss. Such a frame can be in the rest of the newest segment, or in a file that
    /// seems unused because its header or first frame is damaged.
    fn check_end(&self, dir: &Path, unused: &[Arc<SegmentFile>]) -> Result<(), OpenError> {
        let newest = self.newest.as_ref().map(|newest| (&newest.file, newest.end));
        for (file, from) in newest.into_iter().chain(unused.iter().map(|file| (file, 0))) {
            let bytes = file.read_all()?;
            let Some((at, synced)) = frame::find_synced_after(&bytes, from, self.last.number) else {
                continue;
            };
            let end = self.describe_end();
            let why = format!(
                "it ends with {end}, but byte {at} of {} shows that frame {synced} was durable",
                file.path.display()
            );
            return Err(OpenError::damaged(self.path(dir), why));
        }
        Ok(())
    }

    /// Describes the end of the log, for error messages.
    pub(super) fn describe_end(&self) -> String {
        match &self.newest {
            Some(newest) => {
                format!("frame {} (byte {}: {})", self.last.number, newest.end, newest.end_reason)
            }
            None => "nothing".to_owned(),
        }
    }

    /// Returns the file with the end of the log.
    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        self.newest.as_ref().map_or(dir.to_owned(), |newest| newest.file.path.clone())
    }

    /// Clears the header of each free file that is unreadable or belongs to a segment that `drop_empty_segments` has
    /// dropped. The writer will use the number of a dropped segment again, possibly in another file. The next start
    /// would then find two files with the same segment.
    pub(super) fn clear_unused(&self) -> Result<(), OpenError> {
        for file in &self.free {
            match file.head()? {
                // The previous process may have ended before the cleared header was durable.
                HeadStatus::Blank => {
                    file.handle.sync_data().map_err(|source| OpenError::io(&file.path, source))?
                }
                HeadStatus::Segment(head)
                    if self.newest.as_ref().is_some_and(|newest| head.sequence < newest.sequence) => {}
                HeadStatus::Segment(_) | HeadStatus::Unreadable => file.clear_head()?,
            }
        }
        Ok(())
    }
}

impl NewestSegment {
    /// Reads the used part of the block in which the log ends, and returns it with the block's position in the file.
    /// The writer needs it because it writes only whole blocks.
    pub(super) fn read_last_block(&self) -> Result<(Vec<u8>, u64), OpenError> {
        let base = self.end - self.end % BLOCK;
        let mut block = vec![0; self.end - base];
        let read = self.file.handle.read_at(&mut block, base as u64);
        read.map_err(|source| OpenError::io(&self.file.path, source))?;
        Ok((block, base as u64))
    }
}
