//! Stores the snapshots of the lock table, which replace the older part of the Raft log.
//!
//! `SnapshotStore` treats a snapshot as plain bytes. `FileSnapshots` implements it with files, and `MemorySnapshots` in
//! memory.
//!
//! A snapshot file is written under a temporary name, synced and renamed, so it is complete or doesn't exist. Each
//! block of 64 KiB has a checksum. The two newest snapshots are kept. If the newest one is damaged, the node doesn't
//! start. It can't fall back to the older one, because the log entries between the two may have been purged.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use palisade_host::{DiskFile, SharedDisk, SystemDisk};
use parking_lot::Mutex;

use crate::codec::{DecodeError, FIRST_VERSION, strip_version};
use crate::error::OpenError;

/// A callback that writes the bytes of a snapshot to the given writer. So the encoded snapshot never has to be in
/// memory as a whole.
pub type WriteSnapshot<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// Stores the snapshots of one node. Each is identified by the index of the last log entry that it covers.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Returns the location of the snapshots, for messages.
    fn path(&self) -> PathBuf;

    /// Returns the newest snapshot, or `None` if there is none.
    fn newest(&self) -> Result<Option<Bytes>, OpenError>;

    /// Returns the snapshot that covers the entries up to `index`, or `None` if it was deleted.
    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError>;

    /// Returns whether that snapshot is still there. Unlike `read`, this is cheap, and notices no damage.
    fn contains(&self, _index: u64) -> bool {
        true
    }

    /// Stores the snapshot that `write` writes. It covers the entries up to `index`, and is durable when this returns.
    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError>;

    /// Returns whether the other functions can wait for a disk. If so, don't call them in asynchronous code.
    fn blocks(&self) -> bool;
}

/// Stores the newest snapshot in memory, for tests. A restarted replica can use the same store.
#[derive(Clone, Debug, Default)]
pub struct MemorySnapshots {
    newest: Arc<Mutex<Option<(u64, Bytes)>>>,
}

impl SnapshotStore for MemorySnapshots {
    fn path(&self) -> PathBuf {
        "the snapshot in memory".into()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        Ok(self.newest.lock().as_ref().map(|(_, snapshot)| snapshot.clone()))
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        let newest = self.newest.lock();
        Ok(newest.as_ref().filter(|(newest, _)| *newest == index).map(|(_, snapshot)| snapshot.clone()))
    }

    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError> {
        let mut snapshot = Vec::new();
        write(&mut snapshot).map_err(|source| OpenError::io(self.path(), source))?;
        *self.newest.lock() = Some((index, snapshot.into()));
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}

const MAGIC: &[u8; 8] = b"PALISNAP";
/// Size of the header: `[magic][version][length u64][checksum]`.
const HEAD: usize = 8 + 1 + 8 + 4;
/// Number of snapshot bytes in a block. A checksum of 4 bytes follows each block. The last block can be shorter.
const BLOCK: usize = 64 << 10;
/// The file is synced each time this number of blocks (4 MiB) was written. With only one sync at the end, the disk
/// would get the whole snapshot at once, and an fsync of the log could have to wait behind it.
const SYNC_BLOCKS: usize = 64;
/// Number of snapshots that are kept. openraft may still have to send the older one when a new one is saved.
const KEPT: usize = 2;

/// Stores snapshots as files in one directory.
#[derive(Debug)]
pub struct FileSnapshots {
    disk: SharedDisk,
    dir: PathBuf,
}

impl FileSnapshots {
    /// Opens the directory, and creates it if necessary.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        Self::open_on(Arc::new(SystemDisk), dir)
    }

