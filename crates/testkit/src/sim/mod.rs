//! Simulates a cluster and its clients. The same seed always gives the same run.
//!
//! The nodes and the clients run the code of the product. Only the network, the clocks, the random numbers and the
//! disks are simulated, with the help of the crate `turmoil`. A random schedule disconnects, crashes and pauses nodes,
//! and delays the messages of clients. Meanwhile, a simulated admin adds, replaces and removes nodes. At the end, the
//! [`History`] is checked. Start with [`run`].
//!
//! In a [`Scenario::lasting`], faults overlap, and some never end. The run then also checks that the cluster makes
//! progress.

mod admin;
mod clients;
mod devices;
mod duplicating_client;
mod faults;
mod host;
mod lasting;
mod lasting_fault;
mod nodes;
mod progress;
mod voters;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_core::token::Token;
use palisade_fence::admit::{HighWaterMark, admit};
use parking_lot::Mutex;

use crate::history::History;

use self::faults::Schedule;
use self::lasting::LastingSchedule;
use self::nodes::Nodes;
use self::voters::Voters;

pub use self::clients::now;
pub use self::host::{Skew, host};

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub seed: u64,
    /// The number of initial members.
    pub nodes: usize,
    /// Whether an admin adds, replaces and removes nodes. The run then continues until the last change is complete.
    pub changes_members: bool,
    /// Whether faults overlap, and only a majority is healed after `fault_time`.
    pub faults_last: bool,
    /// Whether the first node creates the cluster alone, and the others join it.
    pub grows: bool,
    /// The heartbeat interval and the election timeouts, in percent of their defaults.
    pub timing_percent: u32,
    pub clients: usize,
    /// Faults are injected for this time.
    pub fault_time: Duration,
    /// Afterwards, the run continues without faults for this time.
    pub recovery_time: Duration,
}

impl Scenario {
    /// Returns a scenario with three nodes and five clients, 25 s with faults and 10 s without. The members change
    /// with four of five seeds.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            nodes: 3,
            changes_members: seed % 5 != 4,
            faults_last: false,
            grows: false,
            timing_percent: 100,
            clients: 5,
            fault_time: Duration::from_secs(25),
            recovery_time: Duration::from_secs(10),
        }
    }

    /// Returns a scenario with faults that overlap and last. The seed also chooses the number of nodes and their timeouts.
    pub fn lasting(seed: u64) -> Self {
        let one_in = |count, purpose| draw(seed, purpose).is_multiple_of(count);
        Self {
            seed,
            nodes: if one_in(5, 600) { 5 } else { 3 },
            changes_members: false,
            faults_last: true,
            grows: one_in(5, 601),
            timing_percent: [100, 100, 70, 110][(draw(seed, 602) % 4) as usize],
            clients: 4,
            fault_time: Duration::from_secs(20),
            recovery_time: Duration::from_secs(11),
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// A hash of the [`History`].
    pub trace: u64,
    /// The number of applied log entries.
    pub entries: usize,
    /// The number of grants that clients received.
    pub grants: usize,
    /// The number of grants after `Scenario::fault_time`, including the admin's. 0 is a violation: the cluster didn't
    /// recover.
    pub grants_after_recovery: usize,
    /// The number of writes that the protected resources rejected.
    pub rejected: usize,
    /// The number of injected faults.
    pub faults: usize,
    /// The number of membership changes and leadership transfers that the admin has completed.
    pub changes: usize,
    /// All faults, actions of the admin and new Raft configurations, each with its simulated time.
    pub timeline: Vec<String>,
    /// All errors. Empty if the run was correct.
    pub violations: Vec<String>,
}

/// The state that nodes and clients of a run share.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) history: Arc<Mutex<History>>,
    /// The times at which clients received grants.
    pub(crate) grants: Arc<Mutex<Vec<Duration>>>,
    pub(crate) voters: Arc<Mutex<Voters>>,
    /// The lasting faults that are active now.
    pub(crate) faults: devices::Active,
    /// The nodes that were healed after lasting faults.
    pub(crate) majority: Arc<Mutex<Vec<usize>>>,
    /// A node that `progress.rs` wants to be turned off.
    pub(crate) victim: Arc<Mutex<Option<usize>>>,
    timeline: Arc<Mutex<Vec<String>>>,
    high_water_marks: Arc<Mutex<BTreeMap<LockName, HighWaterMark>>>,
}

