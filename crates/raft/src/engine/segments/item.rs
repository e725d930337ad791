//! Encodes items. An item records one operation on the log, such as an append, a truncation or a vote. Items are packed
//! into frames (`frame.rs`), which are written to the files of the log (*segments*). The recovery replays the items in order.
//!
//! An item is `[name, 4 letters][size of the body u32][body]`. Appended entries are stored as a *run* of consecutive
//! entries, whose body is `[first index u64][count u32][entries]`.

use bytes::{Buf, BufMut, Bytes};
use serde::de::DeserializeOwned;

use crate::codec::earlier::EarlierIdentity;
use crate::codec::{DecodeError, decode, encode, get_u32, get_u64};
use crate::engine::{Identity, LogPoint, Record, SavedVote};

/// Size of the header of an item.
pub(super) const HEAD: usize = 8;
/// Size of the header of a run of entries, which follows the header of the item.
pub(super) const RUN_HEAD: usize = 8 + 4;

const ITEM: &str = "an item of the log";
const ENTRIES: &[u8; 4] = b"entr";
const TRUNCATED: &[u8; 4] = b"trun";
const PURGED: &[u8; 4] = b"purg";
const VOTE: &[u8; 4] = b"vote";
const COMMITTED: &[u8; 4] = b"comm";
const IDENTITY: &[u8; 4] = b"iden";
const SPAN: &[u8; 4] = b"span";

pub(super) enum Item {
    Entries(Run),
    /// All entries from this index on are removed.
    Truncated(u64),
    /// All entries up to and including this one are removed.
    Purged(LogPoint),
    Vote(SavedVote),
    Committed(Option<LogPoint>),
    Identity(Box<Identity>),
    /// Only the release 6f68d71 wrote this item.
    EarlierIdentity(Box<EarlierIdentity>),
    /// The first index of the log and the index after its last one, at the time when the segment began. Each segment
    /// starts with this item. It tells the recovery which entries must be in older segments, so that a missing segment
    /// is noticed.
    Span(u64, u64),
}

/// Consecutive entries in a frame.
pub(super) struct Run {
    pub(super) first: u64,
    pub(super) count: u32,
    body: Bytes,
}

impl Run {
    /// Returns the entries with their indexes. They share the memory of the frame.
    pub(super) fn records(mut self) -> impl Iterator<Item = Result<(u64, Record), DecodeError>> {
        (self.first..self.first + u64::from(self.count))
            .map(move |index| Record::get(&mut self.body).map(|record| (index, record)))
    }
}

impl Item {
    /// Appends the encoded item to `out`. Does nothing for `Entries`: write those with [`begin_run`] and [`end_run`].
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let (name, body) = match self {
            Self::Entries(_) | Self::EarlierIdentity(_) => return,
            Self::Truncated(end) => (TRUNCATED, encode(end)),
            Self::Purged(point) => (PURGED, encode(point)),
            Self::Vote(vote) => (VOTE, encode(vote)),
            Self::Committed(point) => (COMMITTED, encode(point)),
            Self::Identity(identity) => (IDENTITY, encode(identity)),
            Self::Span(first, end) => (SPAN, encode(&(first, end))),
        };
        out.put_slice(name);
        out.put_u32_le(body.len() as u32);
        out.put_slice(&body);
    }

    /// Reads the next item, and removes it from `items`.
    pub(super) fn get(items: &mut Bytes) -> Result<Self, DecodeError> {
        let mut name = [0; 4];
        items.try_copy_to_slice(&mut name).map_err(|_| DecodeError::damaged(ITEM, "it ends early"))?;
        let bytes = get_u32(items, ITEM)? as usize;
        if bytes > items.len() {
            return Err(DecodeError::damaged(ITEM, "its length is wrong"));
        }
        let mut body = items.split_to(bytes);
        Ok(match &name {
            ENTRIES => {
                let (first, count) = (get_u64(&mut body, ITEM)?, get_u32(&mut body, ITEM)?);
                if count == 0 || first.checked_add(count.into()).is_none() {
                    return Err(DecodeError::damaged(ITEM, "its indexes are wrong"));
                }
                Self::Entries(Run { first, count, body })
            }
            TRUNCATED => Self::Truncated(value(&body)?),
            PURGED => Self::Purged(value(&body)?),
            VOTE => Self::Vote(value(&body)?),
            COMMITTED => Self::Committed(value(&body)?),
            IDENTITY => match value(&body) {
                Ok(earlier) => Self::EarlierIdentity(earlier),
                Err(_) => Self::Identity(value(&body)?),
            },
            SPAN => {
                let (first, end) = value(&body)?;
                Self::Span(first, end)
            }
            _ => return Err(DecodeError::damaged(ITEM, "its name is unknown")),
        })
    }
}

fn value<T: DeserializeOwned>(body: &Bytes) -> Result<T, DecodeError> {
    decode(body, ITEM, body.len())
}

/// Appends the headers of a run to `out`, with zeros for its size and its count. The caller appends the entries next.
/// Returns the position of the run for [`end_run`].
pub(super) fn begin_run(out: &mut Vec<u8>, first: u64) -> usize {
    let at = out.len();
    out.put_slice(ENTRIES);
    out.put_u32_le(0);
    out.put_u64_le(first);
    out.put_u32_le(0);
    at
}

/// Fills in the size and the count of the run that begins at the position `at` and extends to the end of `out`.
pub(super) fn end_run(out: &mut [u8], at: usize, count: u32) {
    // This fits into 32 bits, because frames have a maximum size.
    let bytes = (out.len() - at - HEAD) as u32;
    out[at + 4..at + 8].copy_from_slice(&bytes.to_le_bytes());
    out[at + 16..at + 20].copy_from_slice(&count.to_le_bytes());
}
