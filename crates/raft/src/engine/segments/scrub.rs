//! Rereads the files of a running log from the disk, and checks everything that the next start depends on.

use std::path::Path;

use palisade_host::Disk;
use parking_lot::Mutex;

use super::frame;
use super::index::{Index, Segment};
use super::segment_file::{self, Head, HeadStatus, SegmentFile};
use crate::error::OpenError;

/// Checks the first file with at least the number `from` in its name, and returns the number to continue with.
pub(super) fn next_file(disk: &dyn Disk, dir: &Path, index: &Mutex<Index>, from: u64) -> Option<u64> {
    let (number, path) = segment_file::first_from(disk, dir, from)?;
    let segment = index.lock().segment_at(&path);
    let checked = match &segment {
        Some(segment) => check_segment(segment),
        // A spare may just have been deleted.
        None => SegmentFile::open(disk, path.clone()).map_or(Ok(()), |spare| read(&spare).map(drop)),
    };
    if let Err(why) = checked {
        // If the writer has reused the file meanwhile, the result means nothing.
        let mut index = index.lock();
        if index.segment_at(&path).map(|now| now.sequence) == segment.map(|before| before.sequence) {
            index.damaged.insert(&path, format!("{}: {why}", path.display()));
        }
    }
    number.checked_add(1)
}

/// Checks that the header is intact, and that the frames follow each other up to the last durable one.
fn check_segment(segment: &Segment) -> Result<(), String> {
    let (head, bytes) = read(&segment.file)?;
    let head = head.filter(|head| head.sequence == segment.sequence).ok_or("its header is invalid")?;
    let (mut at, mut last) = (segment_file::HEAD, head.previous_frame);
    while last != segment.last_frame {
        let frame =
            frame::parse(bytes.get(at..).unwrap_or(&[])).map_err(|why| format!("at byte {at}, {why}"))?;
        if !frame.follows(last) {
            return Err(format!("at byte {at}, the frame does not follow the previous one"));
        }
        last = frame.id;
        at += frame.bytes();
    }
    Ok(())
}

/// Returns the header, if it is valid, and the contents. Fails for what would stop a start even if the file were a spare.
fn read(file: &SegmentFile) -> Result<(Option<Head>, Vec<u8>), String> {
    file.handle.drop_cache();
    let (head, bytes) = (file.head(), file.read_all());
    file.handle.drop_cache();
    let describe = |error| match error {
        OpenError::Io { source, .. } => source.to_string(),
        _ => "its header is invalid".to_owned(),
    };
    let (head, bytes) = (head.map_err(describe)?, bytes.map_err(describe)?);
    let HeadStatus::Segment(head) = head else { return Ok((None, bytes)) };
    match file.handle.size().map_err(|error| error.to_string())? {
        size if size == head.bytes => Ok((Some(head), bytes)),
        size => Err(format!("it should have {} bytes, but has {size}", head.bytes)),
    }
}
