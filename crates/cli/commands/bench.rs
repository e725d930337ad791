//! `palisade bench`: measures a cluster with requests like those of its users, and checks the responses.
//!
//! Don't compare numbers of different machines, or numbers that one machine measured under different load.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use palisade_client::{Client, Session};
use palisade_core::ids::LockName;
use palisade_proto::v1;
use serde_json::{Value, json};
use tokio::task::{JoinSet, LocalSet, yield_now};
use tokio::time::{Instant, sleep};

use crate::args::{Globals, duration};
use crate::cluster::client_config;
use crate::cluster::endpoints::check_reachable;
use crate::exit::Exit;
use crate::failure::{Failure, exit_of_acquire};
use crate::output::{Output, table};

/// Time for which the tasks run before each measurement starts.
const WARMUP: Duration = Duration::from_secs(1);
/// Pause after an error, so that a cluster without a leader isn't flooded with requests.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);
/// Longest latency that a histogram distinguishes, in microseconds: a minute.
const LATENCY_MAX_US: u64 = 60_000_000;

/// `palisade bench`
#[derive(Debug, Args)]
#[command(after_help = "\
A task is one concurrent benchmark worker. Tasks share connections, as they would in a service.

Exit codes: 0 all responses were correct, 1 a fencing token didn't increase, two tasks held a lock at the same time, or a \
current token was reported as stale, 3 no response in time.")]
pub(crate) struct BenchArgs {
    /// Workload to measure
    #[arg(value_enum)]
    workload: Workload,
    /// Comma-separated numbers of concurrent tasks; each is measured separately
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_parser = crate::values::count_in::<u32>(1..=10_000))]
    tasks: Vec<u32>,
    /// Duration of each measurement, such as 10s
    #[arg(long, value_parser = duration, default_value = "3s")]
    duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Each task acquires and releases its own lock
    Grant,
    /// All tasks queue for one lock
    Contend,
    /// Each task checks whether its lock's fencing token is current
    Check,
}

/// State that the tasks of one measurement share.
struct Measurement {
    workload: Workload,
    stop: Cell<bool>,
    operations: Cell<u64>,
    errors: Cell<u64>,
    /// Number of responses that a correct cluster never gives, such as a grant of a lock that another task holds.
    wrong: Cell<u64>,
    /// The measured latencies, in microseconds.
    latencies: RefCell<Histogram<u64>>,
}

/// A lock, and what the tasks have observed about it.
struct Lock {
    name: LockName,
    /// The highest token so far.
    token: Cell<u64>,
    /// Tasks that hold the lock now. More than one means that the cluster has a bug.
    holders: Cell<u32>,
    /// When a task last started to release the lock.
    released: Cell<Option<Instant>>,
}

pub(crate) async fn run(globals: &Globals, arguments: &BenchArgs) -> Result<Exit, Failure> {
    check_reachable(globals).await?;
    let mut rows = Vec::new();
    for &tasks in &arguments.tasks {
        // Tasks share counters without locks, because they all run on this thread.
        let measured = LocalSet::new().run_until(measure(globals, arguments, tasks)).await?;
        rows.push((tasks, measured));
    }
    let seconds = arguments.duration.as_secs_f64();
    let millis = |measurement: &Measurement, at: f64| {
        measurement.latencies.borrow().value_at_quantile(at) as f64 / 1e3
    };
    let line = |(tasks, measurement): &(u32, Rc<Measurement>)| {
        let quantiles = [0.5, 0.99, 0.999].map(|at| format!("{:.2}", millis(measurement, at)));
        let mut line =
            vec![tasks.to_string(), format!("{:.0}", measurement.operations.get() as f64 / seconds)];
        line.extend(quantiles);
        line.extend([measurement.errors.get().to_string(), measurement.wrong.get().to_string()]);
        line
    };
    let row = |(tasks, measurement): &(u32, Rc<Measurement>)| {
        json!({
            "tasks": tasks,
            "per_second": measurement.operations.get() as f64 / seconds,
            "p50_ms": millis(measurement, 0.5),
            "p99_ms": millis(measurement, 0.99),
            "p999_ms": millis(measurement, 0.999),
            "errors": measurement.errors.get() as u32,
            "wrong": measurement.wrong.get() as u32,
        })
    };
    let header = ["TASKS", "PER SECOND", "p50 ms", "p99", "p99.9", "ERRORS", "WRONG"];
    Output::new(globals).report(
        "palisade.bench/1",
        |_| table(&header, rows.iter().map(line)),
        || json!({ "rows": rows.iter().map(row).collect::<Vec<Value>>() }),
    )?;
    let is_right = rows.iter().all(|(_, measurement)| measurement.wrong.get() == 0);
    match rows.iter().all(|(_, measurement)| measurement.operations.get() > 0) {
        true => Ok(if is_right { Exit::OK } else { Exit::NO }),
        false => Ok(Exit::UNAVAILABLE),
    }
}

