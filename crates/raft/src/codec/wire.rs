//! Defines the small messages between nodes, and converts them from and to openraft's types.
//!
//! bincode stores positions and no names. So the fields and variants here must keep their types and their order, or nodes of
//! different releases can't talk to each other.

use openraft::raft::{self, AppendError, TransferLeaderError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::engine::{LogPoint, SavedVote};
use crate::types::{AppendResult, Types, Vote};

/// A value of openraft that nodes send each other.
pub(crate) trait Message {
    type Wire: Serialize + DeserializeOwned;

    fn to_wire(&self) -> Self::Wire;
    fn from_wire(wire: Self::Wire) -> Self;
}

/// The term, the node, and whether a majority has granted the vote. The node is optional in the bytes, but never absent.
type VoteFields = (u64, Option<u64>, bool);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "VoteFields", into = "VoteFields")]
pub(crate) struct WireVote(pub(crate) Vote);

impl From<WireVote> for VoteFields {
    fn from(vote: WireVote) -> Self {
        let SavedVote { term, node, granted } = vote.0.into();
        (term, Some(node), granted)
    }
}

impl TryFrom<VoteFields> for WireVote {
    type Error = &'static str;

    fn try_from((term, node, granted): VoteFields) -> Result<Self, Self::Error> {
        let node = node.ok_or("a vote names no node")?;
        Ok(Self(SavedVote { term, node, granted }.into()))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendRefusal {
    /// The follower lacks this entry, which precedes those of the request.
    Conflict(LogPoint),
    HigherVote(WireVote),
}

impl Message for AppendResult {
    type Wire = Result<Option<LogPoint>, AppendRefusal>;

    fn to_wire(&self) -> Self::Wire {
        match self {
            Ok(last) => Ok(last.map(Into::into)),
            // Without the hint, the leader finds the common part of the logs by a binary search.
            Err(AppendError::Conflict { log_id, hint: _ }) => Err(AppendRefusal::Conflict(log_id.into())),
            Err(AppendError::HigherVote(vote)) => Err(AppendRefusal::HigherVote(WireVote(*vote))),
        }
    }

    fn from_wire(wire: Self::Wire) -> Self {
        match wire {
            Ok(last) => Ok(last.map(Into::into)),
            Err(AppendRefusal::Conflict(at)) => Err(AppendError::Conflict { log_id: at.into(), hint: None }),
            Err(AppendRefusal::HigherVote(vote)) => Err(AppendError::HigherVote(vote.0)),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: WireVote,
    last: Option<LogPoint>,
    /// The leader of the term before has asked the candidate to take over, so its lease doesn't count.
    is_transfer: bool,
}

impl Message for raft::VoteRequest<Types> {
    type Wire = VoteRequest;

    fn to_wire(&self) -> VoteRequest {
        VoteRequest {
            vote: WireVote(self.vote),
            last: self.last_log_id.map(Into::into),
            is_transfer: self.leadership_transfer_from.is_some(),
        }
    }

    /// The message doesn't name the leader that has asked for a transfer. So the candidate's vote stands in for that one's,
    /// until the receiver calls [`name_transferring_leader`].
    fn from_wire(wire: VoteRequest) -> Self {
        Self {
            vote: wire.vote.0,
            last_log_id: wire.last.map(Into::into),
            leadership_transfer_from: wire.is_transfer.then_some(wire.vote.0),
        }
    }
}

/// Completes a decoded request with the receiver's own vote. A term has one leader, so a vote of the term before names it.
pub(crate) fn name_transferring_leader(request: &mut raft::VoteRequest<Types>, own: Vote) {
    let is_term_before = request.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    request.leadership_transfer_from = request.leadership_transfer_from.and(is_term_before.then_some(own));
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    vote: WireVote,
    is_granted: bool,
    last: Option<LogPoint>,
}

impl Message for raft::VoteResponse<Types> {
    type Wire = VoteResponse;

    fn to_wire(&self) -> VoteResponse {
        VoteResponse {
            vote: WireVote(self.vote),
            is_granted: self.vote_granted,
            last: self.last_log_id.map(Into::into),
        }
    }

    fn from_wire(wire: VoteResponse) -> Self {
        Self::new(wire.vote.0, wire.last.map(Into::into), wire.is_granted)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    from: WireVote,
    to: u64,
    last: Option<LogPoint>,
}

impl Message for raft::TransferLeaderRequest<Types> {
    type Wire = TransferRequest;

    fn to_wire(&self) -> TransferRequest {
        TransferRequest {
            from: WireVote(*self.from_leader()),
            to: *self.to_node_id(),
            last: self.last_log_id().map(Into::into),
        }
    }

    fn from_wire(wire: TransferRequest) -> Self {
        Self::new(wire.from.0, wire.to, wire.last.map(Into::into))
    }
}

/// Each variant has what the leader expected, and then what the follower has.
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged(WireVote, WireVote),
    LogNotFlushed(Option<LogPoint>, Option<LogPoint>),
}

impl Message for raft::TransferLeaderResponse<Types> {
    type Wire = Result<(), TransferRefusal>;

    fn to_wire(&self) -> Self::Wire {
        self.clone().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRefusal::VoteChanged(WireVote(expected), WireVote(actual))
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRefusal::LogNotFlushed(expected.map(Into::into), actual.map(Into::into))
            }
        })
    }

    fn from_wire(wire: Self::Wire) -> Self {
        wire.map_err(|refusal| match refusal {
            TransferRefusal::VoteChanged(expected, actual) => {
                TransferLeaderError::VoteChanged { expected: expected.0, actual: actual.0 }
            }
            TransferRefusal::LogNotFlushed(expected, actual) => TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        })
    }
}

impl Message for raft::SnapshotResponse<Types> {
    type Wire = WireVote;

