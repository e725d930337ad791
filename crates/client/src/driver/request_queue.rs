//! Keeps the requests of the client's background task: those that wait to be sent, those without a response (*in flight*), and
//! those that are repeated after a pause.
//!
//! A request can be sent several times. Each such *copy* has its own number, the *tag*, so a response says which copy it
//! belongs to. This matters if the response renews a lease: the new lease counts from the moment when the answered copy was
//! sent.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use palisade_host::Moment;
use palisade_proto::{SecondCopy, v1};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::{SessionShared, TimedResponse};
use crate::error::CallError;

/// With this many unsent requests, the client's background task stops taking new calls from the application.
const UNSENT_MAX: usize = 1_024;
/// A frame takes no further request once it has this many bytes. So it stays within a node's default limits of bytes and items.
const FRAME_BYTES: usize = 32 << 10;
/// Shortest pause before a request is repeated.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The pause doubles up to this limit. Each pause is then extended by up to half at random.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The reason for giving up a request that `CallOp::overwrites`.
pub(super) const MAYBE_CHANGED: &str =
    "the change may have taken effect; read the current value before you retry it";

/// The reason for giving up a sent request when the client ends.
pub(super) const CLOSED_EARLY: &str = "the client was closed before the response";

/// A request. Most variants have only the numbers that identify it. Everything else is in the records of the client's task
/// (`record.rs`), and each copy is built from them when it is sent.
///
/// `session` is a session ID. Except in `Open`, `number` is the request number of an acquisition of that session.
pub(super) enum Op {
    Open {
        /// The session has no ID yet, so the client identifies it by this local number.
        number: u64,
    },
    /// Proves on the current stream that the client owns the session.
    Bind {
        session: u64,
    },
    Close {
        session: u64,
    },
    /// Closes a session that was opened after its caller had stopped waiting. The session has no record.
    CloseUnwanted {
        session: u64,
    },
    Acquire {
        session: u64,
        number: u64,
    },
    /// Releases one part, or the whole acquisition if `part_index` is `None`.
    Release {
        session: u64,
        number: u64,
        part_index: Option<usize>,
    },
    Cancel {
        session: u64,
        number: u64,
    },
    Call(Box<CallOp>),
}

/// A request that is repeated unchanged: a read, an admin's request, or a request about a held lock.
pub(super) struct CallOp {
    /// `None` if the request needs no session.
    pub(super) session: Option<Arc<SessionShared>>,
    pub(super) message: v1::request::Op,
    /// When the first copy was sent.
    pub(super) first_sent: Option<Moment>,
    /// `None` after the caller got a result.
    pub(super) reply: Option<oneshot::Sender<Result<TimedResponse, CallError>>>,
    /// When the caller stops waiting.
    pub(super) deadline: Instant,
    /// A check keeps its share of `ClientHandle::check_room` for as long as the task has it, even if its caller is gone.
    pub(super) _room: Option<OwnedSemaphorePermit>,
}

impl Op {
    pub(super) fn is_check(&self) -> bool {
        matches!(self, Self::Call(call) if matches!(call.message, v1::request::Op::Check(_)))
    }

    /// Reports an unknown outcome if the request was sent. `ClientClosed` would tell the caller that it had no effect.
    pub(super) fn give_up_if_sent(&mut self) {
        if let Self::Call(call) = self
            && call.first_sent.is_some()
        {
            call.give_up(CLOSED_EARLY);
        }
    }

    /// Returns whether the request is still needed. A caller whose deadline has passed gets `Unavailable`.
    pub(super) fn is_wanted(&mut self, now: Instant, last_error: &str) -> bool {
        match self {
            Self::Call(call) => call.is_wanted(now, last_error),
            Self::Open { .. }
            | Self::Bind { .. }
            | Self::Close { .. }
            | Self::CloseUnwanted { .. }
            | Self::Acquire { .. }
            | Self::Release { .. }
            | Self::Cancel { .. } => true,
        }
    }
}

impl CallOp {
    /// Returns whether a second copy could undo what another admin has done since the first one.
    pub(super) fn overwrites(&self) -> bool {
        SecondCopy::of(&self.message) == SecondCopy::Overwrites
    }

