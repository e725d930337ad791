//! Confirms with a majority that this node still leads, like ReadIndex in etcd.
//!
//! The leader responds to a keepalive or a linearizable read only after a check that began *after* the request arrived
//! (docs/internals/spec.md, section 3). An earlier check isn't enough, because another node may have become the leader in between. One
//! check runs at a time, and all requests that arrive meanwhile share the next one.
//!
//! This module only collects the waiting requests. `tasks::leadership::run_checks` performs the checks.

use std::time::Duration;

use palisade_core::ids::LogIndex;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::error::NotConfirmed;

/// The shortest time between two checks that only serve patient requests. With thousands of clients that renew their leases,
/// checks would otherwise run back to back, and keep all nodes busy.
const PATIENT_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Urgent,
    /// No caller waits for the request, so it can wait for others to share a check with.
    Patient,
}

/// Receives the result of a check. On success, that is the read index: this node has applied the log at least up to there.
pub(crate) type OnConfirmed = Box<dyn FnOnce(Result<LogIndex, NotConfirmed>) + Send>;

/// The requests that wait for the next check.
#[derive(Default)]
pub(crate) struct LeadershipChecks {
    waiting: Mutex<Waiting>,
    arrived: Notify,
}

#[derive(Default)]
struct Waiting {
    callbacks: Vec<OnConfirmed>,
    has_urgent: bool,
    last_check: Option<Instant>,
}

impl LeadershipChecks {
    /// Calls `callback` with the result of the next check that begins. The callback must not block, because it runs in the task
    /// that performs all checks.
    pub(crate) fn on_confirmed(&self, callback: OnConfirmed) {
        self.enqueue(Urgency::Urgent, callback);
    }

    pub(crate) fn enqueue(&self, urgency: Urgency, callback: OnConfirmed) {
        let mut waiting = self.waiting.lock();
        waiting.callbacks.push(callback);
        waiting.has_urgent |= urgency == Urgency::Urgent;
        if waiting.has_urgent || waiting.callbacks.len() == 1 {
            self.arrived.notify_one();
        }
    }

    /// Waits until a check is due. Removes and returns the callbacks of all waiting requests.
    pub(crate) async fn requests(&self) -> Vec<OnConfirmed> {
        while self.waiting.lock().callbacks.is_empty() {
            self.arrived.notified().await;
        }
        while let Some(due) = self.postponed_until() {
            let _ = timeout_at(due, self.arrived.notified()).await;
        }
        let next = Waiting { last_check: Some(Instant::now()), ..Waiting::default() };
        std::mem::replace(&mut *self.waiting.lock(), next).callbacks
    }

    fn postponed_until(&self) -> Option<Instant> {
        let waiting = self.waiting.lock();
        let due = waiting.last_check? + PATIENT_INTERVAL;
        (!waiting.has_urgent && Instant::now() < due).then_some(due)
    }

    /// Returns the result of the next check that begins.
    pub(crate) async fn confirm(&self) -> Result<LogIndex, NotConfirmed> {
        let (sender, receiver) = oneshot::channel();
        self.on_confirmed(Box::new(move |result| {
            let _ = sender.send(result);
        }));
        receiver.await.unwrap_or(Err(NotConfirmed::NotLeader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_patient_requests_wait_and_only_after_a_recent_check() {
        let checks = LeadershipChecks::default();
        let wait_of = async |requests: &[Urgency]| {
            let began = Instant::now();
            requests.iter().for_each(|urgency| checks.enqueue(*urgency, Box::new(drop)));
            assert_eq!(checks.requests().await.len(), requests.len());
            began.elapsed()
        };
        assert_eq!(wait_of(&[Urgency::Patient]).await, Duration::ZERO);
        assert_eq!(wait_of(&[Urgency::Patient, Urgency::Patient]).await, PATIENT_INTERVAL);
        assert_eq!(wait_of(&[Urgency::Patient, Urgency::Urgent]).await, Duration::ZERO);
    }
}
