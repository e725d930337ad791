//! Builds the files of a log for the target `log_directory`, and repairs their checksums.
//!
//! The engine can't write these seeds, because its files have 8 MiB and contain random numbers. Its modules `segment_file`,
//! `frame` and `item` describe the format.

use palisade_raft::codec::log::encode_command;

use super::scenario::LOG;
use super::{RAW, REPAIRED, SEPARATOR, put_checksum, with_first};

const FILE_HEAD: usize = 64;
const FRAME_HEAD: usize = 32;
const BLOCK: usize = 4 << 10;

/// Adds zeros to a file. In a file that is more than half full, the engine would prepare another one with 8 MiB.
pub(super) fn pad(file: &[u8]) -> Vec<u8> {
    let mut padded = vec![0; 2 * file.len().next_multiple_of(BLOCK) + 2 * BLOCK];
    padded[..file.len()].copy_from_slice(file);
    padded
}

pub(super) fn repair_flushed(file: &mut [u8]) {
    if let end @ 5.. = file.len() {
        put_checksum(file, 1, 5..end);
    }
}

/// Repairs the sizes and checksums of padded files. Each frame gets the checksum of the one before it, across all files.
pub(super) fn repair_segments(files: &mut [Vec<u8>]) {
    let mut previous = [0; 4];
    for file in files {
        let bytes = file.len();
        file[24..32].copy_from_slice(&(bytes as u64).to_le_bytes());
        file[40..44].copy_from_slice(&previous);
        let checksum = crc32fast::hash(&[&file[..12], &file[16..FILE_HEAD]].concat());
        file[12..16].copy_from_slice(&checksum.to_le_bytes());
        let mut at = FILE_HEAD;
        while let Some(head) = file.get(at..at + FRAME_HEAD).filter(|head| **head != [0; FRAME_HEAD]) {
            let end = at + FRAME_HEAD + u32::from_le_bytes(head[4..8].try_into().unwrap()) as usize;
            if end > bytes {
                break;
            }
            file[at + 24..at + 28].copy_from_slice(&previous);
            put_checksum(file, at, at + 4..end);
            previous.copy_from_slice(&file[at..at + 4]);
            at = end.next_multiple_of(8);
        }
    }
}

fn numbers(values: &[u64]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_le_bytes()).collect()
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

/// Returns an item whose value has these fields in bincode.
fn item(name: &str, fields: &[&[u8]]) -> Vec<u8> {
    [name.as_bytes(), &sized(&with_first(1, fields.concat()))].concat()
}

fn entries(first: u64, count: u32) -> Vec<u8> {
    let entry = sized(&[&numbers(&[1])[..], &[1], &encode_command(&LOG[17])].concat());
    let body = [numbers(&[first]), count.to_le_bytes().into(), entry.repeat(count as usize)].concat();
    [b"entr", &sized(&body)[..]].concat()
}

/// Returns a file without checksums. Its frames follow the frame with the number `after`.
fn segment(sequence: u64, after: u64, frames: &[&[Vec<u8>]]) -> Vec<u8> {
    let mut file = [&b"PALISLOG"[..], &numbers(&[1, sequence, 0, after, 0, 1, 0])].concat();
    for (items, number) in frames.iter().map(|items| items.concat()).zip(after + 1..) {
        file.extend(numbers(&[(items.len() as u64) << 32, number, number - 1, 0]));
        file.extend(items);
        file.resize(file.len().next_multiple_of(8), 0);
    }
    file
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let span = |first, end| item("span", &[&numbers(&[first, end])]);
    let identity = || item("iden", &[&numbers(&[7, 2]), b"n1", &numbers(&[4]), b"fuzz", &[0, 0, 1]]);
    let vote = || item("vote", &[&numbers(&[1, 7]), &[1]]);
    let purged = |index| item("purg", &[&numbers(&[1, index])]);
    let (committed, truncated) = (item("comm", &[&[1], &numbers(&[1, 1])]), item("trun", &[&numbers(&[2])]));
    let first = segment(
        1,
        0,
        &[&[span(0, 0), identity()], &[vote(), entries(0, 3), committed], &[truncated, entries(2, 2)]],
    );
    let second = segment(2, 3, &[&[span(0, 4), identity(), vote()], &[entries(4, 1), purged(1)]]);
    let third = segment(3, 5, &[&[span(2, 5), identity(), vote(), purged(1)], &[purged(8), entries(9, 1)]]);
    // Each log has the number of its last frame, and its files. The last one has lost a segment that is purged.
    let logs = [
        (3, vec![first.clone()]),
        (5, vec![first.clone(), second.clone()]),
        (7, vec![first.clone(), second, third.clone()]),
        (7, vec![first, third]),
    ];
    let both_forms = |(frames, files): (u64, Vec<Vec<u8>>)| {
        let mut flushed = [vec![1, 0, 0, 0, 0], numbers(&[frames])].concat();
        repair_flushed(&mut flushed);
        let mut padded: Vec<_> = files.iter().map(|file| pad(file)).collect();
        repair_segments(&mut padded);
        let used = padded.iter().zip(&files).map(|(padded, file)| &padded[..file.len()]);
        let input = [&flushed[..]].into_iter().chain(used).collect::<Vec<_>>().join(SEPARATOR);
        [with_first(REPAIRED, &input), with_first(RAW, &input)]
    };
    logs.into_iter().flat_map(both_forms).collect()
}
