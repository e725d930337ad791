//! Opens the sled database, and checks that the whole log is readable and has no gaps. The log is stored in *rows*:
//! values that contain one or more consecutive entries.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use palisade_host::{Disk, DiskFile, SystemDisk};

use super::{
    CACHE_BYTES, COMMITTED, FLUSHED, IDENTITY, PURGED, ROW_PREFIX, RowSpan, SEGMENT_BYTES, VOTE, row_key,
};
use crate::codec::earlier::EarlierIdentity;
use crate::codec::log::decode_row;
use crate::codec::unseal;
use crate::engine::flushed::Flushed;
use crate::engine::{Identity, LogPoint, Record, Recovered, TAIL_BYTES};
use crate::error::OpenError;
use crate::log_sizes::LogSizes;

/// How long to wait if sled's file is locked.
const LOCK_WAIT: Duration = Duration::from_secs(2);

/// The open database, and the data that was read from it.
pub(super) struct OpenedDb {
    pub(super) db: sled::Db,
    pub(super) tree: sled::Tree,
    /// Another handle of sled's file, for `fdatasync`.
    pub(super) file: File,
    pub(super) named_file: Box<dyn DiskFile>,
    pub(super) dir: PathBuf,
    pub(super) flushed: Flushed,
    /// All rows in the store, also purged ones that are still there after a crash.
    pub(super) rows: VecDeque<RowSpan>,
    pub(super) recovered: Recovered,
    pub(super) identity: Option<Identity>,
}

pub(super) fn open(dir: &Path) -> Result<OpenedDb, OpenError> {
    fs::create_dir_all(dir).map_err(|source| OpenError::io(dir, source))?;
    let (db, tree) = open_with_retry(dir)?;
    let file = sync_files(dir)?;
    let read = catch_unwind(AssertUnwindSafe(|| {
        if let Ok(Some(EarlierIdentity { cluster_id, .. })) =
            read_metadata(dir, &tree, IDENTITY, "the identity")
        {
            return Err(OpenError::EarlierRelease { path: dir.to_owned(), cluster_id });
        }
        // The number of the last fsync is stored both in sled and in the separate file `flushed`. If that file has a
        // higher number, sled has lost its latest writes, and `Flushed::open` fails.
        let stored = read_metadata(dir, &tree, FLUSHED, "the number of the last fsync")?;
        let readable_end = format!("fsync {}", stored.unwrap_or(0));
        let flushed = Flushed::open(&SystemDisk, dir, &dir.join("db"), stored, &readable_end)?;
        Ok((flushed, recover(dir, &tree)?))
    }));
    let (flushed, (recovered, rows, identity)) =
        read.unwrap_or_else(|_| Err(OpenError::damaged(dir.join("db"), "sled could not read it")))?;
    let named_file = SystemDisk.open(&dir.join("db")).map_err(|source| OpenError::io(dir, source))?;
    Ok(OpenedDb { db, tree, file, named_file, dir: dir.to_owned(), flushed, rows, recovered, identity })
}

/// Opens the store. If the file is locked, it waits: when a store is closed, sled's threads keep the lock a little
/// longer.
fn open_with_retry(dir: &Path) -> Result<(sled::Db, sled::Tree), OpenError> {
    let until = Instant::now() + LOCK_WAIT;
    loop {
        match open_store(dir) {
            Err(OpenError::InUse { .. }) if Instant::now() < until => thread::sleep(LOCK_WAIT / 100),
            opened => return opened,
        }
    }
}

fn open_store(dir: &Path) -> Result<(sled::Db, sled::Tree), OpenError> {
    // sled panics if its file is damaged.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        let db = sled::Config::new()
            .path(dir)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .open()?;
        let tree = db.open_tree("raft")?;
        Ok((db, tree))
    }));
    match opened {
        Ok(Ok(opened)) => Ok(opened),
        Ok(Err(error)) => Err(open_error(dir, error)),
        Err(_) => Err(OpenError::damaged(dir.join("db"), "sled could not read it")),
    }
}

fn open_error(dir: &Path, error: sled::Error) -> OpenError {
    match error {
        sled::Error::Io(source) if source.to_string().contains("lock") => {
            OpenError::InUse { path: dir.to_owned(), why: source.to_string() }
        }
        sled::Error::Io(source) => OpenError::io(dir, source),
        error => OpenError::damaged(dir.join("db"), error),
    }
}

