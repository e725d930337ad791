//! Creates, lists, reads and writes the files of the log. Each file contains one segment, a consecutive part of the
//! log, and is later reused for a newer segment. So the number in a file's name says nothing about its place in the
//! log. Only the segment number in its header does.
//!
//! The header is `[PALISLOG][version][3 zero bytes][checksum u32]`, followed by the fields of [`Head`]. A new file is
//! filled with zeros and synced before it gets its final name. So later fsyncs write only data, and don't change the
//! size or the blocks of the file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::BLOCK;
use super::frame::FrameId;
use crate::codec::{DecodeError, FIRST_VERSION, VERSION};
use crate::error::OpenError;

/// Size of the header. The first frame follows it.
pub(super) const HEAD: usize = 64;
const MAGIC: &[u8; 8] = b"PALISLOG";
const NAME_PREFIX: &str = "segment-";

#[derive(Debug)]
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    pub(super) handle: File,
    /// A handle that bypasses the page cache, so that a durable write is a single system call. `None` if the file
    /// system doesn't support it.
    direct: Option<File>,
    /// Size of the file.
    pub(super) bytes: u64,
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// The number of the segment, one higher than that of the previous one.
    pub(super) sequence: u64,
    /// Size of the file.
    pub(super) bytes: u64,
    /// The last frame of the previous segment.
    pub(super) previous_frame: FrameId,
    /// The number of the oldest segment that was still needed when this one began. The recovery starts reading there.
    pub(super) oldest: u64,
}

impl Head {
    pub(super) fn encode(&self) -> [u8; HEAD] {
        let mut head = [0; HEAD];
        head[..8].copy_from_slice(MAGIC);
        head[8] = FIRST_VERSION;
        head[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        head[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        head[32..40].copy_from_slice(&self.previous_frame.number.to_le_bytes());
        head[40..44].copy_from_slice(&self.previous_frame.checksum.to_le_bytes());
        head[48..56].copy_from_slice(&self.oldest.to_le_bytes());
        let checksum = checksum(&head);
        head[12..16].copy_from_slice(&checksum.to_le_bytes());
        head
    }
}

/// Returns the checksum of a header. It leaves out bytes 12..16, where it is stored.
fn checksum(head: &[u8; HEAD]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&head[..12]);
    hasher.update(&head[16..]);
    hasher.finalize()
}

/// The result of reading a header.
#[derive(Debug)]
pub(super) enum HeadStatus {
    Segment(Head),
    /// All bytes are zero, because the file was never used or the recovery has cleared its header.
    Blank,
    /// The header is invalid, because a write was interrupted or the file is damaged. The recovery finds out which of
    /// the two happened.
    Unreadable,
}

impl SegmentFile {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(&path)?;
        let bytes = file.metadata()?.len();
        let direct = open_direct(&path);
        Ok(Self { path, handle: file, direct, bytes })
    }

    /// Creates a file that is filled with zeros. It gets its final name when it is complete. `name` is the number in that
    /// name, and `bytes` is the size.
    pub(super) fn create(dir: &Path, name: u64, bytes: u64) -> io::Result<Self> {
        let path = dir.join(format!("{NAME_PREFIX}{name:06}"));
        // On a full disk, the incomplete file would use the last free space.
        Self::create_at(dir, path.clone(), bytes)
            .inspect_err(|_| drop(fs::remove_file(path.with_extension("tmp"))))
    }

    fn create_at(dir: &Path, path: PathBuf, bytes: u64) -> io::Result<Self> {
        let temporary = path.with_extension("tmp");
        let mut file = palisade_host::create_private(&temporary)?;
        let zeros = vec![0; 1 << 20];
        let mut rest = bytes;
        while rest > 0 {
            let part = rest.min(zeros.len() as u64);
            file.write_all(&zeros[..part as usize])?;
            rest -= part;
        }
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        File::open(dir)?.sync_all()?;
        Self::open(path)
    }

