//! Creates, lists, reads and writes the files of the log. Each file contains one segment, a consecutive part of the
//! log, and is later reused for a newer segment. So the number in a file's name says nothing about its place in the
//! log. Only the segment number in its header does.
//!
//! The header is `[PALISLOG][version][3 zero bytes][checksum u32]`, followed by the fields of [`Head`]. A new file is
//! filled with zeros and synced before it gets its final name. So later fsyncs write only data, and don't change the
//! size or the blocks of the file.

use std::io;
use std::path::{Path, PathBuf};

use palisade_host::{Disk, DiskFile};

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
    pub(super) handle: Box<dyn DiskFile>,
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
    pub(super) fn open(disk: &dyn Disk, path: PathBuf) -> io::Result<Self> {
        let handle = disk.open_direct(&path)?;
        Ok(Self { path, bytes: handle.size()?, handle })
    }

    /// Creates a file that is filled with zeros. It gets its final name when it is complete. `name` is the number in that
    /// name, and `bytes` is the size.
    pub(super) fn create(disk: &dyn Disk, dir: &Path, name: u64, bytes: u64) -> io::Result<Self> {
        let path = dir.join(format!("{NAME_PREFIX}{name:06}"));
        // On a full disk, the incomplete file would use the last free space.
        Self::create_at(disk, dir, path.clone(), bytes)
            .inspect_err(|_| drop(disk.remove(&path.with_extension("tmp"))))
    }

    fn create_at(disk: &dyn Disk, dir: &Path, path: PathBuf, bytes: u64) -> io::Result<Self> {
        let temporary = path.with_extension("tmp");
        let file = disk.create(&temporary)?;
        let zeros = vec![0; 1 << 20];
        for at in (0..bytes).step_by(zeros.len()) {
            file.write_at(&zeros[..(bytes - at).min(zeros.len() as u64) as usize], at)?;
        }
        file.sync_all()?;
        disk.rename(&temporary, &path)?;
        disk.sync_dir(dir)?;
        Self::open(disk, path)
    }

    /// Fails if the file is no longer at its path, or was cut short.
    pub(super) fn check(&self) -> io::Result<()> {
        self.handle.check_is_at(&self.path)?;
        match self.handle.size()? {
            size if size < self.bytes => Err(io::Error::other(format!("it has shrunk to {size} bytes"))),
            _ => Ok(()),
        }
    }

    /// Reads the header.
    pub(super) fn head(&self) -> Result<HeadStatus, OpenError> {
        let mut head = [0; HEAD];
        if self.bytes < HEAD as u64 {
            return Ok(HeadStatus::Unreadable);
        }
        self.handle.read_at(&mut head, 0).map_err(|source| OpenError::io(&self.path, source))?;
        if head.iter().all(|byte| *byte == 0) {
            return Ok(HeadStatus::Blank);
        }
        if &head[..8] != MAGIC {
            return Ok(HeadStatus::Unreadable);
        }
        let u32_at = |at: usize| head[at..at + 4].try_into().map_or(0, u32::from_le_bytes);
        let u64_at = |at: usize| head[at..at + 8].try_into().map_or(0, u64::from_le_bytes);
        let is_intact = u32_at(12) == checksum(&head);
        if head[8] > VERSION && is_intact {
            let newer = DecodeError::Newer { item: "a segment of the log", found: head[8] };
            return Err(OpenError::decode(&self.path, newer));
        }
        if head[8] != FIRST_VERSION || !is_intact {
            return Ok(HeadStatus::Unreadable);
        }
        Ok(HeadStatus::Segment(Head {
            sequence: u64_at(16),
            bytes: u64_at(24),
            previous_frame: FrameId { number: u64_at(32), checksum: u32_at(40) },
            oldest: u64_at(48),
        }))
    }

    pub(super) fn read_all(&self) -> Result<Vec<u8>, OpenError> {
        let mut bytes = vec![0; self.bytes as usize];
        self.handle.read_at(&mut bytes, 0).map_err(|source| OpenError::io(&self.path, source))?;
        Ok(bytes)
    }

    /// Overwrites the first block, which contains the header, with zeros. The file then no longer counts as a segment.
    pub(super) fn clear_head(&self) -> Result<(), OpenError> {
        let zeros = [0; BLOCK];
        let bytes = self.bytes.min(BLOCK as u64) as usize;
        let written = self.handle.write_at(&zeros[..bytes], 0).and_then(|()| self.handle.sync_data());
        written.map_err(|source| OpenError::io(&self.path, source))
    }
}

/// Returns whether `dir` contains a segment file, even one whose creation was interrupted.
pub(in crate::engine) fn has_segment_files(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(names(disk, dir)?.iter().any(|name| name.starts_with(NAME_PREFIX)))
}

fn names(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Returns the complete file with the lowest number in its name that is at least `from`.
pub(super) fn first_from(disk: &dyn Disk, dir: &Path, from: u64) -> Option<(u64, PathBuf)> {
    let numbered = |name: String| Some((name.strip_prefix(NAME_PREFIX)?.parse().ok()?, dir.join(name)));
    names(disk, dir).ok()?.into_iter().filter_map(numbered).filter(|(number, _)| *number >= from).min()
}

/// Opens all segment files. Returns them sorted by the number in their names, and the number for the next file. Deletes
/// files whose creation was interrupted.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<(Vec<SegmentFile>, u64), OpenError> {
    let mut found = Vec::new();
    for name in names(disk, dir).map_err(|source| OpenError::io(dir, source))? {
        let path = dir.join(&name);
        let Some(number) = name.strip_prefix(NAME_PREFIX) else { continue };
        if number.ends_with(".tmp") {
            // The node crashed while it created this file.
            disk.remove(&path).map_err(|source| OpenError::io(&path, source))?;
        } else if let Ok(number) = number.parse::<u64>() {
            found.push((
                number,
                SegmentFile::open(disk, path.clone()).map_err(|source| OpenError::io(&path, source))?,
            ));
        }
    }
    found.sort_unstable_by_key(|(number, _)| *number);
    let next = found.last().map_or(0, |(number, _)| number.saturating_add(1));
    Ok((found.into_iter().map(|(_, file)| file).collect(), next))
}
