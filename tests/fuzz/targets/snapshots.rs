//! Decodes snapshots, and reads the files that contain them.

use std::fs;

use palisade_raft::codec::round_trip::{sample_snapshot, snapshot};
use palisade_raft::{FileSnapshots, OpenError, SnapshotStore};

use super::scenario::{self, TABLES};
use super::{Accepted, RAW, REPAIRED, put_checksum, scratch_folder, split_repair, with_first};

const FILE: &str = "snap-00000000000000000001";
/// The sizes of the header of a file, and of a block without its checksum.
const HEAD: usize = 21;
const BLOCK: usize = 64 << 10;

/// A snapshot that a node has accepted must be the same after the node has saved and read it.
pub(super) fn run(input: &[u8]) -> Accepted {
    let (first, table) = snapshot(input).ok()?;
    assert!(snapshot(&input[..input.len() - 1]).is_err(), "a snapshot without its last byte is accepted");
    // The encoder takes the version byte from the table, whose version the mutation may have made unreadable.
    let (second, read) =
        snapshot(&with_first(input[0], &first.encoded[1..])).expect("the node's own snapshot");
    assert_eq!(first, second);
    assert!(read == table, "saving and reading changes the table");
    Some(())
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    [&TABLES[0], scenario::busy_table(), &TABLES[25], scenario::late_table()].map(sample_snapshot).into()
}

/// A file is either reported as damaged, or is exactly what the store writes for its content.
pub(super) fn run_file(input: &[u8]) -> Accepted {
    let (is_repaired, file) = split_repair(input)?;
    let mut file = file.to_vec();
    if is_repaired && file.len() >= HEAD {
        put_checksum(&mut file, HEAD - 4, 0..HEAD - 4);
        for block in file[HEAD..].chunks_mut(BLOCK + 4).filter(|block| block.len() >= 4) {
            put_checksum(block, block.len() - 4, 0..block.len() - 4);
        }
    }
    let folder = scratch_folder();
    fs::write(folder.path().join(FILE), &file).unwrap();
    let content = match FileSnapshots::open(folder.path()).unwrap().newest() {
        Ok(content) => content.expect("the file exists"),
        Err(OpenError::Damaged { .. } | OpenError::Newer { .. }) => return None,
        Err(other) => panic!("wrong kind of error: {other:?}"),
    };
    // The header can have any version that the program knows.
    let saved = save(&content);
    assert!((&saved[9..17], &saved[HEAD..]) == (&file[9..17], &file[HEAD..]), "a damaged file is accepted");
    Some(())
}

fn save(content: &[u8]) -> Vec<u8> {
    let folder = scratch_folder();
    FileSnapshots::open(folder.path()).unwrap().save(1, &mut |to| to.write_all(content)).unwrap();
    fs::read(folder.path().join(FILE)).unwrap()
}

pub(super) fn file_seeds() -> Vec<Vec<u8>> {
    let files = [0, 9, BLOCK + 1].map(|bytes| save(&vec![7; bytes]));
    files.iter().flat_map(|file| [with_first(RAW, file), with_first(REPAIRED, file)]).collect()
}
