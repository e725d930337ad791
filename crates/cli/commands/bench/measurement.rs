//! Runs one measurement: the warm-up, the measured window, and the wait for the operations that are still in flight.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use palisade_host::Host;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::args::{BenchArgs, WARMUP, Workload};
use super::fleet::Fleet;
use super::operator::Operator;
use super::pace::Pace;
use super::report::Row;
use super::tally::{Tally, millis};
use super::task::{Lock, Names, Shared, Task};
use crate::display::view::counted;
use crate::exit::failure::Failure;

/// How long operations in flight may take after Ctrl-C, and after their timeout should have ended them.
const GRACE: Duration = Duration::from_secs(1);
/// A check with a unique name needs its own lock. Acquiring this many at once keeps the log from becoming the bottleneck.
const LOCKS_PER_REQUEST_MAX: usize = 16;
/// Many tasks acquire fewer at once, so that together they hold about this many.
const LOCKS_HELD: usize = 4_096;

pub(super) async fn run(
    arguments: &BenchArgs,
    tasks: u32,
    fleet: &Fleet,
    operator: &mut Operator,
) -> Result<Row, Failure> {
    let (start, cpu_at_start) = (Instant::now(), thread_cpu_time());
    let shared = Rc::new(prepare(arguments, tasks, start)?);
    let mut running = spawn_tasks(&shared, tasks, fleet)?;
    let window = timeout_at(shared.end(), shared.stopped.notified());
    operator.watch(window, || progress(&shared, tasks)).await;
    shared.stop();
    let generator_cpu = (thread_cpu_time() - cpu_at_start).div_duration_f64(start.elapsed());
    drain(&mut running, fleet.timeout(), operator).await;
    if let Some(refusal) = shared.refusal.take() {
        return Err(refusal);
    }
    let mut tally = shared.tally.borrow().clone();
    let now = Instant::now();
    for (due, count) in shared.pace.iter().flat_map(|pace| pace.take_overdue(shared.end())) {
        tally.totals.not_started += count;
        tally.leave_unfinished(due..now, count);
    }
    Ok(Row { tasks, connections: fleet.connections.len(), generator_cpu, tally })
}

fn prepare(arguments: &BenchArgs, tasks: u32, start: Instant) -> anyhow::Result<Shared> {
    let most_locks = if arguments.unique_names { LOCKS_PER_REQUEST_MAX } else { 1 };
    // At a low rate, acquiring all those locks would be a burst that the user didn't ask for.
    let locks_held = arguments.rate.map_or(LOCKS_HELD, |rate| LOCKS_HELD.min(rate as usize));
    Ok(Shared {
        workload: arguments.workload,
        has_unique_names: arguments.unique_names,
        locks_per_request: (locks_held / tasks as usize).clamp(1, most_locks),
        names: Names::new(Host::system().entropy.number() as u32),
        pace: arguments.rate.map(|rate| Pace::new(start, rate)),
        tally: RefCell::new(Tally::new(start + WARMUP..start + WARMUP + arguments.duration)?),
        refusal: Cell::new(None),
        stopped: Notify::new(),
    })
}

fn spawn_tasks(shared: &Rc<Shared>, tasks: u32, fleet: &Fleet) -> anyhow::Result<JoinSet<()>> {
    let mut locks = Vec::new();
    for _ in 0..if shared.workload == Workload::Contend { 1 } else { tasks } {
        locks.push(Rc::new(Lock::new(shared.names.next()?)));
    }
    let mut running = JoinSet::new();
    let places = fleet.connections.iter().cloned().cycle().zip(locks.iter().cloned().cycle());
    for (connection, lock) in places.take(tasks as usize) {
        running.spawn_local(Task { shared: shared.clone(), connection, lock, began: None }.run());
    }
    Ok(running)
}

/// Waits for the tasks for as long as they keep ending. A waiter has no timeout, so the rest are dropped after a long silence.
async fn drain(running: &mut JoinSet<()>, request_timeout: Duration, operator: &mut Operator) {
    // A cycle has two requests.
    let silence_max = request_timeout.saturating_add(GRACE).saturating_mul(2);
    while !operator.is_interrupted() && !running.is_empty() {
        let left = running.len();
        let next = timeout(silence_max, running.join_next());
        if let Some(Err(_)) = operator.watch(next, || format!("waiting for {left} unfinished requests")).await
        {
            break;
        }
    }
    let _ = timeout(GRACE, async { while running.join_next().await.is_some() {} }).await;
    running.shutdown().await;
}

fn progress(shared: &Shared, tasks: u32) -> String {
    let tally = shared.tally.borrow();
    let (elapsed, length) = (tally.window.start.elapsed().as_secs(), tally.duration().as_secs_f64());
    let tasks = counted(tasks as usize, "task");
    match (elapsed as usize).checked_sub(1) {
        None if Instant::now() < tally.window.start => format!("{tasks}, warming up"),
        None => format!("{tasks}, 0 of {length} s"),
        Some(last) => format!(
            "{tasks}, {elapsed} of {length} s: {} {}/s, max {:.1} ms, {} errors",
            tally.second(last).operations,
            shared.workload.unit(),
            millis(tally.slowest),
            tally.totals.errors
        ),
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
