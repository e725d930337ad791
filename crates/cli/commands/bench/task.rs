//! One concurrent worker of the benchmark: runs operations, and checks their results.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use palisade_client::{GuardSet, LockGuard, Session};
use palisade_core::ids::LockName;
use palisade_proto::v1;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use super::args::Workload;
use super::fault::{Fault, FaultKind};
use super::fleet::Connection;
use super::pace::Pace;
use super::tally::Tally;
use crate::exit::failure::Failure;

/// Pause after an error, so that a cluster without a leader isn't flooded with requests.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);
/// Timers fire up to this late even in an idle process, which must not count as the cluster's latency.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// An operation that was due just before the end may still start this long after it.
const START_GRACE: Duration = Duration::from_millis(100);
/// The acquires and releases of `check` aren't what it measures. They count as latency only from this length on.
const STALL_MIN: Duration = Duration::from_secs(1);

/// What the tasks of one measurement share.
pub(super) struct Shared {
    pub(super) workload: Workload,
    pub(super) has_unique_names: bool,
    /// The number of locks that a task of `check` acquires in one request.
    pub(super) locks_per_request: usize,
    pub(super) names: Names,
    /// `None` in a closed loop.
    pub(super) pace: Option<Pace>,
    pub(super) tally: RefCell<Tally>,
    /// A refusal before the first grant, such as a missing permission. Every request would get it, so it ends the benchmark.
    pub(super) refusal: Cell<Option<Failure>>,
    /// Notified when the window is cut short.
    pub(super) stopped: Notify,
}

impl Shared {
    pub(super) fn end(&self) -> Instant {
        self.tally.borrow().window.end
    }

    /// Ends the window now, unless it has ended already.
    pub(super) fn stop(&self) {
        let end = self.end().min(Instant::now());
        self.tally.borrow_mut().window.end = end;
        self.stopped.notify_waiters();
    }
}

/// Makes lock names that no other benchmark uses.
pub(super) struct Names {
    prefix: String,
    count: Cell<u64>,
}

impl Names {
    /// Generators in two containers can have the same process ID, so the names include a `random` number too.
    pub(super) fn new(random: u32) -> Self {
        Self { prefix: format!("bench/{}/{random:08x}-", std::process::id()), count: Cell::new(0) }
    }

    pub(super) fn next(&self) -> anyhow::Result<LockName> {
        let number = self.count.replace(self.count.get() + 1);
        Ok(LockName::new(&format!("{}{number}", self.prefix))?)
    }
}

/// A lock, and what the tasks have observed about it. With unique names, it stands for all locks of one task, whose tokens
/// increase too because they come from the log index.
pub(super) struct Lock {
    name: LockName,
    /// The token of the last grant.
    token: Cell<u64>,
    /// Tasks that hold the lock now. More than one means that the cluster has a bug.
    holders: Cell<u32>,
    /// When a task last started to release the lock.
    released: Cell<Option<Instant>>,
}

impl Lock {
    pub(super) fn new(name: LockName) -> Self {
        Self { name, token: Cell::new(0), holders: Cell::new(0), released: Cell::new(None) }
    }
}

pub(super) struct Task {
    pub(super) shared: Rc<Shared>,
    pub(super) connection: Rc<Connection>,
    pub(super) lock: Rc<Lock>,
    /// When the operation in flight began or was due. `None` between operations.
    pub(super) began: Option<Instant>,
}

/// A task that is dropped in the middle of an operation counts it with its age.
impl Drop for Task {
    fn drop(&mut self) {
        if self.began.is_some() {
            let span = self.end_operation();
            self.shared.tally.borrow_mut().leave_unfinished(span, 1);
        }
    }
}

impl Task {
    pub(super) async fn run(mut self) {
        while let Err(Fault { kind, failure }) = self.work().await {
            let span = self.end_operation();
            self.shared.tally.borrow_mut().fail(span, kind, &failure);
            tracing::info!(%failure, "a request failed");
            sleep(PAUSE_AFTER_ERROR).await;
            if kind == FaultKind::Refused && self.shared.tally.borrow().totals.grants == 0 {
                self.shared.refusal.set(Some(failure));
                self.shared.stop();
            }
            if Instant::now() >= self.shared.end() {
                break;
            }
        }
    }

    /// Runs operations until the window ends or a request fails.
    async fn work(&mut self) -> Result<(), Fault> {
        let connection = self.connection.clone();
        let session = self.prepare(connection.live_session()).await?;
        if self.shared.workload == Workload::Check {
            return self.check_repeatedly(&session).await;
        }
        while self.begin_operation().await {
            self.cycle(&session).await?;
        }
        Ok(())
    }

    /// Waits until the next operation is due. Returns false if there is none.
    async fn begin_operation(&mut self) -> bool {
        let now = Instant::now();
        self.began = match &self.shared.pace {
            None => (now < self.shared.end()).then_some(now),
            Some(pace) => self.wait_until_due(pace, now).await,
        };
        self.began.is_some()
    }

