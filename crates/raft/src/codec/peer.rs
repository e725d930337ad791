//! Encodes messages between nodes.
//!
//! Requests to append entries and the parts of a snapshot have their own layouts, so that their contents, which are
//! already encoded, are only copied. All other messages are small or rare. `wire` has their types.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use palisade_core::limits::TOKEN_MAX;
use serde::{Deserialize, Serialize};

use super::log::{Record, put_entries};
use super::wire::{Message, WireVote};
use super::{DecodeError, FIRST_VERSION, decode, encode, get_u32, strip_version};
use crate::engine::LogPoint;
use crate::types::AppendRequest;

/// Maximum size of a message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of the entries in one request, unless the first entry alone is larger. Only a response shows the leader that a
/// slow link makes progress, so a request must be small enough to pass within `Timeouts::stalled`.
pub(crate) const APPEND_BYTES_MAX: usize = 64 << 10;
/// Size of the chunks of a snapshot.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The fields of an append request other than its entries. The indexes of the entries aren't sent, because they are
/// consecutive and follow `prev`.
#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: WireVote,
    prev: Option<LogPoint>,
    commit: Option<LogPoint>,
    count: u32,
}

/// Encodes a request to append entries: `[version][length of the head u32][head][entries]`.
pub(crate) fn encode_append(request: &AppendRequest) -> Bytes {
    let head = encode(&AppendHead {
        vote: WireVote(request.vote),
        prev: request.prev_log_id.map(Into::into),
        commit: request.leader_commit.map(Into::into),
        count: request.entries.len() as u32,
    });
    // 192 bytes is only an estimate for an entry. The buffer grows if necessary.
    let mut out = BytesMut::with_capacity(head.len() + 8 + request.entries.len() * 192);
    out.put_u8(FIRST_VERSION);
    out.put_u32_le(head.len() as u32);
    out.put_slice(&head);
    put_entries(&request.entries, &mut out);
    out.freeze()
}

pub(crate) fn decode_append(mut bytes: Bytes) -> Result<AppendRequest, DecodeError> {
    const ITEM: &str = "an append request";
    if bytes.len() > MESSAGE_BYTES_MAX {
        return Err(DecodeError::TooLarge { item: ITEM, bytes: bytes.len(), max: MESSAGE_BYTES_MAX });
    }
    strip_version(&bytes, ITEM)?;
    bytes.advance(1);
    let len = get_u32(&mut bytes, ITEM)? as usize;
    if len > bytes.len() {
        return Err(DecodeError::damaged(ITEM, "it ends early"));
    }
    let head: AppendHead = decode(&bytes.split_to(len), ITEM, MESSAGE_BYTES_MAX)?;
    // openraft's log begins with the index 0.
    let first = head.prev.map_or(0, |prev| prev.index.saturating_add(1));
    // A fencing token is the token base plus a log index, and is at most `TOKEN_MAX`. So a higher index can't be valid.
    let end = first.checked_add(u64::from(head.count)).filter(|end| *end <= TOKEN_MAX);
    let end = end.ok_or_else(|| DecodeError::damaged(ITEM, "its indexes are too large"))?;
    // `count` comes from the network and may be wrong. An encoded entry has more than 8 bytes, so reserve memory only
    // for as many entries as the message can contain.
    let mut entries = Vec::with_capacity((head.count as usize).min(bytes.len() / 8));
    for index in first..end {
        entries.push(Record::get(&mut bytes)?.to_entry(index)?);
    }
    if !bytes.is_empty() {
        return Err(DecodeError::damaged(ITEM, "its number of entries is wrong"));
    }
    Ok(AppendRequest {
        vote: head.vote.0,
        prev_log_id: head.prev.map(Into::into),
        entries,
        leader_commit: head.commit.map(Into::into),
    })
}

/// Encodes any small message.
pub(crate) fn encode_message(message: &impl Message) -> Bytes {
    encode(&message.to_wire()).into()
}

