//! Counts what happened: applied entries, failed proposals, sequencer checks, and the reports of holders and resources.

use std::time::Duration;

use palisade_core::command::Command;
use palisade_core::event::{Event, LockEvent, SessionEvent};
use palisade_core::rejections::{RejectedBy, Rejections};
use palisade_core::reply::{Applied, EndReason, Refusal, Reply};
use palisade_core::span::{Span, SpanKind};
use palisade_proto::convert::ErrorName;
use palisade_proto::convert::rejections::gap;
use palisade_proto::v1;
use palisade_proto::v1::check_result::State;

use super::Metrics;
use super::labeled::label;

/// Shorter pauses of a process aren't recorded, because the scheduler causes them all the time.
const PAUSE_MIN: Duration = Duration::from_millis(10);

label! {
    hold_end: EndReason {
        EndReason::Released => "released",
        EndReason::Cancelled => "cancelled",
        EndReason::Closed => "closed",
        EndReason::Expired => "expired",
        EndReason::ByAdmin => "by_admin",
        EndReason::Broken => "broken",
        EndReason::Overdue => "overdue",
        // These reasons never occur for a hold. They describe waits and requests, or mean that the cluster has forgotten the
        // reason.
        EndReason::TimedOut | EndReason::Refused | EndReason::Forgotten | EndReason::Deadlocked => "other",
    }
}

label! {
    failure: Option<ErrorName> {
        // `NoQuorum` has the same label, because a leader without a majority can't commit anything, just like a follower.
        Some(ErrorName::NotLeader | ErrorName::NoQuorum) => "not_leader",
        Some(ErrorName::Overloaded) => "overloaded",
        Some(ErrorName::OutcomeUnknown) => "outcome_unknown",
        Some(_) | None => "other",
    }
}

label! {
    check_result: State {
        State::Current => "current",
        State::Superseded => "superseded",
        State::Ended => "ended",
        State::UnknownKey => "unknown_key",
        State::InvalidSignature => "invalid_signature",
        State::WrongLock => "wrong_lock",
        // A node never leaves the state unspecified.
        State::NeverGranted | State::Unspecified => "never_granted",
    }
}

impl Metrics {
    /// Counts what an entry did. Only the leader that has proposed it calls this.
    pub(crate) fn applied(&self, command: &Command, applied: &Applied) {
        let mut freed = false;
        for event in &applied.events {
            match event {
                Event::Lock(LockEvent::Granted { waited, .. }) => {
                    self.grants.add(if *waited { "waited" } else { "immediate" }, 1);
                }
                Event::Lock(LockEvent::HoldEnded { ended, .. }) => {
                    freed = true;
                    self.holds_ended.add(hold_end::of(*ended), 1);
                    // The HTTP call `unlock` releases by closing its session.
                    if matches!(ended, EndReason::Released | EndReason::Closed) {
                        self.releases.add("released", 1);
                    }
                }
                Event::Lock(LockEvent::WaitEnded { ended: EndReason::Deadlocked, .. }) => {
                    // A grant completed the cycle, so the youngest waiter failed.
                    self.deadlocks.add("waiter", 1);
                }
                Event::Session(SessionEvent::Refused { refusal: Refusal::WouldDeadlock(_), .. }) => {
                    // A new request would have completed the cycle.
                    self.deadlocks.add("acquire", 1);
                }
                Event::Session(SessionEvent::DeadlockSearchAborted { .. }) => {
                    self.deadlock_searches_aborted.inc();
                }
                Event::Session(SessionEvent::Ended { ended: EndReason::Expired, .. }) => {
                    self.session_expirations.inc();
                }
                _ => {}
            }
        }
        // A repeated release gets the same reply as the first one, but ends no hold.
        match (command, &applied.reply) {
            (Command::Release(_), Reply::Released(_)) => self.releases.add("repeated", u64::from(!freed)),
            (Command::Release(_), _) => self.releases.add("not_held", 1),
            _ => {}
        }
    }

    /// Records the waits and holds that an entry has ended. Only the leader that has proposed it calls this.
    pub(crate) fn measured(&self, spans: &[Span]) {
        for span in spans {
            let histogram = match span.kind {
                SpanKind::Hold => Some(&self.lock_hold),
                SpanKind::GrantedWait => self.lock_wait.get("granted"),
                // The HTTP clients time their waits themselves, so their timeouts arrive as cancellations.
                SpanKind::FailedWait(EndReason::TimedOut | EndReason::Cancelled | EndReason::Closed) => {
                    self.lock_wait.get("gave_up")
                }
                _ => self.lock_wait.get("other"),
            };
            if let Some(histogram) = histogram {
                histogram.observe(span.length.as_secs_f64());
            }
        }
    }

    /// Counts a received request by the name of its operation.
    pub(crate) fn request(&self, op: &str) {
        self.requests.add(op, 1);
    }

    /// Counts a command that wasn't committed or whose outcome is unknown, by the name of the error that the client gets.
    pub(crate) fn proposal_failed(&self, error: &str) {
        self.proposals_failed.add(failure::of(ErrorName::parse(error)), 1);
    }

    pub(crate) fn sequencer_checked(&self, state: State) {
        self.sequencer_checks.add(check_result::of(state), 1);
    }

    /// Records what a holder's process reported about itself with a keepalive.
    pub(crate) fn holder_reported(&self, report: &v1::ProcessHealthReport) {
        let pause = Duration::from_millis(report.pause_longest_ms);
        if pause >= PAUSE_MIN {
            self.holder_pause.observe(pause.as_secs_f64());
        }
        self.holder_throttled.inc_by(Duration::from_millis(report.throttled_ms).as_secs_f64());
        self.holder_stolen.inc_by(Duration::from_millis(report.stolen_ms).as_secs_f64());
    }

    /// Records the pause and the remaining local lease of one session, as fractions of its TTL.
    pub(crate) fn session_reported(
        &self,
        report: &v1::ProcessHealthReport,
        left_ms: Option<u64>,
        ttl: Duration,
    ) {
        let ratio = |ms: u64| Duration::from_millis(ms).as_secs_f64() / ttl.as_secs_f64().max(0.001);
        if Duration::from_millis(report.pause_longest_ms) >= PAUSE_MIN {
            self.holder_pause_ratio.observe(ratio(report.pause_longest_ms));
        }
        if let Some(left) = left_ms {
            self.holder_lease_remaining_ratio.observe(ratio(left));
        }
    }

    /// Records a pause of this process, and the longest extension of a lease that it caused.
    pub(crate) fn leader_paused(&self, pause: Duration, lease_extension: Duration) {
        self.leader_pause.observe(pause.as_secs_f64());
        self.lease_extension.inc_by(lease_extension.as_secs_f64());
    }

    /// Counts the rejections that a resource reported.
    pub(crate) fn rejections_reported(&self, rejections: &Rejections) {
        for (holder, refused) in &rejections.stale {
            let reason = match refused.above {
                RejectedBy::HighWaterMark => "high_water_mark",
                RejectedBy::Floor => "floor",
            };
            self.rejections.add(reason, refused.count);
            self.rejection_gap.observe(gap(holder.presented, refused.lowest_accepted) as f64);
        }
        self.rejections.add("unnamed", rejections.unnamed);
        for (reason, count) in &rejections.others {
            self.rejections.add(reason.word(), *count);
        }
    }
}
