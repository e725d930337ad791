//! Results of commands.
//!
//! [`Applied`] is the result of one log entry. Its [`Reply`] goes to the client. Applying an entry can't
//! fail, so a refused request is a normal reply with a [`Refusal`].
//!
//! Refusals and end reasons are part of the replicated state, because the table remembers them for repeated requests.
//! The encoding identifies enum variants by their position, so new variants go to the end.

mod end_reason;
mod refusal;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::end_reason::EndReason;
pub use self::refusal::{BadArgument, Deadlock, DeadlockStep, LimitName, Refusal};

use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Millis, SessionId, Slot, WallTime};
use crate::mode::Mode;
use crate::payload::Payload;
use crate::token::Token;

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command was applied, and there is nothing else to report. An outdated command, such as one that ends a
    /// lock-delay that is already over, has no effect but gets the same reply.
    Done,
    /// The session is open. If the request was repeated, this is the session that it opened the first time.
    SessionOpened {
        session: SessionId,
        ttl: Millis,
    },
    SessionClosed,
    Granted(Grant),
    Queued {
        acquisition: AcquisitionId,
        /// 1 for the next waiter.
        queue_position: u32,
    },
    /// The locks are released. The value is `Released`, `Cancelled` if an earlier cancellation released them, or
    /// `Forgotten` if the table no longer remembers the acquisition. The release of a lost hold gets `Refused`.
    Released(EndReason),
    /// The acquisition has ended. The value is its state before this request.
    Cancelled(StateBeforeCancel),
    /// The request had no effect.
    Refused(Refusal),
    /// The current revision of the metadata or checkpoint. It is higher than the requested one if the request was
    /// outdated and had no effect.
    Written {
        revision: u64,
    },
    /// The progress report was accepted, or a later one had arrived before it.
    Reported,
    /// An admin took the slot away from these holders.
    Broken {
        holders: Vec<HolderView>,
        lock_delay: Millis,
    },
    /// An admin ended the session.
    SessionEnded {
        /// The number of acquisitions that held locks.
        held: u32,
        /// The number of acquisitions that waited.
        waited: u32,
    },
    /// Keepalives were recorded for all requested sessions that are live.
    KeepalivesRecorded {
        /// The requested sessions that have ended, and how. `None` if that isn't known.
        ended: Vec<(SessionId, Option<EndReason>)>,
    },
    /// The principal has a new credential.
    Issued {
        generation: u64,
    },
    /// An admin command ended this number of sessions of a principal.
    SessionsEnded {
        sessions: u64,
    },
    /// The result for each item of a restore.
    Restored(Vec<RestoreResult>),
}

/// The outcome of restoring one item of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreResult {
    Restored,
    /// The table already has this version of the item.
    Unchanged,
    /// The table has a newer version of the item, or has removed it since the backup. The restore leaves it as it is.
    NewerKept,
    Refused(Refusal),
}

/// The locks that an acquisition holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub acquisition: AcquisitionId,
    /// The index of the entry that granted the locks, plus the token base.
    pub grant_index: u64,
    pub parts: Vec<GrantedPart>,
    /// The hold ends this long after its first progress report, or after the grant if nothing is reported.
    /// `None` means no limit.
    pub hold_max: Option<Millis>,
    /// The hold ends if no progress is reported for this long. `None` means no limit.
    pub progress_timeout: Option<Millis>,
}

/// A slot that an acquisition holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedPart {
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub token: Token,
    /// The lock-delay that starts if this hold is lost.
    pub delay: Millis,
    /// The previous holder of the slot and its checkpoint. `None` if the table remembers no previous holder.
    pub inherited: Option<Arc<PreviousHolder>>,
}

/// The previous holder of a slot, and the checkpoint saved for the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousHolder {
    pub token: Token,
    pub client: ClientName,
    pub ended: EndReason,
    /// Empty if there is none.
    pub checkpoint: Payload,
    /// The token of the holder that saved the checkpoint. This can be an earlier holder than the previous one.
    pub checkpoint_token: Option<Token>,
}

/// The state of an acquisition before it was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateBeforeCancel {
    /// The acquire request hasn't arrived yet. If it arrives later, it is refused.
    NotArrived,
    Waiting,
    /// It held locks, which are now released without a lock-delay.
    Holding,
    /// It had ended before.
    Ended(EndReason),
}

/// A lock holder, as shown to other clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderView {
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    pub mode: Mode,
    pub token: Token,
    /// The index of the entry that granted the lock, plus the token base.
    pub grant_index: u64,
    /// The wall clock time of that entry.
    pub granted_at: WallTime,
}

/// The result of applying one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The response to the client.
    pub reply: Reply,
    /// All changes, in order. The server uses them for waiters, watches, timers and metrics.
    pub events: Vec<crate::event::Event>,
    /// The waits and holds that the entry has ended.
    pub spans: Vec<crate::span::Span>,
    /// The session whose lease this command renews. `None` if the command belongs to no live session
    /// (docs/internals/spec.md, section 3).
    pub renewed: Option<SessionId>,
}

/// The log index and the origin of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryMeta {
    pub index: LogIndex,
    /// The wall clock time when the entry was proposed.
    pub wall: WallTime,
    /// The node that proposed the entry.
    pub node: crate::ids::NodeId,
}
