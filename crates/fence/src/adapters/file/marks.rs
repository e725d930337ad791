//! Stores the high-water marks (the highest accepted tokens) of a file `data` in `data.marks`: a line with version and
//! checksum, then JSON.
//!
//! If `data.marks` is damaged, all writes fail until an admin repairs it. Guessing the marks could admit a stale holder.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use sha2::{Digest, Sha256};

use super::lock::FileLock;
use super::{replace_file, shown, storage};
use crate::adapters::marks::Marks;
use crate::error::FenceError;

const VERSION: &str = "palisade-marks 1";
/// Enough for ten thousand locks with the longest names. A longer file counts as damaged.
const BYTES_MAX: u64 = 16 * 1_024 * 1_024;

pub(super) fn save(marks: &Marks, path: &Path, lock: &FileLock) -> Result<(), FenceError> {
    let body =
        serde_json::to_string_pretty(marks).map_err(|error| storage("encoding", path, error.into()))?;
    let text = format!("{VERSION} {}\n{body}\n", checksum(&body));
    if text.len() as u64 > BYTES_MAX {
        let reason = format!("its high-water marks would need more than {BYTES_MAX} bytes");
        return Err(FenceError::Unfit { store: shown(path), reason });
    }
    replace_file(path, text.as_bytes(), lock)
}

pub(super) fn load(path: &Path) -> Result<Marks, FenceError> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => decode(&bytes).map_err(|reason| FenceError::Damaged { store: shown(path), reason }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(FenceError::NoMarks { store: shown(path) })
        }
        Err(error) => Err(storage("reading", path, error)),
    }
}

fn checksum(body: &str) -> String {
    base16ct::lower::encode_string(&Sha256::digest(body))
}

fn decode(bytes: &[u8]) -> Result<Marks, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
    let (first, rest) = text.split_once('\n').ok_or("its first line is incomplete")?;
    let sum = first.strip_prefix(VERSION).and_then(|sum| sum.strip_prefix(' '));
    let sum = sum.ok_or("it has an unknown format or version")?;
    let body = rest.strip_suffix('\n').ok_or("its end is missing")?;
    if checksum(body) != sum {
        return Err("its checksum is wrong".into());
    }
    serde_json::from_str(body).map_err(|error| error.to_string())
}