    async fn wait_until_due(&self, pace: &Pace, now: Instant) -> Option<Instant> {
        if now > self.shared.end() + START_GRACE {
            return None;
        }
        let due = pace.take(self.shared.end())?;
        if due <= now {
            return Some(due);
        }
        let _ = timeout_at(due, self.shared.stopped.notified()).await;
        (due < self.shared.end()).then(|| Instant::now().min(due + TIMER_SLACK))
    }

    /// Returns the time that the operation in flight has taken. For a contended lock, it starts with the last release, so that the
    /// time in the queue doesn't count.
    fn end_operation(&mut self) -> std::ops::Range<Instant> {
        let now = Instant::now();
        let began = self.began.take().unwrap_or(now);
        self.lock.released.get().unwrap_or(began)..now
    }

    fn complete(&mut self) {
        let span = self.end_operation();
        self.shared.tally.borrow_mut().complete(span);
    }

    /// Makes a request that isn't an operation itself. An outage still shows if it hits such a request.
    async fn prepare<T, E>(&mut self, request: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let began = *self.began.insert(Instant::now());
        let response = request.await?;
        self.began = None;
        if began.elapsed() >= STALL_MIN {
            self.shared.tally.borrow_mut().add_latency(began..Instant::now(), 1);
        }
        Ok(response)
    }

    fn next_name(&self) -> anyhow::Result<LockName> {
        if self.shared.has_unique_names { self.shared.names.next() } else { Ok(self.lock.name.clone()) }
    }

    /// Counts a wrong result, unless the task has really lost its lock, which explains the result.
    fn record_wrong(&self, guard: &LockGuard, what: &str) {
        if guard.check().is_ok() {
            let mut tally = self.shared.tally.borrow_mut();
            tally.totals.wrong += 1;
            tally
                .first_wrong
                .get_or_insert_with(|| format!("{what} ({}, token {})", guard.lock(), guard.token()));
        }
    }

    /// Acquires and releases a lock once.
    async fn cycle(&mut self, session: &Session) -> Result<(), Fault> {
        let guard = session.lock(self.next_name()?).acquire().await?;
        self.shared.tally.borrow_mut().totals.grants += 1;
        if self.shared.workload == Workload::Contend {
            self.complete();
            self.hold(&guard).await;
            self.lock.released.set(Some(Instant::now()));
            self.prepare(guard.release()).await?;
        } else {
            self.hold(&guard).await;
            guard.release().await?;
            self.complete();
        }
        Ok(())
    }

    async fn hold(&self, guard: &LockGuard) {
        let Lock { token, holders, .. } = &*self.lock;
        if token.replace(guard.token().get()) >= guard.token().get() {
            self.record_wrong(guard, "the token of a new grant isn't higher than the one before");
        }
        if holders.replace(holders.get() + 1) > 0 {
            self.record_wrong(guard, "two tasks hold the lock at the same time");
        }
        // Let the other tasks run while this one counts as a holder. If one of them was granted the lock too, the check
        // above catches it.
        yield_now().await;
        holders.set(holders.get() - 1);
    }

    /// Holds locks and checks their sequencers, as a resource does by RPC.
    async fn check_repeatedly(&mut self, session: &Session) -> Result<(), Fault> {
        loop {
            let names: anyhow::Result<Vec<_>> =
                (0..self.shared.locks_per_request).map(|_| self.next_name()).collect();
            let guards = self.prepare(session.lock_all(names?).with_sequencer().acquire()).await?;
            self.shared.tally.borrow_mut().totals.grants += 1;
            let needs_more = self.check_each(&guards).await?;
            self.prepare(guards.release()).await?;
            if !needs_more {
                return Ok(());
            }
        }
    }

    /// Checks each sequencer once with unique names, and otherwise until the end. Returns whether it ran out of sequencers.
    async fn check_each(&mut self, guards: &GuardSet) -> Result<bool, Fault> {
        let uses = if self.shared.has_unique_names { 1 } else { u64::MAX };
        for guard in guards.guards() {
            let sequencer = self.prepare(guard.sequencer()).await?;
            let item =
                v1::CheckItem { sequencer, lock: guard.lock().to_string(), ..v1::CheckItem::default() };
            for _ in 0..uses {
                if !self.begin_operation().await {
                    return Ok(false);
                }
                self.check(guard, item.clone()).await?;
            }
        }
        Ok(true)
    }

    async fn check(&mut self, guard: &LockGuard, item: v1::CheckItem) -> Result<(), Fault> {
        let results = self.connection.client.check_all(vec![item]).await?;
        if results.first().is_none_or(|result| result.state() != v1::check_result::State::Current) {
            guard.ensure_held()?;
            self.record_wrong(guard, "the token of a held lock isn't current");
        }
        self.complete();
        Ok(())
    }
}
