//! Writes operations to a sled tree. The flusher thread adds the operations that are queued at the same time, a
//! *group*, and then commits them with one fsync. Consecutive entries are stored together as one value, a *row*.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use palisade_host::DiskFile;

use super::open::OpenedDb;
use super::{COMMITTED, FLUSHED, IDENTITY, PURGED, RowSpan, SEGMENT_BYTES, VOTE, row_key};
use crate::codec::log::{decode_row, encode_row};
use crate::codec::seal;
use crate::engine::flushed::Flushed;
use crate::engine::flusher::{Store, Write, naming};
use crate::engine::room::Room;
use crate::engine::{LogPoint, Record};
use crate::flush_meter::FlushMeter;

/// Maximum size of the entries in one group.
const GROUP_BYTES: usize = 1 << 20;
/// Maximum number of entries in one group.
const GROUP_ENTRIES: usize = 4_096;

/// sled can't continue after a failed write. So it gets data only if this much of the disk is free, which is enough for two
/// of sled's segments.
const FREE_BYTES_MIN: u64 = 2 * SEGMENT_BYTES as u64;

pub(super) struct SledStore {
    db: sled::Db,
    tree: sled::Tree,
    /// A handle of sled's file `db`, for `fdatasync`.
    file: File,
    /// Another handle of that file, to check that it is still in `dir`.
    named_file: Box<dyn DiskFile>,
    dir: PathBuf,
    flushed: Flushed,
    /// All rows in the tree, oldest first.
    rows: VecDeque<RowSpan>,
    flushes: Arc<FlushMeter>,
    room: Room,
    group: Group,
}

/// The parts of the current group that aren't in the tree yet. Entries are collected so that several appends can share
/// a row.
#[derive(Default)]
struct Group {
    /// The index of the first entry in `entries`.
    first: u64,
    entries: Vec<Record>,
    /// Size of all entries of the group, including those that are already in the tree.
    bytes: usize,
    /// The last committed entry, to be saved with this group. `None` keeps the saved value, and `Some(None)` deletes
    /// it.
    committed: Option<Option<LogPoint>>,
}

impl Store for SledStore {
    const FREE_BYTES_MIN: u64 = FREE_BYTES_MIN;

    fn add(&mut self, write: Write) -> io::Result<()> {
        // These kinds write nothing before the commit.
        if !matches!(write, Write::Append { .. } | Write::Committed(_) | Write::Nothing) {
            self.room.wait(|| check_free_space(&self.file))?;
        }
        match write {
            Write::Append { first, mut records } => {
                // A row can contain only consecutive entries.
                if self.group.first + self.group.entries.len() as u64 != first {
                    self.write_entries()?;
                }
                if self.group.entries.is_empty() {
                    self.group.first = first;
                }
                self.group.bytes += records.iter().map(Record::stored_bytes).sum::<usize>();
                self.group.entries.append(&mut records);
                Ok(())
            }
            Write::Truncate { last } => self.truncate(last),
            Write::Purge { point } => self.purge(point),
            Write::Vote(vote) => {
                // Write the collected entries first, because they were appended before this vote. After a crash, the
                // last writes of a group may be missing. The vote must not survive without the entries before it.
                self.write_entries()?;
                self.put(VOTE, seal(&vote))
            }
            Write::Committed(committed) => {
                self.group.committed = Some(committed);
                Ok(())
            }
            Write::Identity(identity) => {
                self.write_entries()?;
                self.put(IDENTITY, seal(&*identity))
            }
            // Each commit writes the number of its fsync.
            Write::Nothing => Ok(()),
        }
    }

    fn check_files(&self) -> io::Result<()> {
        let (db, conf) = (self.dir.join("db"), self.dir.join("conf"));
        self.named_file.check_is_at(&db).map_err(naming(&db))?;
        fs::metadata(&conf).map_err(naming(&conf))?;
        self.flushed.check_file()
    }

