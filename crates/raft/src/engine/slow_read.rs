//! Reads a file from the disk in small pieces. A read of several megabytes at once would delay the flushes behind it.

use std::io;
use std::time::Duration;

use palisade_host::DiskFile;

pub(crate) const PIECE_BYTES: usize = 128 << 10;

/// Fills `bytes` from the position `at` on, past the page cache, and blocks for `pause` after each piece.
pub(super) fn slow_read(
    file: &dyn DiskFile,
    bytes: &mut [u8],
    mut at: u64,
    pause: Duration,
) -> io::Result<()> {
    for piece in bytes.chunks_mut(PIECE_BYTES) {
        file.drop_cache();
        file.read_at(piece, at)?;
        at += piece.len() as u64;
        std::thread::sleep(pause);
    }
    file.drop_cache();
    Ok(())
}
