//! Sends heartbeats, and pauses openraft's timer ticks while the leader is up.
//!
//! On each node, openraft wakes up five times per heartbeat interval to check whether a heartbeat or an election is
//! due. These wake-ups are its *ticks*. In an idle cluster, they would use most of the CPU time.
//!
//! So the task in this module triggers the leader's heartbeats itself, and the ticks are only needed to start
//! elections. The task pauses them on the leader, and on followers that get the leader's messages.
//!
//! If a follower misses two heartbeats, its ticks resume. The task checks this every two heartbeat intervals, so they
//! resume at most four intervals after the last message. That is early enough: before an election, a follower waits for
//! the leader's lease and a random delay, which takes longer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::raft::StreamAppendError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::replica::Leadership;
use crate::state_machine::Raft;
use crate::types::AppendResult;

/// The ticks of a follower resume after this number of missed heartbeats. While the leader is up, it is also the number
/// of heartbeat intervals between two checks.
const MISSED_MAX: u32 = 2;

/// Remembers when this follower last accepted a message from its leader.
#[derive(Default)]
pub(crate) struct LeaderContact {
    /// `None` before the first message.
    last: Mutex<Option<Instant>>,
    /// When a leader's message last matched this node's log, and the highest index that this process has confirmed to a
    /// leader. A message matches if the log contains the entry that precedes the message's entries.
    matched: Mutex<Option<(Instant, u64)>>,
    /// Only tests read this.
    ticks_paused: AtomicBool,
}

impl LeaderContact {
    /// Records the result of a leader's message. Messages from an outdated leader don't count.
    pub(crate) fn record(&self, result: &AppendResult) {
        match result {
            // In a conflict, the follower's log differs, but the leader is the current one.
            Ok(_) | Err(StreamAppendError::Conflict(_)) => *self.last.lock() = Some(Instant::now()),
            Err(StreamAppendError::HigherVote(_)) => {}
        }
        if let Ok(Some(confirmed)) = result {
            let mut matched = self.matched.lock();
            *matched = Some((Instant::now(), matched.map_or(0, |(_, index)| index).max(confirmed.index)));
        }
    }

    pub(super) fn matched(&self) -> Option<(Instant, u64)> {
        *self.matched.lock()
    }

    pub(crate) fn ticks_paused(&self) -> bool {
        self.ticks_paused.load(Ordering::Relaxed)
    }

    /// Returns whether the last message arrived less than `time` ago.
    fn had_message_within(&self, time: Duration) -> bool {
        self.last.lock().is_some_and(|last| last.elapsed() < time)
    }
}

/// Resumes the ticks when the task ends, even if it panics.
struct ResumeTicksOnDrop(Raft);

impl Drop for ResumeTicksOnDrop {
    fn drop(&mut self) {
        self.0.runtime_config().tick(true);
    }
}

/// Starts the task that sends heartbeats and pauses the ticks. It ends when openraft stops. `heartbeat` is the interval
/// between two heartbeats.
pub(super) fn start(
    raft: Raft,
    contact: Arc<LeaderContact>,
    mut leadership: watch::Receiver<Leadership>,
    heartbeat: Duration,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let ticks = ResumeTicksOnDrop(raft);
        let raft = &ticks.0;
        loop {
            let now = Instant::now();
            let leads = leadership.borrow_and_update().leads;
            // The request for a heartbeat waits in openraft's queue of requests, so it times out if that queue is long.
            // Then the ticks resume below, and openraft sends the heartbeats itself, because ticks bypass the queue.
            let sent = match leads {
                true => timeout(heartbeat, raft.trigger().heartbeat()).await,
                false => Ok(Ok(())),
            };
            if matches!(sent, Ok(Err(_))) {
                return;
            }
            let leader_is_up = !leads && contact.had_message_within(MISSED_MAX * heartbeat);
            let pause = leader_is_up || (leads && sent.is_ok());
            raft.runtime_config().tick(!pause);
            contact.ticks_paused.store(pause, Ordering::Relaxed);
            let next = now + if leader_is_up { MISSED_MAX * heartbeat } else { heartbeat };
            tokio::select! {
                () = sleep_until(next) => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, Vote};

    #[test]
    fn messages_of_an_outdated_leader_do_not_count() {
        let contact = LeaderContact::default();
        contact.record(&Err(StreamAppendError::HigherVote(Vote::new(2, 1))));
        assert!(!contact.had_message_within(Duration::MAX));
        contact.record(&Err(StreamAppendError::Conflict(LogId::new_term_index(1, 7))));
        assert!(contact.had_message_within(Duration::MAX) && !contact.had_message_within(Duration::ZERO));
    }
}
