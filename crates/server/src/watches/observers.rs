//! Wakes the `observe_holders` calls that wait for a lock when its holder may have changed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use palisade_core::ids::LockName;
use palisade_proto::convert::watch::{LockEvent, LockEventKind};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Observers {
    /// The waiting calls of each observed lock, by their ID.
    waiting: Mutex<HashMap<LockName, BTreeMap<u64, Arc<Notify>>>>,
    next_id: AtomicU64,
}

/// One waiting call. Dropping it removes the call from [`Observers`].
pub(crate) struct Observer<'a> {
    all: &'a Observers,
    id: u64,
    locks: Vec<LockName>,
    wake: Arc<Notify>,
}

impl Observers {
    /// Adds a call. Read the lock table afterward, so that no change is missed.
    pub(crate) fn add(&self, locks: Vec<LockName>) -> Observer<'_> {
        let (id, wake) = (self.next_id.fetch_add(1, Ordering::Relaxed), Arc::new(Notify::new()));
        let mut waiting = self.waiting.lock();
        for lock in &locks {
            waiting.entry(lock.clone()).or_default().insert(id, wake.clone());
        }
        Observer { all: self, id, locks, wake }
    }

    pub(super) fn wake(&self, events: &[LockEvent]) {
        let waiting = self.waiting.lock();
        let changes = events.iter().filter(|event| changes_holder(&event.what));
        for calls in changes.filter_map(|event| waiting.get(&event.lock)) {
            calls.values().for_each(|call| call.notify_one());
        }
    }
}

impl Observer<'_> {
    /// Waits for a change since this call was added, or since the last wait.
    pub(crate) async fn changed(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Observer<'_> {
    fn drop(&mut self) {
        let mut waiting = self.all.waiting.lock();
        for lock in &self.locks {
            let Some(calls) = waiting.get_mut(lock) else { continue };
            calls.remove(&self.id);
            if calls.is_empty() {
                waiting.remove(lock);
            }
        }
    }
}

fn changes_holder(what: &LockEventKind) -> bool {
    matches!(
        what,
        LockEventKind::Granted { .. } | LockEventKind::HoldEnded { .. } | LockEventKind::Metadata { .. }
    )
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use palisade_core::ids::{AcquisitionId, ClientName, RequestNumber, SessionId};
    use palisade_core::payload::Payload;

    use super::*;

    fn name(lock: &str) -> LockName {
        LockName::new(lock).unwrap()
    }

    #[test]
    fn a_change_wakes_only_the_calls_of_its_lock_and_ended_calls_leave_nothing() {
        let all = Observers::default();
        let calls = [vec![name("a"), name("a")], vec![name("b")]].map(|locks| all.add(locks));
        let who = (AcquisitionId { session: SessionId(1), number: RequestNumber(1) }, ClientName::unnamed());
        all.wake(&[
            LockEvent { lock: name("b"), what: LockEventKind::Queued(who.clone()) },
            LockEvent {
                lock: name("a"),
                what: LockEventKind::Metadata { who, metadata: Payload::default() },
            },
        ]);
        assert_eq!(calls.each_ref().map(|call| call.changed().now_or_never().is_some()), [true, false]);
        drop(calls);
        assert!(all.waiting.lock().is_empty());
    }
}