    /// Reads the header.
    pub(super) fn head(&self) -> Result<HeadStatus, OpenError> {
        let mut head = [0; HEAD];
        if self.bytes < HEAD as u64 {
            return Ok(HeadStatus::Unreadable);
        }
        self.handle.read_exact_at(&mut head, 0).map_err(|source| OpenError::io(&self.path, source))?;
        if head.iter().all(|byte| *byte == 0) {
            return Ok(HeadStatus::Blank);
        }
        if &head[..8] != MAGIC {
            return Ok(HeadStatus::Unreadable);
        }
        if head[8] > VERSION {
            let newer = DecodeError::Newer { item: "a segment of the log", found: head[8] };
            return Err(OpenError::decode(&self.path, newer));
        }
        let u32_at = |at: usize| head[at..at + 4].try_into().map_or(0, u32::from_le_bytes);
        let u64_at = |at: usize| head[at..at + 8].try_into().map_or(0, u64::from_le_bytes);
        if head[8] != FIRST_VERSION || u32_at(12) != checksum(&head) {
            return Ok(HeadStatus::Unreadable);
        }
        Ok(HeadStatus::Segment(Head {
            sequence: u64_at(16),
            bytes: u64_at(24),
            previous_frame: FrameId { number: u64_at(32), checksum: u32_at(40) },
            oldest: u64_at(48),
        }))
    }

    /// Writes whole blocks at the file position `at`, and returns when they are durable. `blocks` must have an aligned
    /// address (see `AlignedBuffer`).
    pub(super) fn write_durably(&self, blocks: &[u8], at: u64) -> io::Result<()> {
        if let Some(direct) = &self.direct
            && write_direct(direct, blocks, at)?
        {
            return Ok(());
        }
        self.handle.write_all_at(blocks, at)?;
        self.handle.sync_data()
    }

    pub(super) fn read_all(&self) -> Result<Vec<u8>, OpenError> {
        fs::read(&self.path).map_err(|source| OpenError::io(&self.path, source))
    }

    /// Overwrites the first block, which contains the header, with zeros. The file then no longer counts as a segment.
    pub(super) fn clear_head(&self) -> Result<(), OpenError> {
        let zeros = [0; BLOCK];
        let bytes = self.bytes.min(BLOCK as u64) as usize;
        let written = self.handle.write_all_at(&zeros[..bytes], 0).and_then(|()| self.handle.sync_data());
        written.map_err(|source| OpenError::io(&self.path, source))
    }
}

/// Opens a handle that bypasses the page cache. Returns `None` if the file system doesn't support it.
#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> Option<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let flags = i32::try_from(rustix::fs::OFlags::DIRECT.bits()).ok()?;
    File::options().write(true).custom_flags(flags).open(path).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_path: &Path) -> Option<File> {
    None
}

/// Writes with a single system call that returns when the data is durable. This is half the work of a write and an
/// `fdatasync`.
///
/// Returns false if the system doesn't support it. Then nothing was written.
#[cfg(target_os = "linux")]
fn write_direct(file: &File, blocks: &[u8], at: u64) -> io::Result<bool> {
    use rustix::io::{Errno, ReadWriteFlags, pwritev2};
    let mut done = 0;
    while done < blocks.len() {
        let rest = [io::IoSlice::new(&blocks[done..])];
        match pwritev2(file, &rest, at + done as u64, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => done += written,
            Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) if done == 0 => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}

#[cfg(not(target_os = "linux"))]
fn write_direct(_file: &File, _blocks: &[u8], _at: u64) -> io::Result<bool> {
    Ok(false)
}

/// Returns whether `dir` contains a segment file, even one whose creation was interrupted.
pub(in crate::engine) fn has_segment_files(dir: &Path) -> io::Result<bool> {
    Ok(names(dir)?.iter().any(|name| name.starts_with(NAME_PREFIX)))
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Ok(files) => {
            let names = files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned()));
            names.collect()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Opens all segment files. Returns them sorted by the number in their names, and the number for the next file. Deletes
/// files whose creation was interrupted.
pub(super) fn list(dir: &Path) -> Result<(Vec<SegmentFile>, u64), OpenError> {
    let mut found = Vec::new();
    for name in names(dir).map_err(|source| OpenError::io(dir, source))? {
        let path = dir.join(&name);
        let Some(number) = name.strip_prefix(NAME_PREFIX) else { continue };
        if number.ends_with(".tmp") {
            // The node crashed while it created this file.
            fs::remove_file(&path).map_err(|source| OpenError::io(&path, source))?;
        } else if let Ok(number) = number.parse::<u64>() {
            found.push((
                number,
                SegmentFile::open(path.clone()).map_err(|source| OpenError::io(&path, source))?,
            ));
        }
    }
    found.sort_unstable_by_key(|(number, _)| *number);
    let next = found.last().map_or(0, |(number, _)| number.saturating_add(1));
    Ok((found.into_iter().map(|(_, file)| file).collect(), next))
}
