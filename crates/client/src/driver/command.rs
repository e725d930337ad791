//! Defines the commands that clients, sessions and guards send to the client's background task (`Driver`).

use std::sync::Arc;

use palisade_core::ids::AcquisitionId;
use palisade_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::releases::ReleaseReply;
use super::{ClientHandle, HeldPart, SessionHandle, SessionShared, TimedResponse};
use crate::driver::spec::AcquireSpec;
use crate::error::{AcquireError, CallError, OpenError};

/// Receives the parts of a grant, in the order of the request. There is at least one.
pub(crate) type GrantSender = oneshot::Sender<Result<Vec<Arc<HeldPart>>, AcquireError>>;

/// Commands from sessions and guards to the task.
pub(crate) enum Command {
    Open {
        client: Arc<ClientHandle>,
        key: String,
        reply: oneshot::Sender<Result<Arc<SessionHandle>, OpenError>>,
    },
    Acquire {
        session: Arc<SessionHandle>,
        spec: AcquireSpec,
        reply: GrantSender,
    },
    /// Releases one part of an acquisition, or all held parts if `part_index` is `None`.
    Release {
        acquisition: AcquisitionId,
        session: Arc<SessionShared>,
        part_index: Option<usize>,
        reply: ReleaseReply,
    },
    Close {
        session: Arc<SessionShared>,
        reply: oneshot::Sender<Result<(), CallError>>,
    },
    Renew {
        session: Arc<SessionShared>,
        reply: oneshot::Sender<Result<(), CallError>>,
    },
    /// Sends a request that can be repeated unchanged. `session` is `None` if it needs no session.
    Call {
        session: Option<Arc<SessionShared>>,
        message: v1::request::Op,
        /// A check's share of `ClientHandle::check_room`. `None` for all other requests.
        room: Option<OwnedSemaphorePermit>,
        reply: oneshot::Sender<Result<TimedResponse, CallError>>,
    },
    Shutdown {
        reply: oneshot::Sender<()>,
    },
}

pub(crate) struct TimedCommand {
    pub(super) command: Command,
    /// When the caller gives up. It counts from the call, so it includes the time that the command spends queued.
    pub(super) deadline: Instant,
}
