//! Gives the fuzz targets in `tests/fuzz` access to the private decoders. It isn't part of the API.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{AppendError, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse};
use palisade_core::table::LockTable;

use super::DecodeError;
use super::log::{Record, decode_row, encode_row};
use super::peer::{self, SnapshotHead, SnapshotPart, encode_message};
use super::snapshot::{decode_snapshot, write_snapshot};
use super::wire::{Message, WireVote};
use crate::replica::PeerNode;
use crate::types::{
    AppendRequest, AppendResult, EncodedCommand, Entry, Membership, SnapshotMeta, StoredMembership, Types,
    Vote, log_id,
};

/// The messages between nodes, and the rows of the sled engine, which also contain entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Append,
    AppendResult,
    SnapshotPart,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
    TransferLeader,
    Row,
}

/// A decoded value whose type is private.
#[derive(Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The value as `Debug` shows it.
    pub shown: String,
    /// The value, encoded again.
    pub encoded: Bytes,
}

impl Decoded {
    fn new(value: &impl Debug, encoded: impl Into<Bytes>) -> Self {
        Self { shown: format!("{value:?}"), encoded: encoded.into() }
    }
}

/// Decodes a message, and encodes it again.
pub fn message(kind: Kind, bytes: &[u8]) -> Result<Decoded, DecodeError> {
    match kind {
        Kind::Append => peer::decode_append(Bytes::copy_from_slice(bytes))
            .map(|append| Decoded::new(&append, peer::encode_append(&append))),
        Kind::AppendResult => small_message::<AppendResult>(bytes),
        Kind::SnapshotPart => peer::decode_part(Bytes::copy_from_slice(bytes))
            .map(|part| Decoded::new(&part, peer::encode_part(&part))),
        Kind::SnapshotResponse => small_message::<SnapshotResponse<Types>>(bytes),
        Kind::VoteRequest => small_message::<VoteRequest<Types>>(bytes),
        Kind::VoteResponse => small_message::<VoteResponse<Types>>(bytes),
        Kind::TransferLeader => small_message::<TransferLeaderRequest<Types>>(bytes),
        Kind::Row => decode_row(bytes).map(|row| Decoded::new(&row, encode_row(row.0, &row.1).0)),
    }
}

fn small_message<T: Debug + Message>(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    peer::decode_message::<T>(bytes, "a message").map(|value| Decoded::new(&value, encode_message(&value)))
}

/// Decodes a snapshot, and encodes it again. `Decoded::shown` has only its metadata.
pub fn snapshot(bytes: &[u8]) -> Result<(Decoded, LockTable), DecodeError> {
    let (meta, table) = decode_snapshot(bytes)?;
    Ok((Decoded::new(&meta, encode_snapshot(&meta, &table)), table))
}

/// Returns a snapshot of `table` in a cluster whose voters are changing.
pub fn sample_snapshot(table: &LockTable) -> Vec<u8> {
    let last_membership = StoredMembership::new(Some(log_id(1, 0)), membership());
    let last_log_id = Some(log_id(2, table.header().applied.0));
    encode_snapshot(&SnapshotMeta { last_log_id, last_membership }, table)
}

/// Returns valid messages of all kinds. Those with entries contain `command`.
pub fn sample_messages(command: Bytes) -> Vec<(Kind, Bytes)> {
    let (vote, last) = (Vote::new_committed(3, 1), Some(log_id(2, 7)));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(EncodedCommand { bytes: command }),
        EntryPayload::Membership(membership()),
    ];
    let entries = payloads.into_iter().zip(8..).map(|(payload, at)| Entry { log_id: log_id(3, at), payload });
    let entries: Vec<_> = entries.collect();
    let records: Vec<_> = entries.iter().map(Record::from_entry).collect();
    let append = |entries, prev_log_id| {
        peer::encode_append(&AppendRequest { vote, prev_log_id, entries, leader_commit: last })
    };
    vec![
        (Kind::Append, append(entries, last)),
        (Kind::Append, append(Vec::new(), None)),
        (Kind::AppendResult, encode_message(&AppendResult::Ok(last))),
        (Kind::AppendResult, encode_message(&AppendResult::Err(AppendError::HigherVote(vote)))),
        (
            Kind::SnapshotPart,
            peer::encode_part(&SnapshotPart::Head(SnapshotHead { vote: WireVote(vote), bytes: 5 })),
        ),
        (Kind::SnapshotPart, peer::encode_part(&SnapshotPart::Chunk(Bytes::from_static(b"chunk")))),
        (Kind::SnapshotPart, peer::encode_part(&SnapshotPart::End(9))),
        (Kind::SnapshotResponse, encode_message(&SnapshotResponse::<Types>::new(vote))),
        (Kind::VoteRequest, encode_message(&VoteRequest::<Types>::new(vote, last))),
        (Kind::VoteResponse, encode_message(&VoteResponse::<Types>::new(vote, last, true))),
        (Kind::TransferLeader, encode_message(&TransferLeaderRequest::<Types>::new(vote, 2, last))),
        (Kind::Row, encode_row(8, &records).0.into()),
    ]
}

fn membership() -> Membership {
    let node = |id: u64| (id, PeerNode { name: format!("n{id}"), ..PeerNode::default() });
    let nodes: BTreeMap<_, _> = (1..=3).map(node).collect();
    Membership::new(vec![[1, 2].into(), [2, 3].into()], nodes).expect("all voters are nodes")
}

fn encode_snapshot(meta: &SnapshotMeta, table: &LockTable) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_snapshot(meta, table, &mut bytes).expect("writing to memory can't fail");
    bytes
}
