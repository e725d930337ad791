//! Rereads the files of a running log from the disk, and checks everything that the next start depends on.

use std::path::Path;
use std::time::Duration;

use palisade_host::Disk;
use parking_lot::Mutex;

use super::frame;
use super::index::{Index, Segment};
use super::segment_file::{self, Head, HeadStatus, SegmentFile};
use crate::engine::slow_read::slow_read;
use crate::error::OpenError;

/// Checks the first file with at least the number `from` in its name, and returns the number to continue with.
pub(super) fn next_file(
    disk: &dyn Disk,
    dir: &Path,
    index: &Mutex<Index>,
    from: u64,
    pause: Duration,
) -> Option<u64> {
    let (number, path) = segment_file::first_from(disk, dir, from)?;
    let segment = index.lock().segment_at(&path);
    // A spare may just have been deleted. `Engine::check_files` reports a segment that was moved or replaced.
    let is_in_place = segment.as_ref().is_none_or(|segment| segment.file.handle.check_is_at(&path).is_ok());
    let (true, Ok(file)) = (is_in_place, SegmentFile::open(disk, path.clone())) else {
        return number.checked_add(1);
    };
    let checked = read(&file, pause).and_then(|(head, bytes)| match &segment {
        Some(segment) => check_frames(segment, head, &bytes),
        None => Ok(()),
    });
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
fn check_frames(segment: &Segment, head: Option<Head>, bytes: &[u8]) -> Result<(), String> {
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
fn read(file: &SegmentFile, pause: Duration) -> Result<(Option<Head>, Vec<u8>), String> {
    let mut bytes = vec![0; file.bytes as usize];
    slow_read(&*file.handle, &mut bytes, 0, pause).map_err(|error| error.to_string())?;
    match file.head() {
        Ok(HeadStatus::Segment(head)) if head.bytes == file.bytes => Ok((Some(head), bytes)),
        Ok(HeadStatus::Segment(head)) => {
            Err(format!("it should have {} bytes, but has {}", head.bytes, file.bytes))
        }
        Ok(HeadStatus::Blank | HeadStatus::Unreadable) => Ok((None, bytes)),
        Err(OpenError::Io { source, .. }) => Err(source.to_string()),
        Err(_) => Err("its header is invalid".to_owned()),
    }
}