/// Syncs sled's files `db` and `conf` and its directories, because sled doesn't. Returns a handle of `db` for later
/// syncs.
fn sync_files(dir: &Path) -> Result<File, OpenError> {
    let db = dir.join("db");
    let file =
        File::options().read(true).write(true).open(&db).map_err(|source| OpenError::io(&db, source))?;
    file.sync_all().map_err(|source| OpenError::io(&db, source))?;
    let parent = match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    for path in [&dir.join("conf"), &dir.join("blobs"), dir, parent] {
        if path.exists() {
            let opened = File::open(path).and_then(|opened| opened.sync_all());
            opened.map_err(|source| OpenError::io(path, source))?;
        }
    }
    Ok(file)
}

type Contents = (Recovered, VecDeque<RowSpan>, Option<Identity>);

/// Reads the metadata and all rows. Fails if a row is damaged or entries are missing.
fn recover(dir: &Path, tree: &sled::Tree) -> Result<Contents, OpenError> {
    let file = dir.join("db");
    let vote = read_metadata(dir, tree, VOTE, "the vote")?;
    let purged: Option<LogPoint> = read_metadata(dir, tree, PURGED, "the last purged entry")?;
    let committed = read_metadata(dir, tree, COMMITTED, "the last committed entry")?;
    let identity = read_metadata(dir, tree, IDENTITY, "the identity")?;
    let mut rows = VecDeque::new();
    let (mut tail, mut sizes) = (Tail::default(), LogSizes::default());
    // The index at which the next row must begin. `None` accepts any index.
    let mut next = purged.map(|point: LogPoint| point.index + 1);
    for row in tree.range([ROW_PREFIX]..[ROW_PREFIX + 1]) {
        let (key, row) = row.map_err(|error| open_error(dir, error))?;
        let (first, records) = decode_row(&row).map_err(|source| OpenError::decode(&file, source))?;
        if key != row_key(first) {
            return Err(OpenError::damaged(&file, format!("the row of entry {first} has the wrong key")));
        }
        let count = records.len() as u64;
        let end = first + count;
        // The node crashed before it had removed this purged row. The next purge removes it.
        if tail.end.is_none() && purged.is_some_and(|point| end <= point.index + 1) {
            rows.push_back((first, count));
            continue;
        }
        // A purge removes only whole rows. So the first row of the log may begin before `next`, with entries that are
        // purged.
        let is_partly_purged = purged.is_some_and(|point| first <= point.index) && tail.end.is_none();
        match next {
            Some(next) if first != next && !is_partly_purged => {
                return Err(OpenError::damaged(
                    &file,
                    format!("entry {} is followed by entry {first}", next.saturating_sub(1)),
                ));
            }
            _ => {}
        }
        next = Some(end);
        sizes.append(first..end, row.len() as u64);
        rows.push_back((first, count));
        tail.push(first, records, purged.map_or(0, |point| point.index + 1));
    }
    let recovered = Recovered { vote, purged, committed, log: tail.log(), tail: tail.records.into(), sizes };
    Ok((recovered, rows, identity))
}

/// Decodes the value of `key`, or returns `None` if there is none. `item` names the value for error messages.
fn read_metadata<T: serde::de::DeserializeOwned>(
    dir: &Path,
    tree: &sled::Tree,
    key: &[u8],
    item: &'static str,
) -> Result<Option<T>, OpenError> {
    let value = tree.get(key).map_err(|error| open_error(dir, error))?;
    value
        .map(|value| unseal(&value, item).map_err(|source| OpenError::decode(dir.join("db"), source)))
        .transpose()
}

/// Collects the newest entries while the log is read.
#[derive(Default)]
struct Tail {
    /// The first entry of the log that isn't purged. It can be older than the first one in `records`.
    first: u64,
    /// The index after the last entry. `None` if the log is empty.
    end: Option<u64>,
    records: VecDeque<Record>,
    bytes: usize,
}

impl Tail {
    /// Adds the entries of a row that begins with the index `first`, except purged ones. Then drops the oldest entries
    /// until the rest fits into `TAIL_BYTES`.
    fn push(&mut self, first: u64, records: Vec<Record>, first_unpurged: u64) {
        for (index, record) in (first..).zip(records) {
            if index < first_unpurged {
                continue;
            }
            if self.end.is_none() {
                self.first = index;
            }
            self.end = Some(index + 1);
            self.bytes += record.stored_bytes();
            self.records.push_back(record);
        }
        while self.bytes > TAIL_BYTES && self.records.len() > 1 {
            if let Some(oldest) = self.records.pop_front() {
                self.bytes -= oldest.stored_bytes();
            }
        }
    }

    fn log(&self) -> Option<(u64, u64)> {
        self.end.map(|end| (self.first, end - 1))
    }
}
