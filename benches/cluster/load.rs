//! Generates the load of a benchmark: tasks that acquire and release locks until they are stopped.
//!
//! One *cycle* acquires a lock and releases it. The tasks also check that no lock has two holders, and that the tokens of
//! each lock increase. `Load::stop` fails if the cluster violated one of these rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Result, ensure};
use palisade_client::{Client, ReleaseError, Session, SessionState};
use palisade_core::ids::LockName;
use palisade_testkit::measure::Latencies;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, interval, sleep};

use super::nodes::{Nodes, lock};

/// Pause after an error, so that a cluster without a leader isn't flooded with requests.
const ERROR_PAUSE: Duration = Duration::from_millis(20);
/// With a fixed rate, `pace` makes further cycles due at this interval.
const TICK: Duration = Duration::from_millis(1);

/// The running tasks and their sessions.
pub(crate) struct Load {
    pub(crate) sessions: Vec<(Client, Session)>,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    cycles: AtomicU64,
    errors: AtomicU64,
    /// How often a lock had two holders, a token didn't increase, or a lock was already lost at its release.
    violations: AtomicU64,
    latencies: Mutex<Latencies>,
    /// With a fixed rate, this has one permit for each cycle that is due but hasn't started. `None` if each task starts its
    /// next cycle immediately.
    due: Option<Semaphore>,
}

/// The tasks' observations of one lock.
struct Lock {
    name: LockName,
    /// The highest token so far.
    token: AtomicU64,
    /// Number of tasks that hold the lock now. More than one means a bug in the cluster.
    holders: AtomicU32,
}

impl Load {
    /// Starts `tasks` tasks. `lock_of` maps the number of a task to the number of its lock, which must be below `tasks`.
    ///
    /// Without `rate`, each task runs one cycle after the other. Otherwise `rate` cycles become due each second, whether or
    /// not earlier ones have ended, and each free task starts the next one.
    pub(crate) async fn start(
        nodes: &Nodes,
        tasks: usize,
        rate: Option<f64>,
        lock_of: impl Fn(usize) -> usize,
    ) -> Result<Self> {
        let mut sessions = Vec::new();
        // The tasks share a few clients and their connections, as in a real service.
        for number in 0..(tasks / 16).clamp(3, 66) {
            let mut config = nodes.client_config(number);
            // Every third client stays connected to its first node instead of moving to the leader. If that node is a
            // follower, it relays the requests.
            config.follow_leader = number % 3 != 0;
            let client = Client::new(config)?;
            let session = client.open_session().await?;
            sessions.push((client, session));
        }
        let new_lock = |number| {
            let name = lock(&format!("load/{number}"))?;
            Ok(Arc::new(Lock { name, token: AtomicU64::new(0), holders: AtomicU32::new(0) }))
        };
        let locks: Vec<Arc<Lock>> = (0..tasks).map(new_lock).collect::<Result<_>>()?;
        let shared = Arc::new(Shared { due: rate.map(|_| Semaphore::new(0)), ..Shared::default() });
        let mut running = JoinSet::new();
        for task in 0..tasks {
            let session = sessions[task % sessions.len()].1.clone();
            running.spawn(shared.clone().run_cycles(session, locks[lock_of(task)].clone()));
        }
        if let Some(rate) = rate {
            running.spawn(shared.clone().pace(rate));
        }
        Ok(Self { sessions, shared, tasks: running })
    }

    pub(crate) fn cycles(&self) -> u64 {
        self.shared.cycles.load(SeqCst)
    }

    pub(crate) fn errors(&self) -> u64 {
        self.shared.errors.load(SeqCst)
    }

    /// Returns the latencies of all cycles since the last call. They count from the moment when a task started the
    /// cycle, not from when it was due.
    pub(crate) fn latencies(&self) -> Latencies {
        std::mem::take(&mut *self.shared.latencies.lock())
    }

    /// Waits for `time`, and returns the number of cycles per second during it.
    pub(crate) async fn measure(&self, time: Duration) -> f64 {
        let (began, before) = (Instant::now(), self.cycles());
        sleep(time).await;
        (self.cycles() - before) as f64 / began.elapsed().as_secs_f64()
    }

    /// Lets every task finish its cycle. Fails if a task has noticed a violation, or if a session was lost.
    pub(crate) async fn stop(self) -> Result<()> {
        self.shared.stop.store(true, SeqCst);
        if let Some(due) = &self.shared.due {
            // This also ends the tasks that wait for a cycle to become due.
            due.close();
        }
        self.tasks.join_all().await;
        let violations = self.shared.violations.load(SeqCst);
        ensure!(violations == 0, "the cluster violated its guarantees {violations} times");
        for (client, session) in self.sessions {
            ensure!(!matches!(session.state(), SessionState::Lost(_)), "session {} was lost", session.id());
            client.close().await;
        }
        Ok(())
    }
}

impl Shared {
    async fn run_cycles(self: Arc<Self>, session: Session, lock: Arc<Lock>) {
        while !self.stop.load(SeqCst) {
            if let Some(due) = &self.due {
                match due.acquire().await {
                    Ok(permit) => permit.forget(),
                    Err(_) => return,
                }
            }
            let began = Instant::now();
            match self.cycle(&session, &lock).await {
                Ok(()) => {
                    self.cycles.fetch_add(1, SeqCst);
                    self.latencies.lock().record(began.elapsed());
                }
                Err(_) => {
                    self.errors.fetch_add(1, SeqCst);
                    sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    async fn cycle(&self, session: &Session, lock: &Lock) -> Result<()> {
        let guard = session.lock(lock.name.clone()).acquire().await?;
        let token = guard.token().get();
        if lock.holders.fetch_add(1, SeqCst) > 0 {
            self.record_violation(&format!("{} has two holders", lock.name));
        }
        if lock.token.fetch_max(token, SeqCst) >= token {
            self.record_violation(&format!("the tokens of {} don't increase", lock.name));
        }
        // Let other tasks run while this one counts as a holder. If one of them was granted the same lock, it notices that.
        yield_now().await;
        lock.holders.fetch_sub(1, SeqCst);
        match guard.release().await {
            Err(error @ ReleaseError::NotHeld { .. }) => {
                self.record_violation(&format!("{}: {error}", lock.name))
            }
            released => {
                released?;
            }
        }
        Ok(())
    }

    fn record_violation(&self, what: &str) {
        self.violations.fetch_add(1, SeqCst);
        eprintln!("VIOLATION: {what}");
    }

    /// Makes `rate` cycles due each second.
    async fn pace(self: Arc<Self>, rate: f64) {
        let (began, mut ticks, mut added) = (Instant::now(), interval(TICK), 0);
        while let Some(due) = self.due.as_ref().filter(|due| !due.is_closed()) {
            ticks.tick().await;
            let total = (began.elapsed().as_secs_f64() * rate) as usize;
            due.add_permits(total - added);
            added = total;
        }
    }
}
