//! The fuzz targets, which the tests in `tests/fuzz` and libFuzzer in `tests/suites/fuzz` share.
//!
//! A target passes any bytes to a parser, and panics if the result breaks a rule. The first byte or line of an input often
//! selects a variant. Keep its meaning, because the files in `tests/fuzz/findings` depend on it.

mod backups;
mod commands;
mod contexts;
mod leases;
mod log_directory;
mod log_files;
mod messages;
mod requests;
mod scenario;
mod sequencers;
mod snapshots;

use std::path::Path;

use tempfile::TempDir;

/// The result of a target that has found no violation. `None` means that the parser has refused the input.
pub(crate) type Accepted = Option<()>;

pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&[u8]) -> Accepted,
    /// Generates valid inputs.
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

pub(crate) static TARGETS: [Target; 11] = [
    Target { name: "log_directory", run: log_directory::run, seeds: log_files::seeds },
    Target { name: "snapshot_files", run: snapshots::run_file, seeds: snapshots::file_seeds },
    Target { name: "snapshots", run: snapshots::run, seeds: snapshots::seeds },
    Target { name: "commands", run: commands::run, seeds: commands::seeds },
    Target { name: "messages", run: messages::run, seeds: messages::seeds },
    Target { name: "requests", run: requests::run, seeds: requests::seeds },
    Target { name: "leases", run: leases::run, seeds: leases::seeds },
    Target { name: "backups", run: backups::run, seeds: backups::seeds },
    Target { name: "sequencers", run: sequencers::run, seeds: sequencers::seeds },
    Target { name: "public_keys", run: sequencers::run_keys, seeds: sequencers::key_seeds },
    Target { name: "contexts", run: contexts::run, seeds: contexts::seeds },
];

pub(crate) fn named(name: &str) -> &'static Target {
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| panic!("there is no fuzz target {name}"))
}

/// The first byte of an input whose checksums or signature the target computes. Otherwise few mutations would pass them.
const REPAIRED: u8 = 1;
/// The first byte of an input that the parser gets unchanged.
const RAW: u8 = 0;

/// Returns whether to repair the input, and the input without its first byte.
fn split_repair(input: &[u8]) -> Option<(bool, &[u8])> {
    input.split_first().map(|(first, rest)| (*first != RAW, rest))
}

fn with_first(first: u8, rest: impl AsRef<[u8]>) -> Vec<u8> {
    [&[first], rest.as_ref()].concat()
}

/// Separates the parts of an input. With lengths instead, a mutation that inserts a byte would destroy all later parts.
const SEPARATOR: &[u8] = b"\n--\n";

fn split_parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// Writes the checksum of `bytes[covered]` at the position `at`.
fn put_checksum(bytes: &mut [u8], at: usize, covered: std::ops::Range<usize>) {
    let checksum = crc32fast::hash(&bytes[covered]);
    bytes[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
}

/// Returns an empty folder. It is in memory if possible, because flushes to a disk would take most of the time.
fn scratch_folder() -> TempDir {
    let folder = tempfile::Builder::new().prefix("palisade-fuzz-").tempdir_in(Path::new("/dev/shm"));
    folder.or_else(|_| tempfile::tempdir()).unwrap()
}
