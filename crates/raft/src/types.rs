//! Configures the Raft library openraft for Palisade.
//!
//! Most of openraft's types are generic. `Types` chooses their parameters, and the aliases below it are short names for
//! the results. `SinkResponder` returns the result of a command to the code that proposed it.

use std::fmt;

use bytes::Bytes;
use openraft::batch::InlineBatch;
use openraft::impls::BoxedErrorSource;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{EntryPayload, OptionalSend, RaftTypeConfig};

use crate::raft_replica::admission::Admitted;
use crate::replica::{Committed, Outcome, PeerNode};
use crate::runtime::Runtime;
use crate::snapshot_data::SnapshotData;

/// Palisade's choice of openraft's types. As in standard Raft, a term has at most one leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = EncodedCommand;
    type R = ApplyResult;
    type NodeId = u64;
    type Node = PeerNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, PeerNode>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = SinkResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Payload = EntryPayload<EncodedCommand, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedLeaderId<u64>, Payload>;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId<u64>>;
pub(crate) type Vote = openraft::Vote<LeaderId<u64, u64>>;
pub(crate) type Membership = openraft::Membership<u64, PeerNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId<u64>, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId<u64>, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeaderId<u64>, Membership, SnapshotData>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub(crate) type AppendResult = openraft::raft::AppendResult<Types>;
pub(crate) type RpcError = openraft::errors::RPCError<Types>;
pub(crate) type ClientWriteError = openraft::errors::ClientWriteError<Types>;

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: CommittedLeaderId::new(term), index }
}

/// An encoded command. It is encoded once, and the same bytes go to the disk and to all followers.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedCommand {
    pub(crate) bytes: Bytes,
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.bytes.len())
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying one log entry. The state machine returns it to the proposer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ApplyResult {
    /// `None` for entries that contain no command.
    pub(crate) committed: Option<Committed>,
}

/// Passes openraft's response for a command to the command's `Sink`, which is the proposer's callback. If openraft
/// drops the responder without a response, the sink gets [`Outcome::Unknown`].
pub(crate) struct SinkResponder<T> {
    /// The sink, and the memory that is reserved for the command while it is pending.
    admitted: Admitted,
    /// Converts the response, and calls the sink. openraft requires that the responder exists for any `T`, but the
    /// conversion only exists for `ClientWriteResult`. So `new`, where `T` is known, stores the conversion here.
    deliver: fn(Admitted, T),
}

impl SinkResponder<ClientWriteResult<Types>> {
    pub(crate) fn new(admitted: Admitted) -> Self {
        Self { admitted, deliver }
    }
}

impl<T: OptionalSend + 'static> Responder<Types, T> for SinkResponder<T> {
    fn on_complete(self, result: T) {
        (self.deliver)(self.admitted, result);
    }
}

/// Converts openraft's result to an outcome. Only `ForwardToLeader` proves that the command isn't in the log.
fn deliver(admitted: Admitted, result: ClientWriteResult<Types>) {
    let outcome = match result {
        Ok(response) => match response.data.committed {
            Some(committed) => Outcome::Committed(committed),
            // Never happens here, because only entries without a command have no result.
            None => Outcome::Unknown,
        },
        Err(ClientWriteError::ForwardToLeader(forward)) => {
            Outcome::NotAppended { leader: forward.leader_id.map(palisade_core::ids::NodeId) }
        }
        Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ) => Outcome::Unknown,
    };
    admitted.complete(outcome);
}
