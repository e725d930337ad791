//! Simulates a cluster and its clients. The same seed always gives the same run.
//!
//! The nodes and the clients run the code of the product, including the log engine and the snapshot files. Only the `machine`s
//! are simulated: network, clocks, random numbers and disks. A random schedule disconnects, crashes and freezes them, while the
//! `workload` uses the whole API, and an admin adds, replaces and removes nodes. At the end, the
//! [`History`](crate::history::History) is checked. Start with [`run`].
//!
//! In a [`Scenario::lasting`], faults overlap, and some never end. The run then also checks that the cluster makes
//! progress. In a [`Scenario::slow`], it checks that slow links and disks cost no lock in a failover. A
//! [`Scenario::partition`] has no random faults, but one pattern of cut links. [`Scenario::dns`],
//! [`Scenario::lagging`] and [`Scenario::rollback`] follow a fixed script.

mod admin;
mod cuts;
mod dice;
mod dns;
mod faults;
mod lagging;
mod lasting;
mod lasting_fault;
mod machine;
mod node;
mod nodes;
mod partition;
mod progress;
mod rollback;
mod scenario;
mod script;
mod storage;
mod voters;
mod workload;
mod world;

use std::collections::BTreeMap;

use self::faults::Schedule;
use self::lasting::LastingSchedule;
use self::machine::Sim;
use self::nodes::Nodes;
use self::world::World;

pub use self::cuts::Cuts;
pub use self::machine::now;
pub use self::scenario::{DNS_CASES, ROLLBACK_CASES, SLOW_CASES, Scenario, Script, Slowness};
pub use self::storage::crash_storage;

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// A hash of the history.
    pub trace: u64,
    /// The number of applied log entries.
    pub entries: usize,
    /// The number of calls that were checked.
    pub calls: usize,
    /// How often each kind of fault, command and reply occurred.
    pub counts: BTreeMap<String, usize>,
    /// All faults, actions of the admin and new Raft configurations, each with its simulated time.
    pub timeline: Vec<String>,
    /// All errors. Empty if the run was correct.
    pub violations: Vec<String>,
}

/// Runs a scenario.
pub fn run(scenario: Scenario) -> Report {
    palisade_raft::seed_randomness(scenario.seed);
    align_task_ids();
    let world = World::new(scenario);
    let mut sim = Sim::new(scenario.seed, world.network.clone());
    let nodes = Nodes::new(&world);
    if scenario.changes_members {
        admin::start(&mut sim, &world, &nodes);
    }
    let outcome = if let Some(cuts) = scenario.cuts {
        partition::start(&mut sim, &world, &nodes, cuts);
        run_to_end(&mut sim, &nodes, scenario, |_| {})
    } else if let Some(script) = scenario.script {
        match script {
            Script::Dns => script::start(&mut sim, &world, &nodes, dns::play),
            Script::Lagging => script::start(&mut sim, &world, &nodes, lagging::play),
            Script::Rollback => script::start(&mut sim, &world, &nodes, rollback::play),
        }
        run_to_end(&mut sim, &nodes, scenario, |_| {})
    } else if scenario.faults_last {
        let clients = workload::start(&mut sim, &world, &nodes);
        progress::start(&mut sim, &world, &nodes);
        let mut schedule = LastingSchedule::new(&world, clients);
        run_to_end(&mut sim, &nodes, scenario, |sim| schedule.tick(sim, &nodes))
    } else {
        let clients = workload::start(&mut sim, &world, &nodes);
        let mut schedule = Schedule::new(&world, clients);
        run_to_end(&mut sim, &nodes, scenario, |sim| schedule.tick(sim, &nodes))
    };
    (0..nodes::MACHINES).for_each(|node| nodes.stop(&mut sim, node, machine::Stop::PowerFailure));
    drop(sim);
    let mut violations = world.voters.lock().violations.clone();
    violations.extend(outcome.err().map(|why| format!("the simulation ended: {why}")));
    let history = world.history.lock();
    let mut verdict = history.check();
    violations.append(&mut verdict.violations);
    if world.grants.lock().iter().all(|at| *at <= scenario.fault_time) {
        violations.push("there were no grants after the last fault".to_owned());
    }
    verdict.counts.append(&mut world.counts.lock());
    Report {
        seed: scenario.seed,
        trace: history.hash(),
        entries: history.entries(),
        calls: history.calls().len(),
        counts: verdict.counts,
        timeline: world.timeline.lock().clone(),
        violations,
    }
}

/// Advances the simulation until all clients have finished.
fn run_to_end(
    sim: &mut Sim,
    nodes: &Nodes,
    scenario: Scenario,
    mut inject_faults: impl FnMut(&mut Sim),
) -> Result<(), String> {
    while sim.elapsed() < scenario.end() + admin::CHANGE_TIMEOUT {
        inject_faults(sim);
        nodes.supervise(sim)?;
        let has_finished = sim.step()?;
        nodes.handle_panics(sim)?;
        if has_finished {
            return Ok(());
        }
    }
    Err("a client has not finished in time".to_owned())
}

/// Makes runs in the same process repeatable.
///
/// tokio distributes the tasks of a simulated process over shards by their IDs. When the process stops, tokio drops its
/// tasks shard by shard. The IDs come from one counter for the whole process, so a second run with the same seed would
/// drop them in another order. This function spawns empty tasks until the counter is a multiple of `SHARDS`, so that
/// each run starts with the same shard.
fn align_task_ids() {
    const SHARDS: u64 = 1 << 10;
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return };
    let next = || runtime.spawn(async {}).id().to_string().parse::<u64>().unwrap_or(0);
    while !next().is_multiple_of(SHARDS) {}
}
