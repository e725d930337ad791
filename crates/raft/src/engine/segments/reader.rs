//! Reads entries with the help of the index, and rereads whole files to find damage.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use palisade_host::SharedDisk;
use parking_lot::Mutex;

use super::frame::{self, HEAD};
use super::index::{Chunk, Index};
use super::item::Item;
use super::scrub;
use super::segment_file::SegmentFile;
use crate::engine::threaded::Reader;
use crate::engine::{Damage, Record};

pub(super) struct EntryReader {
    pub(super) index: Arc<Mutex<Index>>,
    pub(super) disk: SharedDisk,
    pub(super) dir: PathBuf,
}

impl Reader for EntryReader {
    const SPACE_FACTOR: u64 = 1;

    fn scrub(&self, position: u64, pause: Duration) -> Option<u64> {
        scrub::next_file(&*self.disk, &self.dir, &self.index, position, pause)
    }

    fn damage(&self) -> Option<Damage> {
        self.index.lock().damage()
    }

    fn repairs(&self) -> u64 {
        self.index.lock().damaged.repairs()
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;
        while next < range.end {
            let Some((chunk, indexes, file)) = self.index.lock().find(next) else { break };
            let wanted = next..range.end.min(indexes.end);
            let read = match read_chunk(&chunk, wanted.clone(), &file) {
                Ok(read) => read,
                // The index isn't locked during the read. If it no longer has this chunk, the entries may have been
                // purged and their file reused meanwhile. So the error doesn't mean that the file is damaged.
                Err(_) if self.index.lock().find(next).is_none_or(|(found, _, _)| found != chunk) => break,
                Err(why) => {
                    let at = format!("{}, at byte {}: {why}", file.path.display(), chunk.bytes.start);
                    self.index.lock().damaged.insert(&file.path, at.clone());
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
