//! Defines what the client's background task keeps for each session. A [`SessionRecord`] has the session's lease, its
//! acquisitions and its pending requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use palisade_host::Moment;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::granted_parts::GrantedParts;
use super::request_queue::Op;
use super::{ClientHandle, GrantSender, SessionHandle, SessionShared, SessionState};
use crate::driver::deadline::LocalLease;
use crate::driver::spec::AcquireSpec;
use crate::error::{AcquireError, CallError, LostReason, OpenError};

/// A session that is being opened.
pub(super) struct Opening {
    pub(super) key: String,
    /// When the first copy of the request was sent. The cluster may have opened the session for that copy, so the lease
    /// counts from this time.
    pub(super) first_sent: Option<Moment>,
    pub(super) client: Arc<ClientHandle>,
    pub(super) reply: oneshot::Sender<Result<Arc<SessionHandle>, OpenError>>,
    /// When the caller stops waiting.
    pub(super) deadline: Instant,
}

/// A caller that waits for a lock.
pub(super) struct Caller {
    pub(super) session: Arc<SessionHandle>,
    pub(super) reply: GrantSender,
}

/// The state of an acquisition. A cancelled acquisition has none: only its number is in [`SessionRecord::cancelling`].
pub(super) enum Stage {
    /// The cluster hasn't responded yet. The caller stops waiting at the deadline.
    Requested { caller: Caller, deadline: Instant },
    /// The request waits in the queue of a lock. The caller limits the wait itself.
    Waiting { caller: Caller },
    /// Granted, and passed to the caller. Some parts may already have ended.
    Holding(GrantedParts),
}

pub(super) struct Acquisition {
    pub(super) spec: AcquireSpec,
    /// How often the request was sent.
    pub(super) copies: u32,
    pub(super) stage: Stage,
}

/// A request to close the session, which is repeated until the cluster responds.
pub(super) struct Closing {
    /// `None` if no caller waits.
    pub(super) reply: Option<oneshot::Sender<Result<(), CallError>>>,
    /// When the caller stops waiting.
    pub(super) deadline: Instant,
}

/// A caller of `Session::renew_now`, which waits until a keepalive has renewed the session.
pub(super) struct RenewWaiter {
    /// The number of the first keepalive that is sent after the call. The response to an earlier keepalive doesn't count.
    pub(super) number: u64,
    /// When the caller stops waiting.
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<(), CallError>>,
}

pub(super) struct SessionRecord {
    pub(super) shared: Arc<SessionShared>,
    pub(super) lease: LocalLease,
    pub(super) key: String,
    /// Whether the session is bound: the client has presented `key` on the current stream, since the last leader change. Only
    /// then does the node accept requests for the session.
    pub(super) bound: bool,
    /// Requests that wait until the session is bound.
    pub(super) held_back: Vec<Op>,
    /// By request number. Without the boxes, each change of the map would move kilobytes.
    pub(super) acquisitions: BTreeMap<u64, Box<Acquisition>>,
    /// The numbers of acquisitions whose cancel has no response yet.
    pub(super) cancelling: BTreeSet<u64>,
    next_number: u64,
    /// The numbers of acquire requests whose result the client doesn't know yet. The cluster must remember these results,
    /// because the client may repeat the requests.
    incomplete: BTreeSet<u64>,
    /// When the next keepalive is due.
    pub(super) next_renew: Moment,
    /// When the state changed to `Reconnected`. It changes to `Active` a little later, so that a program that watches the state
    /// can see both.
    pub(super) reconnected: Option<Instant>,
    pub(super) renew_waiters: Vec<RenewWaiter>,
    pub(super) closing: Option<Closing>,
}

impl SessionRecord {
    pub(super) fn new(shared: Arc<SessionShared>, lease: LocalLease, key: String, now: Moment) -> Self {
        Self {
            shared,
            lease,
            key,
            // The request that opens a session also binds it to the stream.
            bound: true,
            held_back: Vec::new(),
            acquisitions: BTreeMap::new(),
            cancelling: BTreeSet::new(),
            next_number: 1,
            incomplete: BTreeSet::new(),
            next_renew: now,
            reconnected: None,
            renew_waiters: Vec::new(),
            closing: None,
        }
    }

    /// Adds an acquisition and returns its request number.
    pub(super) fn add_acquisition(&mut self, spec: AcquireSpec, caller: Caller, deadline: Instant) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.incomplete.insert(number);
        let stage = Stage::Requested { caller, deadline };
        self.acquisitions.insert(number, Box::new(Acquisition { spec, copies: 0, stage }));
        number
    }

    /// Records that the client knows the result of a request, so that `first_incomplete` can move past it.
    pub(super) fn complete(&mut self, number: u64) {
        self.incomplete.remove(&number);
    }

    /// Returns the field `first_incomplete` for the acquire request with this `number`. It is the lowest request number whose
    /// result the client still needs, and at most `number`. The cluster may forget the results of lower numbers. Requests that
    /// wait in a queue or hold a lock don't count, because the cluster remembers them until they end.
    pub(super) fn first_incomplete(&self, number: u64) -> u64 {
        self.incomplete.first().copied().unwrap_or(self.next_number).min(number)
    }

    /// Returns whether a guard of this process holds a lock of this session.
    pub(super) fn is_holding(&self) -> bool {
        self.acquisitions.values().any(|acquisition| match &acquisition.stage {
            Stage::Holding(parts) => parts.is_held(),
            Stage::Requested { .. } | Stage::Waiting { .. } => false,
        })
    }

    /// Returns whether a caller waits in the queue of a lock.
    pub(super) fn is_waiting(&self) -> bool {
        self.acquisitions.values().any(|acquisition| matches!(acquisition.stage, Stage::Waiting { .. }))
    }

    /// Extends the lease, because a request that was sent at `sent` has renewed it. `now` and `instant` are both the current
    /// time, on the clock for leases and on tokio's clock.
    pub(super) fn extend_lease(&mut self, sent: Moment, now: Moment, instant: Instant) {
        // The lease may have ended since the background task last checked it. Set `Suspended` first, so that the session
        // becomes `Reconnected` below, and the program can notice the gap.
        if self.shared.deadline() <= now {
            self.shared.report(SessionState::Suspended);
        }
        self.shared.extend(self.lease.deadline(sent));
        if self.shared.reported() == SessionState::Suspended && self.shared.deadline() > now {
            self.shared.report(SessionState::Reconnected);
            self.reconnected = Some(instant);
            tracing::info!(session = %self.shared.id(), "session was reconnected");
        }
    }

    /// Ends the session, and everything that waits or holds in it.
    pub(super) fn lose(mut self, reason: LostReason) {
        self.shared.report(SessionState::Lost(reason));
        for acquisition in std::mem::take(&mut self.acquisitions).into_values() {
            match acquisition.stage {
                Stage::Requested { caller, .. } | Stage::Waiting { caller } => {
                    let _ = caller.reply.send(Err(AcquireError::SessionLost(reason)));
                }
                Stage::Holding(parts) => parts.lose(reason),
            }
        }
        for waiter in self.renew_waiters.drain(..) {
            let _ = waiter.reply.send(Err(CallError::SessionLost(reason)));
        }
        if let Some(reply) = self.closing.and_then(|closing| closing.reply) {
            // The session has ended, which is what this caller wanted.
            let _ = reply.send(Ok(()));
        }
    }
}