    fn is_full(&self) -> bool {
        self.group.bytes >= GROUP_BYTES || self.group.entries.len() >= GROUP_ENTRIES
    }

    fn commit(&mut self) -> io::Result<()> {
        self.room.wait(|| check_free_space(&self.file))?;
        self.write_entries()?;
        if let Some(committed) = self.group.committed.take() {
            match committed {
                Some(point) => self.put(COMMITTED, seal(&point))?,
                None => {
                    self.tree.remove(COMMITTED)?;
                }
            }
        }
        self.group.bytes = 0;
        self.flushes.begin();
        let number = self.flushed.number() + 1;
        self.put(FLUSHED, seal(&number))?;
        let began = Instant::now();
        self.db.flush()?;
        self.file.sync_data()?;
        self.flushes.record(began.elapsed());
        self.flushed.confirm(number)?;
        Ok(())
    }

    fn abandon(&mut self) {
        // sled flushes when its last handle is dropped, so leak a handle to prevent that. After a failed fsync, nothing may
        // be flushed again: a second attempt could succeed although the data of the first one is lost.
        std::mem::forget(self.db.clone());
    }
}

impl SledStore {
    pub(super) fn new(found: OpenedDb, flushes: Arc<FlushMeter>, room: Room) -> Self {
        let OpenedDb { db, tree, file, named_file, dir, flushed, rows, .. } = found;
        Self { db, tree, file, named_file, dir, flushed, rows, flushes, room, group: Group::default() }
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        self.tree.insert(key, value)?;
        Ok(())
    }

    /// Writes the collected entries as rows.
    fn write_entries(&mut self) -> io::Result<()> {
        let entries = std::mem::take(&mut self.group.entries);
        let mut first = self.group.first;
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let (row, count) = encode_row(first, rest);
            self.put(&row_key(first), row)?;
            self.rows.push_back((first, count as u64));
            first += count as u64;
            rest = &rest[count..];
        }
        Ok(())
    }

    fn truncate(&mut self, last: Option<u64>) -> io::Result<()> {
        self.write_entries()?;
        let end = last.map_or(0, |last| last + 1);
        while let Some(&(first, count)) = self.rows.back() {
            if first + count <= end {
                break;
            }
            self.rows.pop_back();
            if first >= end {
                self.tree.remove(row_key(first))?;
                continue;
            }
            // This row also contains entries that remain. Overwrite it with a shorter row in one step. If it were
            // removed first, a crash before the new row is written would lose these entries.
            let row = self.tree.get(row_key(first))?;
            let row = row.ok_or_else(|| io::Error::other(format!("the row of entry {first} is missing")))?;
            let (_, mut records) = decode_row(&row).map_err(io::Error::other)?;
            records.truncate(usize::try_from(end - first).unwrap_or(usize::MAX));
            self.group.first = first;
            self.group.entries = records;
            self.write_entries()?;
        }
        Ok(())
    }

    fn purge(&mut self, point: LogPoint) -> io::Result<()> {
        self.write_entries()?;
        // Save the purge point before removing rows. After a crash in between, `open` ignores the purged rows that are
        // left. In the opposite order, the removed rows would look like lost entries.
        self.put(PURGED, seal(&point))?;
        while let Some(&(first, count)) = self.rows.front() {
            if first + count > point.index + 1 {
                break;
            }
            self.rows.pop_front();
            self.tree.remove(row_key(first))?;
        }
        Ok(())
    }
}

/// Fails like a write to a full disk if less than [`FREE_BYTES_MIN`] are free. File systems that report no size pass.
fn check_free_space(file: &File) -> io::Result<()> {
    match rustix::fs::fstatvfs(file) {
        Ok(disk) if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN => Err(
            io::Error::new(io::ErrorKind::StorageFull, format!("sled needs {} MiB", FREE_BYTES_MIN >> 20)),
        ),
        Ok(_) | Err(_) => Ok(()),
    }
}