    /// Does the same as `open`, on any disk.
    pub fn open_on(disk: SharedDisk, dir: &Path) -> Result<Self, OpenError> {
        let failed = |source| OpenError::io(dir, source);
        disk.create_dirs(dir).map_err(failed)?;
        // Sync the parent, so that a new directory survives a power failure. The log is purged after a snapshot, so
        // losing the directory would lose data.
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            disk.sync_dir(parent).map_err(failed)?;
        }
        for name in disk.list(dir).map_err(failed)? {
            let path = dir.join(name);
            // The node crashed while it wrote this file.
            if path.extension().is_some_and(|extension| extension == "tmp") {
                disk.remove(&path).map_err(|source| OpenError::io(&path, source))?;
            }
        }
        // The previous process may have ended before the name of its last snapshot was durable. The log can now be purged up to it.
        disk.sync_dir(dir).map_err(failed)?;
        Ok(Self { disk, dir: dir.to_owned() })
    }

    /// Returns the indexes of all snapshots, oldest first.
    fn indexes(&self) -> Result<Vec<u64>, OpenError> {
        let names = self.disk.list(&self.dir).map_err(|source| OpenError::io(&self.dir, source))?;
        let mut indexes: Vec<u64> =
            names.iter().filter_map(|name| name.strip_prefix("snap-")?.parse().ok()).collect();
        indexes.sort_unstable();
        Ok(indexes)
    }

    fn file_path(&self, index: u64) -> PathBuf {
        self.dir.join(format!("snap-{index:020}"))
    }

    fn read_file(&self, index: u64) -> Result<Bytes, OpenError> {
        let path = self.file_path(index);
        let bytes = self.disk.read(&path).map_err(|source| OpenError::io(&path, source))?;
        unpack(bytes).map_err(|source| OpenError::decode(path, source))
    }

    /// Keeps only this number of the newest snapshots.
    fn remove_all_but(&self, kept: usize) -> Result<(), OpenError> {
        for old in self.indexes()?.iter().rev().skip(kept) {
            let old = self.file_path(*old);
            self.disk.remove(&old).map_err(|source| OpenError::io(&old, source))?;
        }
        Ok(())
    }

    fn write(&self, path: &Path, write: WriteSnapshot<'_>) -> io::Result<()> {
        let mut blocks = BlockWriter::new(self.disk.create(path)?);
        write(&mut blocks)?;
        blocks.end()
    }
}

/// Writes a snapshot file as blocks, each followed by its checksum. The header contains the length, so it is written
/// last.
struct BlockWriter {
    file: Box<dyn DiskFile>,
    block: Vec<u8>,
    blocks: usize,
    /// Size of the snapshot so far, without the checksums.
    len: u64,
}

impl BlockWriter {
    fn new(file: Box<dyn DiskFile>) -> Self {
        Self { file, block: Vec::with_capacity(BLOCK + 4), blocks: 0, len: 0 }
    }

    fn end_block(&mut self) -> io::Result<()> {
        self.len += self.block.len() as u64;
        let checksum = crc32fast::hash(&self.block);
        self.block.extend_from_slice(&checksum.to_le_bytes());
        // The block must be empty even after an error, because a buffered writer in front of this one writes again when it is dropped.
        let written = self.file.write_at(&self.block, (HEAD + self.blocks * (BLOCK + 4)) as u64);
        self.block.clear();
        written?;
        self.blocks += 1;
        if self.blocks.is_multiple_of(SYNC_BLOCKS) { self.file.sync_data() } else { Ok(()) }
    }

    fn end(mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let mut head = Vec::with_capacity(HEAD);
        head.extend_from_slice(MAGIC);
        head.push(FIRST_VERSION);
        head.extend_from_slice(&self.len.to_le_bytes());
        head.extend_from_slice(&crc32fast::hash(&head).to_le_bytes());
        self.file.write_at(&head, 0)?;
        self.file.sync_all()
    }
}