    /// Tells the caller that the outcome is unknown.
    pub(super) fn give_up(&mut self, why: &str) {
        if let Some(reply) = self.reply.take() {
            let _ = reply.send(Err(CallError::Unavailable { last: why.to_owned() }));
        }
    }

    fn is_wanted(&mut self, now: Instant, last_error: &str) -> bool {
        if now >= self.deadline {
            self.give_up(last_error);
        }
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }
}

/// One copy of a request that has no response yet.
pub(super) struct InFlight {
    pub(super) op: Op,
    pub(super) sent: Moment,
}

pub(super) struct RequestQueue {
    unsent: VecDeque<Op>,
    /// Checks have their own queue, so that a flood of them doesn't delay the requests for this client's locks.
    unsent_checks: VecDeque<Op>,
    /// The two queues take turns, so neither can starve the other.
    is_turn_of_checks: bool,
    checks_in_flight: usize,
    /// By tag.
    in_flight: BTreeMap<u64, InFlight>,
    /// Requests that are repeated after a pause.
    paused: Vec<Op>,
    /// When the pause ends. `None` if no request is paused.
    paused_until: Option<Instant>,
    next_pause: Duration,
    /// The state of a random number generator. It varies the pauses, so that clients whose requests failed together don't
    /// repeat them together.
    random: u64,
    next_tag: u64,
    /// The node's limit on requests in flight.
    window: usize,
    /// A frame takes no further request once it has this many bytes.
    pub(super) frame_bytes: usize,
}

