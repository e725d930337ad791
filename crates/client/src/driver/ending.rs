//! Ends the client's background task (`Driver`), and tells each caller whether its request may have taken effect.

use std::mem::take;
use std::sync::Arc;

use palisade_host::Moment;
use tokio::time::Instant;

use super::Driver;
use super::record::{SessionRecord, Stage};
use super::request_queue::CLOSED_EARLY;
use crate::error::{AcquireError, CallError, LostReason, OpenError};

impl Driver {
    pub(super) fn has_ended(&self) -> bool {
        let Some(end_at) = self.end_at else { return false };
        let is_idle = self.sessions.is_empty() && self.openings.is_empty() && self.pause_report.is_none();
        is_idle || Instant::now() >= end_at
    }

    /// Makes the task end when all sessions are closed, and at `deadline` at the latest.
    pub(super) fn end_by(&mut self, deadline: Instant) {
        self.end_at = Some(self.end_at.map_or(deadline, |end_at| end_at.min(deadline)));
    }

    /// Lets the sessions expire that the program has dropped during an outage. Their unanswered releases refer to the client, so
    /// they would keep this task running for as long as the outage lasts.
    pub(super) fn forget_abandoned_sessions(&mut self, now: Moment) {
        for (_, record) in self.sessions.extract_if(.., |_, record| record.is_abandoned(now)) {
            record.end();
        }
    }
}

/// A runtime that shuts down drops the task. Guards in other runtimes must then learn that nobody renews their locks.
impl Drop for Driver {
    fn drop(&mut self) {
        self.queue.give_up_sent_calls();
        for opening in take(&mut self.openings).into_values() {
            if opening.first_sent.is_some() {
                let _ = opening.reply.send(Err(OpenError::Unavailable { last: CLOSED_EARLY.to_owned() }));
            }
        }
        take(&mut self.sessions).into_values().for_each(SessionRecord::end);
    }
}

impl SessionRecord {
    /// Returns whether the lease has ended a TTL ago, and only this task still refers to the session and its locks.
    fn is_abandoned(&self, now: Moment) -> bool {
        if self.acquisitions.is_empty() || now < self.shared.deadline() + self.lease.ttl() {
            return false;
        }
        self.acquisitions.values().all(|acquisition| match &acquisition.stage {
            // Each acquisition has one reference to the session.
            Stage::Holding(parts) => {
                parts.unused().is_some_and(|held| Arc::strong_count(&held.session) == self.acquisitions.len())
            }
            Stage::Requested { .. } | Stage::Waiting { .. } => false,
        })
    }

    /// Ends the session without a response of the cluster. Requests that were sent have an unknown outcome.
    fn end(mut self) {
        self.held_back.iter_mut().for_each(|op| op.give_up_if_sent());
        let waits = self.acquisitions.extract_if(.., |_, acquisition| {
            acquisition.copies > 0 && !matches!(acquisition.stage, Stage::Holding(_))
        });
        for (_, acquisition) in waits {
            if let Stage::Requested { caller, .. } | Stage::Waiting { caller } = acquisition.stage {
                let lock = acquisition.spec.requested_locks();
                let _ = caller.reply.send(Err(AcquireError::Unavailable { lock }));
            }
        }
        self.fail_callers(|_| true, || CallError::Unavailable { last: CLOSED_EARLY.to_owned() });
        self.lose(LostReason::ClientClosed);
    }
}