impl World {
    fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            history: Arc::default(),
            grants: Arc::default(),
            voters: Arc::default(),
            faults: Arc::default(),
            majority: Arc::default(),
            victim: Arc::default(),
            timeline: Arc::default(),
            high_water_marks: Arc::default(),
        }
    }

    /// Adds an event to the timeline.
    pub(crate) fn note(&self, now: Duration, event: String) {
        self.timeline.lock().push(format!("{:.3}s {event}", now.as_secs_f64()));
    }

    /// Writes to a protected resource. Returns whether it accepted the token.
    pub(crate) fn admit(&self, lock: &LockName, token: Token) -> bool {
        let mut marks = self.high_water_marks.lock();
        let admitted = admit(marks.get(lock).copied(), None, token);
        admitted.map(|mark| marks.insert(lock.clone(), mark)).is_ok()
    }
}

/// Runs a scenario.
pub fn run(scenario: Scenario) -> Report {
    palisade_raft::seed_randomness(scenario.seed);
    align_task_ids();
    let world = World::new(scenario);
    let mut sim = turmoil::Builder::new()
        .rng_seed(scenario.seed)
        // Normally, a run ends earlier, when all clients have finished.
        .simulation_duration(scenario.fault_time + scenario.recovery_time + admin::CHANGE_TIMEOUT)
        .tick_duration(Duration::from_millis(5))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(8))
        .tcp_capacity(4_096)
        .build();
    let nodes = Nodes::start(&mut sim, &world);
    if scenario.changes_members {
        admin::start(&mut sim, &world, &nodes);
    }
    // The last client sends all its requests several times.
    let last = scenario.clients.saturating_sub(1);
    for client in 0..last {
        clients::start(&mut sim, &world, client);
    }
    duplicating_client::start(&mut sim, &world, &nodes, last);
    let (outcome, faults) = if scenario.faults_last {
        progress::start(&mut sim, &world, &nodes);
        let mut schedule = LastingSchedule::new(&world);
        (run_with_lasting_faults(&mut sim, &nodes, &mut schedule), schedule.injected)
    } else {
        let mut schedule = Schedule::new(&world);
        (run_to_end(&mut sim, &nodes, &mut schedule), schedule.injected)
    };
    (0..nodes::MACHINES).for_each(|node| nodes.crash(&mut sim, node));
    let voters = world.voters.lock();
    let mut errors = voters.violations.clone();
    errors.extend(outcome.err().map(|why| format!("the simulation ended: {why}")));
    let history = world.history.lock();
    errors.extend(history.check());
    let recovered = scenario.fault_time;
    let grants_after_recovery = world.grants.lock().iter().filter(|at| **at > recovered).count();
    if grants_after_recovery == 0 {
        errors.push("there were no grants after the last fault".to_owned());
    }
    Report {
        seed: scenario.seed,
        trace: history.hash(),
        entries: history.entries(),
        grants: history.grants(),
        grants_after_recovery,
        rejected: history.rejected(),
        faults,
        changes: voters.changes,
        timeline: world.timeline.lock().clone(),
        violations: errors,
    }
}

/// Advances the simulation until all clients have finished.
fn run_to_end(sim: &mut turmoil::Sim<'_>, nodes: &Nodes, schedule: &mut Schedule) -> turmoil::Result {
    loop {
        nodes.supervise(sim)?;
        schedule.tick(sim, nodes);
        if sim.step()? {
            return Ok(());
        }
        if let Some(leader) = nodes.check_membership(sim.elapsed()) {
            schedule.on_membership_step(sim, nodes, leader);
        }
    }
}

/// Does the same as `run_to_end`, for a [`Scenario::lasting`].
fn run_with_lasting_faults(
    sim: &mut turmoil::Sim<'_>,
    nodes: &Nodes,
    schedule: &mut LastingSchedule,
) -> turmoil::Result {
    loop {
        schedule.tick(sim, nodes);
        nodes.supervise(sim)?;
        if sim.step()? {
            return Ok(());
        }
    }
}

/// Makes runs in the same process repeatable.
///
/// tokio distributes the tasks of a simulated host over shards by their IDs. When the host crashes, tokio drops its
/// tasks shard by shard. The IDs come from one counter for the whole process, so a second run with the same seed would
/// drop them in another order. This function spawns empty tasks until the counter is a multiple of `SHARDS`, so that
/// each run starts with the same shard.
fn align_task_ids() {
    const SHARDS: u64 = 1 << 10;
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return };
    let next = || runtime.spawn(async {}).id().to_string().parse::<u64>().unwrap_or(0);
    while !next().is_multiple_of(SHARDS) {}
}

/// Returns a random number that depends only on its arguments. `purpose` is an arbitrary label: callers pass different
/// values to get independent numbers from the same seed.
pub(crate) fn draw(seed: u64, purpose: u64) -> u64 {
    host::mix(host::mix(seed) ^ purpose.wrapping_mul(0x2545_f491_4f6c_dd1d))
}