    fn to_wire(&self) -> WireVote {
        WireVote(self.vote)
    }

    fn from_wire(wire: WireVote) -> Self {
        Self::new(wire.0)
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::codec::peer::{decode_message, encode_message};
    use crate::types::log_id;

    const LEADER: &str = "030000000000000001010000000000000001";
    const CANDIDATE: &str = "040000000000000001020000000000000000";
    const ENTRY: &str = "02000000000000000700000000000000";

    /// `parts` are the bytes that the release 4b18279 sends after the version, in hex.
    #[track_caller]
    fn assert_released<T: Message + Debug>(message: T, parts: &[&str]) {
        let bytes = encode_message(&message);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, format!("01{}", parts.concat()));
        let decoded: T = decode_message(&bytes, "a message").expect("the message is valid");
        assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
    }

    fn transfer_vote() -> raft::VoteRequest<Types> {
        let vote = Vote::new(4, 2);
        raft::VoteRequest { vote, last_log_id: Some(log_id(2, 7)), leadership_transfer_from: Some(vote) }
    }

    #[test]
    fn responses_to_entries_have_the_released_bytes() {
        let leader = Vote::new_committed(3, 1);
        let conflict = AppendError::Conflict { log_id: log_id(2, 7), hint: None };
        assert_released::<AppendResult>(Ok(Some(log_id(2, 7))), &["00000000", "01", ENTRY]);
        assert_released::<AppendResult>(Err(conflict), &["01000000", "00000000", ENTRY]);
        assert_released::<AppendResult>(
            Err(AppendError::HigherVote(leader)),
            &["01000000", "01000000", LEADER],
        );
        assert_released(raft::SnapshotResponse::<Types>::new(leader), &[LEADER]);
    }

    #[test]
    fn votes_have_the_released_bytes() {
        let (vote, last) = (Vote::new(4, 2), Some(log_id(2, 7)));
        assert_released(transfer_vote(), &[CANDIDATE, "01", ENTRY, "01"]);
        assert_released(raft::VoteRequest::<Types>::new(vote, last), &[CANDIDATE, "01", ENTRY, "00"]);
        assert_released(raft::VoteResponse::<Types>::new(vote, last, true), &[CANDIDATE, "01", "01", ENTRY]);
    }

    #[test]
    fn transfers_have_the_released_bytes() {
        type Response = raft::TransferLeaderResponse<Types>;
        let (leader, last) = (Vote::new_committed(3, 1), Some(log_id(2, 7)));
        let request = raft::TransferLeaderRequest::<Types>::new(leader, 2, last);
        assert_released(request, &[LEADER, "0200000000000000", "01", ENTRY]);
        assert_released::<Response>(Ok(()), &["00000000"]);
        let changed = TransferLeaderError::VoteChanged { expected: leader, actual: Vote::new(4, 2) };
        assert_released::<Response>(Err(changed), &["01000000", "00000000", LEADER, CANDIDATE]);
        let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
        assert_released::<Response>(Err(behind), &["01000000", "01000000", "01", ENTRY, "00"]);
    }

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_term_before() {
        let named = |mut request, term| {
            name_transferring_leader(&mut request, Vote::new_committed(term, 1));
            request.leadership_transfer_from
        };
        assert_eq!(named(transfer_vote(), 3), Some(Vote::new_committed(3, 1)));
        assert_eq!(named(transfer_vote(), 2), None);
        assert_eq!(named(raft::VoteRequest::new(Vote::new(4, 2), None), 3), None);
    }
}
