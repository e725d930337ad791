//! Decodes the messages between nodes. The first byte selects the kind of message.

use palisade_raft::codec::log::encode_command;
use palisade_raft::codec::round_trip::{Kind, message, sample_messages};

use super::scenario::LOG;
use super::{Accepted, put_checksum, with_first};

const KINDS: [Kind; 8] = [
    Kind::Append,
    Kind::AppendResult,
    Kind::SnapshotPart,
    Kind::SnapshotResponse,
    Kind::VoteRequest,
    Kind::VoteResponse,
    Kind::TransferLeader,
    Kind::Row,
];

pub(super) fn run(input: &[u8]) -> Accepted {
    let (kind, bytes) = input.split_first()?;
    let kind = *KINDS.get(usize::from(*kind))?;
    let decode = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        if let (Kind::Row, end @ 5..) = (kind, bytes.len()) {
            put_checksum(&mut bytes, 1, 5..end);
        }
        message(kind, &bytes)
    };
    let decoded = decode(bytes).ok()?;
    // The encoder would split a larger row.
    if kind != Kind::Row || bytes.len() <= 64 << 10 {
        assert_eq!(message(kind, &decoded.encoded).as_ref(), Ok(&decoded));
    }
    assert!(decoded.encoded.len() <= bytes.len(), "the decoder has invented data: {decoded:?}");
    // Only a chunk of a snapshot has no length.
    if !decoded.shown.starts_with("Chunk") {
        assert!(decode(&bytes[..bytes.len() - 1]).is_err(), "accepted without its last byte: {decoded:?}");
        assert!(decode(&[bytes, &[0]].concat()).is_err(), "accepted with another byte: {decoded:?}");
    }
    Some(())
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let position = |kind| KINDS.iter().position(|known| *known == kind).unwrap() as u8;
    let samples = sample_messages(encode_command(&LOG[1]));
    samples.into_iter().map(|(kind, bytes)| with_first(position(kind), bytes)).collect()
}