impl RequestQueue {
    /// `seed` can be any number.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            unsent: VecDeque::new(),
            unsent_checks: VecDeque::new(),
            is_turn_of_checks: false,
            checks_in_flight: 0,
            in_flight: BTreeMap::new(),
            paused: Vec::new(),
            paused_until: None,
            next_pause: PAUSE_MIN,
            random: seed,
            next_tag: 1,
            window: 1,
            frame_bytes: FRAME_BYTES,
        }
    }

    pub(super) fn accepts_more(&self) -> bool {
        self.unsent.len() < UNSENT_MAX
    }

    pub(super) fn has_unanswered(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(super) fn can_send(&self) -> bool {
        self.in_flight.len() < self.window && (!self.unsent.is_empty() || self.has_sendable_check())
    }

    /// Checks leave a quarter of the window to other requests.
    fn has_sendable_check(&self) -> bool {
        !self.unsent_checks.is_empty() && self.checks_in_flight < self.window - self.window / 4
    }

    fn queue_for(&mut self, op: &Op) -> &mut VecDeque<Op> {
        if op.is_check() { &mut self.unsent_checks } else { &mut self.unsent }
    }

    pub(super) fn set_window(&mut self, window: u32) {
        self.window = usize::try_from(window).unwrap_or(usize::MAX).max(1);
    }

    /// Call this if a node has refused a frame as too large. Otherwise it would refuse the same releases forever.
    pub(super) fn halve_frames(&mut self) {
        self.frame_bytes = self.frame_bytes.div_ceil(2);
    }

    pub(super) fn push(&mut self, op: Op) {
        self.queue_for(&op).push_back(op);
    }

    /// Queues an `Op::Bind` before all other requests, because the requests of its session need it.
    pub(super) fn push_first(&mut self, op: Op) {
        self.unsent.push_front(op);
    }

    /// Removes and returns the next request. `None` if there is none, or if the node accepts no more now.
    pub(super) fn next(&mut self) -> Option<Op> {
        if !self.can_send() {
            return None;
        }
        let takes_check = self.has_sendable_check() && (self.is_turn_of_checks || self.unsent.is_empty());
        self.is_turn_of_checks = !takes_check && self.has_sendable_check();
        if takes_check { self.unsent_checks.pop_front() } else { self.unsent.pop_front() }
    }

    /// Records that a copy of the request is sent now, and returns the tag of this copy.
    pub(super) fn add_in_flight(&mut self, mut op: Op, sent: Moment) -> u64 {
        if let Op::Call(call) = &mut op {
            call.first_sent.get_or_insert(sent);
        }
        let tag = self.next_tag;
        self.next_tag += 1;
        self.checks_in_flight += usize::from(op.is_check());
        self.in_flight.insert(tag, InFlight { op, sent });
        tag
    }

    /// Removes and returns the copy with this tag. `None` if it is no longer in flight, because the request was queued again
    /// after a leader change.
    pub(super) fn take_in_flight(&mut self, tag: u64) -> Option<InFlight> {
        let copy = self.in_flight.remove(&tag)?;
        self.checks_in_flight -= usize::from(copy.op.is_check());
        Some(copy)
    }

    /// Repeats a request after a pause. There is only one pause at a time: if it is already running, the request is repeated at
    /// its end. Otherwise this call starts a pause. `after` is the length that the node asked for, if any. It is raised to
    /// `next_pause` and cut to `PAUSE_MAX`.
    pub(super) fn repeat_later(&mut self, op: Op, after: Option<Duration>, now: Instant) {
        self.paused.push(op);
        if self.paused_until.is_none() {
            let pause = after.unwrap_or_default().clamp(self.next_pause, PAUSE_MAX);
            self.paused_until = Some(now + self.randomize(pause));
            self.next_pause = (self.next_pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns a random time between `pause` and 1.5 times `pause`.
    fn randomize(&mut self, pause: Duration) -> Duration {
        // Knuth's MMIX generator. Only the high bits are random enough. The shift leaves 31 of them, so the fraction
        // below is at most 0.5.
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        pause.mul_f64(1.0 + f64::from((self.random >> 33) as u32) / f64::from(u32::MAX))
    }

    /// Queues the paused requests again if their pause has ended.
    pub(super) fn resume_paused(&mut self, now: Instant) {
        if self.paused_until.is_some_and(|until| until <= now) {
            self.end_pause();
        }
    }

    fn end_pause(&mut self) {
        self.paused_until = None;
        for op in std::mem::take(&mut self.paused) {
            self.push(op);
        }
    }

    /// Makes the next pause short again, because the cluster has processed a request.
    pub(super) fn reset_pause(&mut self) {
        self.next_pause = PAUSE_MIN;
    }

    /// Queues all requests without a response again, in their order and before all others. Paused requests follow at
    /// the end, without the rest of their pause. `Op::Bind` requests are dropped, because they were only valid for the
    /// old stream or leader. A sent request that `overwrites` fails instead.
    pub(super) fn requeue_unanswered(&mut self) {
        let in_flight = std::mem::take(&mut self.in_flight);
        self.checks_in_flight = 0;
        self.end_pause();
        for copy in in_flight.into_values().rev() {
            match copy.op {
                Op::Call(mut call) if call.overwrites() => call.give_up(MAYBE_CHANGED),
                op => self.queue_for(&op).push_front(op),
            }
        }
        self.unsent.retain(|op| !matches!(op, Op::Bind { .. }));
    }

    /// Returns an error to the caller of each unsent `Op::Call`. Call this only without a stream, when no request is in flight
    /// or paused.
    pub(super) fn fail_calls(&mut self, error: &CallError) {
        for op in self.unsent.iter_mut().chain(&mut self.unsent_checks) {
            if let Op::Call(call) = op
                && let Some(reply) = call.reply.take()
            {
                let _ = reply.send(Err(error.clone()));
            }
        }
    }

    /// Call this when the client ends.
    pub(super) fn give_up_sent_calls(&mut self) {
        let in_flight = self.in_flight.values_mut().map(|copy| &mut copy.op);
        let unsent = self.unsent.iter_mut().chain(&mut self.unsent_checks);
        in_flight.chain(unsent).chain(&mut self.paused).for_each(Op::give_up_if_sent);
    }

    /// Returns `Unavailable` to callers whose deadline has passed, and removes requests that are no longer needed.
    /// `is_still_known` returns false if the client no longer has the session or the acquisition of a request.
    pub(super) fn remove_unwanted(
        &mut self,
        now: Instant,
        last_error: &str,
        is_still_known: impl Fn(&Op) -> bool,
    ) {
        self.unsent.retain_mut(|op| op.is_wanted(now, last_error) && is_still_known(op));
        self.unsent_checks.retain_mut(|op| op.is_wanted(now, last_error));
        self.paused.retain_mut(|op| op.is_wanted(now, last_error) && is_still_known(op));
        // Requests in flight stay until their response arrives, because they count toward the node's limit (`window`).
        // `is_wanted` is called here only to return `Unavailable` to callers whose deadline has passed.
        for copy in self.in_flight.values_mut() {
            copy.op.is_wanted(now, last_error);
        }
    }
}
