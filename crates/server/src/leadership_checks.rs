//! Confirms with a majority that this node still leads, like ReadIndex in etcd.
//!
//! The leader responds to a keepalive or a linearizable read only after a check that began *after* the request arrived
//! (docs/internals/spec.md, section 3). An earlier check isn't enough, because another node may have become the leader in between. One
//! check runs at a time, and all requests that arrive meanwhile share the next one.
//!
//! This module only collects the waiting requests. `leadership::run_checks` performs the checks.

use palisade_core::ids::LogIndex;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// The reason why a check failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotConfirmed {
    NotLeader,
    /// No majority responded in time. This node may still lead, so repeating the request can succeed.
    NoQuorum,
}

/// Receives the result of a check. On success, that is the read index: this node has applied the log at least up to there.
pub(crate) type OnConfirmed = Box<dyn FnOnce(Result<LogIndex, NotConfirmed>) + Send>;

/// The requests that wait for the next check.
#[derive(Default)]
pub(crate) struct LeadershipChecks {
    waiting: Mutex<Vec<OnConfirmed>>,
    arrived: Notify,
}

impl LeadershipChecks {
    /// Calls `callback` with the result of the next check that begins. The callback must not block, because it runs in the task
    /// that performs all checks.
    pub(crate) fn on_confirmed(&self, callback: OnConfirmed) {
        self.waiting.lock().push(callback);
        self.arrived.notify_one();
    }

    /// Waits until at least one request needs a check. Removes and returns the callbacks of all waiting requests.
    pub(crate) async fn requests(&self) -> Vec<OnConfirmed> {
        loop {
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if !waiting.is_empty() {
                return waiting;
            }
            self.arrived.notified().await;
        }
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