impl Write for BlockWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (part, _) = bytes.split_at(bytes.len().min(BLOCK - self.block.len()));
        self.block.extend_from_slice(part);
        if self.block.len() == BLOCK {
            self.end_block()?;
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SnapshotStore for FileSnapshots {
    fn contains(&self, index: u64) -> bool {
        self.indexes().is_ok_and(|indexes| indexes.contains(&index))
    }

    fn path(&self) -> PathBuf {
        self.dir.clone()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        self.indexes()?.pop().map(|index| self.read_file(index)).transpose()
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        let exists = self.indexes()?.contains(&index);
        // The page cache would hide damage that a restart after a power failure finds.
        if let Ok(file) = self.disk.open(&self.file_path(index)) {
            file.drop_cache();
        }
        exists.then(|| self.read_file(index)).transpose()
    }

    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError> {
        let path = self.file_path(index);
        let temporary = path.with_extension("tmp");
        if let Err(source) = self.write(&temporary, write) {
            // The log needs the space more. The error to report is the first one.
            let _ = self.disk.remove(&temporary);
            if source.kind() == io::ErrorKind::StorageFull {
                let _ = self.remove_all_but(1);
            }
            return Err(OpenError::io(&temporary, source));
        }
        let renamed = self.disk.rename(&temporary, &path).and_then(|()| self.disk.sync_dir(&self.dir));
        renamed.map_err(|source| OpenError::io(&path, source))?;
        self.remove_all_but(KEPT)
    }

    fn blocks(&self) -> bool {
        self.disk.simulated_time().is_none()
    }
}

/// Checks the contents of a file, and removes the header and the checksums in place.
fn unpack(mut bytes: Vec<u8>) -> Result<Bytes, DecodeError> {
    const ITEM: &str = "a snapshot file";
    let damaged = |why: &str| DecodeError::damaged(ITEM, why);
    let body = bytes.strip_prefix(MAGIC).ok_or_else(|| damaged("it is not a snapshot"))?;
    if bytes.len() < HEAD {
        return Err(damaged("it ends in its header"));
    }
    let (head, checksum) = bytes[..HEAD].split_at(HEAD - 4);
    if crc32fast::hash(head).to_le_bytes() != checksum {
        return Err(damaged("the checksum of its header does not match"));
    }
    strip_version(body, ITEM)?;
    // The length follows the 8 bytes of `MAGIC` and the version byte. It is little-endian.
    let len = head[9..].iter().rev().fold(0, |len, byte| len << 8 | u64::from(*byte));
    let len = usize::try_from(len).map_err(|_| damaged("it is too large for this machine"))?;
    if len > bytes.len() || bytes.len() != HEAD + len + 4 * len.div_ceil(BLOCK) {
        return Err(damaged("its length does not match its header"));
    }
    let (mut from, mut to) = (HEAD, 0);
    while to < len {
        let block = BLOCK.min(len - to);
        let (body, rest) = bytes[from..].split_at(block);
        if crc32fast::hash(body).to_le_bytes() != rest[..4] {
            return Err(damaged(&format!("the checksum of its block at {from} does not match")));
        }
        bytes.copy_within(from..from + block, to);
        from += block + 4;
        to += block;
    }
    bytes.truncate(len);
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    fn snapshot(bytes: usize) -> Bytes {
        (0..bytes).map(|at| (at % 251) as u8).collect()
    }

    /// Saves a snapshot in pieces, like the replica does.
    fn save(store: &FileSnapshots, index: u64, bytes: usize) {
        let snapshot = snapshot(bytes);
        let mut write = |to: &mut dyn Write| snapshot.chunks(7_777).try_for_each(|piece| to.write_all(piece));
        store.save(index, &mut write).expect("the file is written");
    }

    #[test]
    fn the_two_newest_snapshots_are_kept() {
        let dir = TempDir::new().expect("a temporary directory");
        let store = FileSnapshots::open(dir.path()).expect("the directory opens");
        assert_eq!(store.newest().expect("the snapshot is readable"), None);
        for index in [5, 700, 10_000] {
            save(&store, index, 200_000 + index as usize);
        }
        let store = FileSnapshots::open(dir.path()).expect("the directory opens");
        assert_eq!(store.newest().expect("the snapshot is readable"), Some(snapshot(210_000)));
        assert_eq!(store.indexes().expect("the snapshot is readable"), [700, 10_000]);
        assert_eq!(store.read(700).expect("the snapshot is readable"), Some(snapshot(200_700)));
        assert_eq!(store.read(5).expect("the snapshot is readable"), None, "it was deleted");
    }

    #[test]
    fn an_unfinished_snapshot_is_ignored() {
        let dir = TempDir::new().expect("a temporary directory");
        let store = FileSnapshots::open(dir.path()).expect("the directory opens");
        save(&store, 5, 10);
        fs::write(dir.path().join("snap-00000000000000000009.tmp"), b"PALIS").expect("the file is written");
        let store = FileSnapshots::open(dir.path()).expect("the directory opens");
        assert_eq!(store.newest().expect("the snapshot is readable"), Some(snapshot(10)));
    }

    #[test]
    fn the_error_for_a_damaged_snapshot_names_file_and_remedy() {
        let dir = TempDir::new().expect("a temporary directory");
        let store = FileSnapshots::open(dir.path()).expect("the directory opens");
        save(&store, 5, 10);
        save(&store, 9, 150_000);
        let path = store.file_path(9);
        let whole = fs::read(&path).expect("the snapshot is readable");
        // Flip a bit in the magic, the version, the length, the header's checksum, the first block, the second block,
        // and the last checksum.
        for at in [0, 8, 9, 20, 30, 70_000, whole.len() - 1] {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            fs::write(&path, bytes).expect("the file is written");
            let error = store.newest().expect_err("the snapshot is damaged").to_string();
            assert!(error.contains("snap-00000000000000000009 is damaged"), "byte {at}: {error}");
            assert!(error.contains("must not continue with this data"), "{error}");
        }
        // Cut the file off in the header, right after it, in a block, and in the last checksum.
        for len in [0, 8, 20, 21, 70_000, whole.len() - 1] {
            fs::write(&path, &whole[..len]).expect("the file is written");
            assert!(matches!(store.newest(), Err(OpenError::Damaged { .. })), "{len} bytes");
        }
        fs::write(&path, whole).expect("the file is written");
        assert_eq!(store.newest().expect("the snapshot is readable"), Some(snapshot(150_000)));
    }

    #[test]
    fn an_intact_header_with_a_newer_version_is_not_damage() {
        let mut head = [MAGIC.as_slice(), &[crate::codec::VERSION + 1], &[0; 8]].concat();
        head.extend(crc32fast::hash(&head).to_le_bytes());
        assert!(matches!(unpack(head), Err(DecodeError::Newer { .. })));
    }
}
