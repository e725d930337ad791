//! Limits the number of bytes of pending commands, and decides which commands are accepted when the log is overloaded.
//!
//! A command is *pending* from when it is proposed until its outcome is known. A long queue of pending commands also
//! delays keepalives, so sessions could expire. Keepalives of sessions with a TTL of up to 1 min aren't written to the
//! log. But before the leader answers one, it confirms that it still leads (`Replica::confirm_leadership`), and that
//! waits until all earlier entries are applied.
//!
//! So the `LoadLevel` rises in two steps as the queue grows:
//!
//! - `NoNewWork` begins long before the limit is reached. Commands that start new work, such as an acquire, are
//!   rejected. Commands that end work, such as a release, are still accepted, because they free memory.
//! - `LeasesOnly` begins just below the limit. The remaining space is reserved for commands that renew or end leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::replica::{LoadLevel, Outcome, Sink};

/// Maximum size of all pending commands.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// The part of `PENDING_BYTES_MAX` that is reserved for commands that renew or end leases.
const LEASE_RESERVE_BYTES: usize = PENDING_BYTES_MAX / 64;
/// New work is rejected above this number of pending bytes, about 6,000 commands.
const NEW_WORK_BYTES: usize = 4 << 20;
/// Replaces `NEW_WORK_BYTES` while commits take longer than [`SLOW_COMMIT`]. This is about 200 commands, which is still
/// enough for many commands to share each fsync.
const NEW_WORK_BYTES_SLOW: usize = 128 << 10;
/// Commits count as slow if the last one took longer than this. It is half of the default election timeout. The leader
/// gives up confirming its leadership after a whole election timeout, so the queue must shrink before then. Otherwise
/// the keepalives that wait for the confirmation could be late.
pub(super) const SLOW_COMMIT: Duration = Duration::from_millis(300);
/// Memory that a pending command needs in addition to its own bytes.
const COMMAND_OVERHEAD: usize = 512;

/// Admits commands to the log. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Admission {
    /// One permit for each free byte.
    space: Arc<Semaphore>,
    /// How long the most recently completed command was pending, in microseconds.
    last_commit_micros: Arc<AtomicU64>,
    /// [`SLOW_COMMIT`] for the configured timeouts.
    slow_commit: Duration,
}

/// An admitted command. It occupies its space until it completes.
pub(crate) struct Admitted {
    /// The proposer's callback for the outcome.
    sink: Sink,
    /// The time when the command got its space. The duration of its commit counts from here.
    since: Instant,
    last_commit_micros: Arc<AtomicU64>,
    _space: OwnedSemaphorePermit,
}

impl Admitted {
    pub(crate) fn complete(self, outcome: Outcome) {
        let took = u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_commit_micros.store(took, Ordering::Relaxed);
        self.sink.complete(outcome);
    }
}

impl Admission {
    pub(crate) fn new(slow_commit: Duration) -> Self {
        Self {
            space: Arc::new(Semaphore::new(PENDING_BYTES_MAX)),
            last_commit_micros: Arc::default(),
            slow_commit,
        }
    }

    /// Rejects all further commands.
    pub(crate) fn close(&self) {
        self.space.close();
    }

    /// Waits until there is space for a command of `bytes` bytes, and reserves it. After [`close`](Self::close), this
    /// returns `None`, and the sink gets [`Outcome::Unknown`].
    pub(crate) async fn admit(&self, bytes: usize, sink: Sink) -> Option<Admitted> {
        let space = self.space.clone().acquire_many_owned(cost(bytes)).await.ok()?;
        Some(Admitted {
            sink,
            since: Instant::now(),
            last_commit_micros: self.last_commit_micros.clone(),
            _space: space,
        })
    }

    /// Returns which commands should be accepted now. The caller must reject the others itself, because `admit` doesn't
    /// check the load level.
    pub(crate) fn load_level(&self) -> LoadLevel {
        let pending = self.pending_bytes();
        let slow = Duration::from_micros(self.last_commit_micros.load(Ordering::Relaxed)) > self.slow_commit;
        let new_work = if slow { NEW_WORK_BYTES_SLOW } else { NEW_WORK_BYTES };
        match pending {
            _ if pending >= PENDING_BYTES_MAX - LEASE_RESERVE_BYTES => LoadLevel::LeasesOnly,
            _ if pending >= new_work => LoadLevel::NoNewWork,
            _ => LoadLevel::Normal,
        }
    }

    /// Returns the memory that pending commands need, in bytes.
    pub(crate) fn pending_bytes(&self) -> usize {
        PENDING_BYTES_MAX - self.space.available_permits().min(PENDING_BYTES_MAX)
    }
}

/// Returns the memory for a command. It fits into 32 bits, because a command has at most `COMMAND_BYTES_MAX` bytes.
fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes + COMMAND_OVERHEAD).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_completed_command_frees_its_space() {
        let admission = Admission::new(SLOW_COMMIT);
        let (sink, outcome) = Sink::oneshot();
        let all = admission.admit(PENDING_BYTES_MAX - COMMAND_OVERHEAD, sink).await.expect("there is space");
        assert_eq!(
            (admission.load_level(), admission.pending_bytes()),
            (LoadLevel::LeasesOnly, PENDING_BYTES_MAX)
        );
        all.complete(Outcome::NotAppended { leader: None });
        assert_eq!((admission.load_level(), admission.pending_bytes()), (LoadLevel::Normal, 0));
        assert_eq!(outcome.await, Ok(Outcome::NotAppended { leader: None }));
        admission.close();
        let (sink, outcome) = Sink::oneshot();
        assert!(admission.admit(1, sink).await.is_none());
        assert_eq!(outcome.await, Ok(Outcome::Unknown));
    }

    #[tokio::test(start_paused = true)]
    async fn new_work_is_rejected_earlier_while_commits_are_slow() {
        let admission = Admission::new(SLOW_COMMIT);
        let admit = async |bytes: usize| {
            admission.admit(bytes - COMMAND_OVERHEAD, Sink::oneshot().0).await.expect("there is space")
        };
        let first = admit(NEW_WORK_BYTES_SLOW).await;
        assert_eq!(admission.load_level(), LoadLevel::Normal);
        let second = admit(NEW_WORK_BYTES - NEW_WORK_BYTES_SLOW).await;
        assert_eq!(admission.load_level(), LoadLevel::NoNewWork);
        tokio::time::advance(SLOW_COMMIT + Duration::from_millis(1)).await;
        second.complete(Outcome::Unknown);
        assert_eq!(admission.load_level(), LoadLevel::NoNewWork, "commits are slow");
        first.complete(Outcome::Unknown);
        assert_eq!(admission.load_level(), LoadLevel::Normal, "nothing is pending");
        let quick = admit(NEW_WORK_BYTES_SLOW).await;
        let other = admit(NEW_WORK_BYTES_SLOW).await;
        assert_eq!(admission.load_level(), LoadLevel::NoNewWork);
        quick.complete(Outcome::Unknown);
        assert_eq!(admission.load_level(), LoadLevel::Normal, "the last commit was fast");
        drop(other);
    }
}