async fn measure(globals: &Globals, arguments: &BenchArgs, tasks: u32) -> Result<Rc<Measurement>, Failure> {
    let latencies = Histogram::new_with_max(LATENCY_MAX_US, 3).map_err(anyhow::Error::from)?;
    let measurement = Rc::new(Measurement {
        workload: arguments.workload,
        stop: Cell::new(false),
        operations: Cell::new(0),
        errors: Cell::new(0),
        wrong: Cell::new(0),
        latencies: RefCell::new(latencies),
    });
    let mut sessions = Vec::new();
    // 16 tasks share a session and its connection. A few tasks use 3 sessions, one for each node of a usual cluster.
    // The number of sessions is capped at 66, so beyond about 1,000 tasks, more than 16 share a session.
    for number in 0..(tasks as usize / 16).clamp(3.min(tasks) as usize, 66) {
        let mut config = client_config(globals, None)?;
        let nodes = config.endpoints.len();
        // Clients connect to the first endpoint, so this spreads them over the nodes.
        config.endpoints.rotate_left(number % nodes);
        let client = Client::new(config)?;
        let session = client.open_session().await?;
        sessions.push((client, session));
    }
    let locks = if arguments.workload == Workload::Contend { 1 } else { tasks };
    let locks = (0..locks).map(Lock::new).collect::<anyhow::Result<Vec<_>>>()?;
    check_allowed(&sessions[0].1, &locks[0]).await?;
    let mut running = JoinSet::new();
    for task in 0..tasks as usize {
        let (client, session) = sessions[task % sessions.len()].clone();
        running.spawn_local(measurement.clone().repeat(client, session, locks[task % locks.len()].clone()));
    }
    sleep(WARMUP).await;
    measurement.operations.set(0);
    measurement.latencies.borrow_mut().reset();
    sleep(arguments.duration).await;
    // The tasks continue to count until they have stopped, so keep the numbers of this moment.
    let measured = (measurement.operations.get(), measurement.latencies.borrow().clone());
    measurement.stop.set(true);
    running.join_all().await;
    measurement.operations.set(measured.0);
    measurement.latencies.replace(measured.1);
    for (client, _) in sessions {
        client.close().await;
    }
    Ok(measurement)
}

/// Acquires a lock once, so that the command fails with a clear error if the principal may not acquire it.
/// Otherwise every task would fail again and again, and the table would have no results.
async fn check_allowed(session: &Session, lock: &Lock) -> Result<(), Failure> {
    let acquired = session.lock(lock.name.clone()).acquire().await;
    acquired.map(drop).map_err(|error| Failure::new(exit_of_acquire(&error), error))
}

impl Lock {
    fn new(number: u32) -> anyhow::Result<Rc<Self>> {
        let name = LockName::new(&format!("bench/{}/{number}", std::process::id()))?;
        Ok(Rc::new(Self { name, token: Cell::new(0), holders: Cell::new(0), released: Cell::new(None) }))
    }
}

impl Measurement {
    async fn repeat(self: Rc<Self>, client: Client, session: Session, lock: Rc<Lock>) {
        while !self.stop.get() {
            let result = match self.workload {
                Workload::Grant | Workload::Contend => self.cycle(&session, &lock).await,
                Workload::Check => self.check_repeatedly(&client, &session, &lock).await,
            };
            if let Err(error) = result {
                tracing::warn!(%error, "a request failed");
                self.errors.set(self.errors.get() + 1);
                sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }

    fn record_operation(&self, began: Instant) {
        self.operations.set(self.operations.get() + 1);
        self.latencies.borrow_mut().saturating_record(began.elapsed().as_micros() as u64);
    }

    fn record_violation(&self, lock: &Lock, what: &str) {
        tracing::error!(lock = %lock.name, "{what}");
        self.wrong.set(self.wrong.get() + 1);
    }

    /// Acquires and releases the lock once, and measures how long that takes.
    ///
    /// For a contended lock, the latency is the time from the start of a release to the next grant.
    async fn cycle(&self, session: &Session, lock: &Lock) -> anyhow::Result<()> {
        let began = Instant::now();
        let guard = session.lock(lock.name.clone()).acquire().await?;
        if self.workload == Workload::Contend {
            self.record_operation(lock.released.get().unwrap_or(began));
        }
        if lock.token.replace(guard.token().get()) >= guard.token().get() {
            self.record_violation(lock, "the token of a new grant isn't higher than the one before");
        }
        if lock.holders.replace(lock.holders.get() + 1) > 0 {
            self.record_violation(lock, "two tasks hold the lock at the same time");
        }
        // Let the other tasks run while this one counts as a holder. If one of them was granted the lock too, the check
        // above catches it.
        yield_now().await;
        lock.holders.set(lock.holders.get() - 1);
        lock.released.set(Some(Instant::now()));
        guard.release().await?;
        if self.workload == Workload::Grant {
            self.record_operation(began);
        }
        Ok(())
    }

    /// Holds the lock and checks its sequencer again and again, as a resource does by RPC.
    async fn check_repeatedly(&self, client: &Client, session: &Session, lock: &Lock) -> anyhow::Result<()> {
        let guard = session.lock(lock.name.clone()).acquire().await?;
        let sequencer = guard.sequencer().await?;
        let item = v1::CheckItem { sequencer, lock: lock.name.to_string(), ..v1::CheckItem::default() };
        while !self.stop.get() {
            let began = Instant::now();
            let results = client.check_all(vec![item.clone()]).await?;
            if results.first().is_none_or(|result| result.state() != v1::check_result::State::Current) {
                self.record_violation(lock, "the token of a held lock isn't current");
            }
            self.record_operation(began);
        }
        guard.release().await?;
        Ok(())
    }
}
