//! Encodes frames. A segment is one file of the log, and has a sequence of frames. Each frame contains items, such as
//! log entries or a vote.
//!
//! A frame is `[checksum u32][size of the items u32][number u64][synced u64][checksum of the previous frame u32][nonce
//! u32]`, then the items, then zeros up to the next multiple of 8. The checksum covers everything after it except these
//! zeros.
//!
//! Files are reused without being erased, so old frames can follow the end of the log. To recognize them, frames are
//! numbered consecutively across all segments. A frame continues the log only if it has the next number *and* the
//! checksum of the previous frame. Frames from an earlier use of the file have neither.
//!
//! `nonce` is a random number that the node chooses at each start. It keeps frames of an interrupted write out of the
//! log. Suppose that a crash leaves frame 8 on disk, but not frame 7. After the restart, the log ends with frame 6, and
//! the node writes a new frame 7, possibly with the same items. Without `nonce`, that frame would have the same
//! checksum as the lost one. At the next start, the old frame 8 would then seem to continue the log.
//!
//! `synced` is the number of the last frame that was durable when this frame was written. It lets the recovery tell
//! damage from an interrupted write. Suppose that frame 7 is invalid, and frame 9 is valid. If frame 9 has `synced` 6,
//! both were part of one write that a crash may have interrupted. If it has `synced` 7 or 8, frame 7 was complete once,
//! so the log is damaged.

use super::FRAME_BYTES_MAX;

/// Size of the frame header.
pub(super) const HEAD: usize = 32;
/// Frames begin at multiples of this size.
pub(super) const ALIGN: usize = 8;

/// Identifies a frame. The next frame has this number plus 1, and repeats this checksum in its header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FrameId {
    pub(super) number: u64,
    pub(super) checksum: u32,
}

/// The header of a valid frame.
pub(super) struct Frame {
    pub(super) id: FrameId,
    /// The checksum of the previous frame.
    pub(super) previous_checksum: u32,
    /// Size of the items.
    pub(super) items_bytes: usize,
}

impl Frame {
    /// Returns the total size, including the zeros at the end.
    pub(super) fn bytes(&self) -> usize {
        (HEAD + self.items_bytes).next_multiple_of(ALIGN)
    }

    /// Returns whether this frame continues the log after `last`.
    pub(super) fn follows(&self, last: FrameId) -> bool {
        last.number.checked_add(1) == Some(self.id.number) && self.previous_checksum == last.checksum
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|four| four.try_into().ok()).map_or(0, u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|eight| eight.try_into().ok()).map_or(0, u64::from_le_bytes)
}

/// Reads the frame at the start of `bytes`, or returns the reason why there is none.
pub(super) fn parse(bytes: &[u8]) -> Result<Frame, &'static str> {
    let items = u32_at(bytes, 4) as usize;
    let checksum = u32_at(bytes, 0);
    if bytes.len() < HEAD || bytes[..HEAD].iter().all(|byte| *byte == 0) {
        return Err("there are no more frames");
    }
    if items > FRAME_BYTES_MAX || HEAD + items > bytes.len() {
        return Err("the frame has a wrong length");
    }
    if crc32fast::hash(&bytes[4..HEAD + items]) != checksum {
        return Err("the checksum of the frame does not match");
    }
    let id = FrameId { number: u64_at(bytes, 8), checksum };
    Ok(Frame { id, previous_checksum: u32_at(bytes, 24), items_bytes: items })
}

/// Fills in the header at the start of `frame`, whose items must be complete. `last` is the previous frame. Returns the
/// ID of the new frame.
pub(super) fn seal(frame: &mut [u8], last: FrameId, synced: u64, nonce: u32) -> FrameId {
    let number = last.number + 1;
    // This fits into 32 bits, because of FRAME_BYTES_MAX.
    let items = (frame.len() - HEAD) as u32;
    frame[4..8].copy_from_slice(&items.to_le_bytes());
    frame[8..16].copy_from_slice(&number.to_le_bytes());
    frame[16..24].copy_from_slice(&synced.to_le_bytes());
    frame[24..28].copy_from_slice(&last.checksum.to_le_bytes());
    frame[28..32].copy_from_slice(&nonce.to_le_bytes());
    let checksum = crc32fast::hash(&frame[4..]);
    frame[..4].copy_from_slice(&checksum.to_le_bytes());
    FrameId { number, checksum }
}

/// Searches for a proof that the log has lost durable frames: a valid frame whose `synced` is higher than `last`.
///
/// `last` is the number of the last readable frame, and the search starts at the byte `from`. Returns the position of
/// the frame that was found, and its `synced`.
pub(super) fn find_synced_after(bytes: &[u8], from: usize, last: u64) -> Option<(usize, u64)> {
    // The frame boundaries after an invalid frame are unknown, so try every aligned position. To avoid computing a
    // checksum at each one, first check that the number is plausible: a real frame is fewer than 2^32 frames ahead of
    // `last`.
    let plausible = last..last.saturating_add(1 << 32);
    let heads = (from.next_multiple_of(ALIGN)..bytes.len().saturating_sub(HEAD - 1)).step_by(ALIGN);
    heads
        .map(|at| (at, u64_at(bytes, at + 16), u64_at(bytes, at + 8)))
        .filter(|&(_, synced, number)| last < synced && synced < number && plausible.contains(&number))
        .find(|&(at, ..)| parse(&bytes[at..]).is_ok())
        .map(|(at, synced, _)| (at, synced))
}