/// Decodes any small message.
pub(crate) fn decode_message<T: Message>(bytes: &[u8], item: &'static str) -> Result<T, DecodeError> {
    decode(bytes, item, MESSAGE_BYTES_MAX).map(T::from_wire)
}

/// A message with a part of a snapshot. The head comes first, then the chunks, and then the end.
#[derive(Debug)]
pub(crate) enum SnapshotPart {
    Head(SnapshotHead),
    Chunk(Bytes),
    /// The checksum of the whole snapshot.
    End(u32),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) vote: WireVote,
    /// Total size of the chunks.
    pub(crate) bytes: u64,
}

// The byte after the version says which part follows.
const HEAD: u8 = 0;
const CHUNK: u8 = 1;
const END: u8 = 2;

pub(crate) fn encode_part(part: &SnapshotPart) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(FIRST_VERSION);
    match part {
        SnapshotPart::Head(head) => {
            out.put_u8(HEAD);
            out.put_slice(&encode(head));
        }
        SnapshotPart::Chunk(chunk) => {
            out.reserve(1 + chunk.len());
            out.put_u8(CHUNK);
            out.put_slice(chunk);
        }
        SnapshotPart::End(checksum) => {
            out.put_u8(END);
            out.put_u32_le(*checksum);
        }
    }
    out.freeze()
}

pub(crate) fn decode_part(mut bytes: Bytes) -> Result<SnapshotPart, DecodeError> {
    const ITEM: &str = "a part of a snapshot";
    strip_version(&bytes, ITEM)?;
    bytes.advance(1);
    match bytes.try_get_u8() {
        Ok(HEAD) => decode(&bytes, ITEM, MESSAGE_BYTES_MAX).map(SnapshotPart::Head),
        Ok(CHUNK) => Ok(SnapshotPart::Chunk(bytes)),
        Ok(END) if bytes.len() > 4 => Err(DecodeError::damaged(ITEM, "it continues after its checksum")),
        Ok(END) => get_u32(&mut bytes, ITEM).map(SnapshotPart::End),
        Ok(kind) => Err(DecodeError::damaged(ITEM, format!("its kind is {kind}"))),
        Err(_) => Err(DecodeError::damaged(ITEM, "it ends early")),
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::vote::RaftVote;
    use openraft::vote::leader_id_std::LeaderId;

    use super::*;
    use crate::types::{EncodedCommand, Entry, Vote, log_id};

    fn request(entries: u64) -> AppendRequest {
        let entry = |index| Entry {
            log_id: log_id(3, index),
            payload: EntryPayload::Normal(EncodedCommand { bytes: vec![7; 100].into() }),
        };
        AppendRequest {
            vote: Vote::from_leader_id(LeaderId { term: 3, voted_for: 1 }, true),
            prev_log_id: Some(log_id(2, 9)),
            entries: (10..10 + entries).map(entry).collect(),
            leader_commit: Some(log_id(2, 8)),
        }
    }

    #[test]
    fn append_requests_with_0_1_and_100_entries_are_decoded() {
        for entries in [0, 1, 100] {
            let sent = request(entries);
            let got = decode_append(encode_append(&sent)).expect("the request is valid");
            assert_eq!(format!("{got:?}"), format!("{sent:?}"));
        }
    }

    #[test]
    fn a_truncated_append_request_is_rejected() {
        let bytes = encode_append(&request(2));
        for len in 0..bytes.len() {
            assert!(decode_append(bytes.slice(..len)).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn chunk_and_end_are_decoded_and_invalid_parts_rejected() {
        let chunk = encode_part(&SnapshotPart::Chunk(Bytes::from_static(b"abc")));
        assert!(matches!(decode_part(chunk), Ok(SnapshotPart::Chunk(bytes)) if &bytes[..] == b"abc"));
        let end = encode_part(&SnapshotPart::End(7));
        assert!(matches!(decode_part(end), Ok(SnapshotPart::End(7))));
        assert!(decode_part(Bytes::from_static(&[FIRST_VERSION, 9])).is_err());
        assert!(decode_part(Bytes::from_static(&[FIRST_VERSION])).is_err());
    }
}
