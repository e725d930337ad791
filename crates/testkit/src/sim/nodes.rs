//! Runs the nodes of a simulation. There is a fixed number of simulated machines, and each can run one node. A
//! machine's storage survives a crash, except for data without fsync. Functions identify a machine and its node by an
//! index from 0.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::Envelope;
use palisade_core::ids::{ClusterName, NodeId, NodeName};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_raft::{Engine, MemoryEngine, MemorySnapshots, Observer, Replica, ReplicaFailure};
use palisade_server::{Failure, InitialMember, Node, NodeStorage, ServerConfig};
use parking_lot::Mutex;
use turmoil::Sim;

use super::devices::Plug;
use super::lasting_fault::Fault;
use super::{Scenario, Skew, World, draw, host};
use crate::history::History;

/// Duration of an fsync.
const FSYNC: Duration = Duration::from_millis(2);
/// The port for clients on each node.
const CLIENT_PORT: u16 = 7_170;
/// The port for other nodes on each node.
const PEER_PORT: u16 = 7_171;

/// The number of machines on which nodes can run. Each has its own name and addresses.
pub(crate) const MACHINES: usize = 8;

#[derive(Clone)]
pub(crate) struct Nodes {
    world: World,
    machines: Arc<[Mutex<Machine>; MACHINES]>,
}

/// An action of the admin on a machine. The admin runs inside the simulation, and can't start or stop hosts from there.
/// So it queues the action, and `Nodes::supervise` executes it between two steps of the simulation.
pub(crate) enum MachineAction {
    /// Starts a node that joins the cluster through these machines. The list is empty for an initial member.
    Start { join: Vec<usize> },
    /// Turns the machine off, and erases its disk.
    Destroy,
}

struct Machine {
    /// The storage of the log. A power failure replaces it by a copy with only the data that an fsync has saved.
    engine: Arc<MemoryEngine>,
    snapshots: MemorySnapshots,
    skew: Arc<Skew>,
    /// The number of starts so far. After each start, the node gets other random numbers.
    starts: u64,
    join: Vec<usize>,
    actions: Vec<MachineAction>,
    /// The node should run: it was started and not destroyed since. This stays true during a power failure.
    is_in_service: bool,
    has_power: bool,
    /// `None` while the node doesn't run.
    replica: Option<Replica>,
    /// The reason why the node has just ended.
    failure: Option<Failure>,
}

impl Machine {
    fn new(starts: u64) -> Self {
        Self {
            engine: Arc::new(MemoryEngine::new(FSYNC)),
            snapshots: MemorySnapshots::default(),
            skew: Arc::default(),
            starts,
            join: Vec::new(),
            actions: Vec::new(),
            is_in_service: false,
            has_power: false,
            replica: None,
            failure: None,
        }
    }
}

/// Returns the host name of a node.
pub(crate) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// Returns the address of a node for clients.
pub(crate) fn client_address(node: usize) -> String {
    format!("{}:{CLIENT_PORT}", name(node))
}

fn peer_address(node: usize) -> String {
    format!("{}:{PEER_PORT}", name(node))
}

impl Nodes {
    /// Creates all machines, and starts the initial members.
    pub(crate) fn start(sim: &mut Sim<'_>, world: &World) -> Self {
        let machines = Arc::new(std::array::from_fn(|_| Mutex::new(Machine::new(0))));
        let nodes = Self { world: world.clone(), machines };
        for node in 0..MACHINES {
            let shared = nodes.clone();
            sim.host(name(node), move || shared.clone().run(node));
            sim.crash(name(node));
        }
        (0..world.scenario.nodes).for_each(|node| nodes.start_with_first_command(node));
        nodes
    }

    /// Starts one of the first nodes as at the beginning of the run.
    pub(crate) fn start_with_first_command(&self, node: usize) {
        let Scenario { grows, nodes, .. } = self.world.scenario;
        let join = (0..nodes).filter(|other| grows && node > 0 && *other != node).collect();
        self.enqueue(node, MachineAction::Start { join });
    }

    /// Runs the node of the machine with the index `number`. If the node shuts down, this stores the reason for
    /// `supervise`, and waits until the machine is turned off.
    async fn run(self, number: usize) -> turmoil::Result {
        let mut config = config(number, self.world.scenario)?;
        let plug = Plug { node: number, active: self.world.faults.clone() };
        self.update_disk(number);
        let (host, storage) = {
            let mut machine = self.machines[number].lock();
            machine.starts += 1;
            config.join = machine.join.iter().copied().map(peer_address).collect();
            let seed = draw(draw(self.world.scenario.seed, number as u64 + 1), machine.starts);
            let storage = NodeStorage {
                engine: machine.engine.clone(),
                snapshots: plug.snapshots(machine.snapshots.clone()),
            };
            let host = host(seed, machine.skew.clone());
            (palisade_host::Host { net: plug.net(host.net), ..host }, storage)
        };
        let recorder = HistoryRecorder { node: name(number), history: self.world.history.clone() };
        let disk = storage.engine.failed();
        let mut node = match Node::start_tapped(config, host, storage, Box::new(recorder)).await {
            Err(_) if disk.borrow().is_some() => return std::future::pending().await,
            started => started?,
        };
        self.machines[number].lock().replica = Some(node.replica().clone());
        let failure = node.failed().await;
        self.machines[number].lock().failure = Some(failure);
        std::future::pending().await
    }

    pub(crate) fn enqueue(&self, node: usize, action: MachineAction) {
        self.machines[node].lock().actions.push(action);
    }

    /// Executes the queued actions, and turns off nodes that have shut down. A node may only shut down because the
    /// admin has removed it from the cluster, or because its disk has failed. For any other reason, this returns an error.
    pub(crate) fn supervise(&self, sim: &mut Sim<'_>) -> Result<(), String> {
        for (node, machine) in self.machines.iter().enumerate() {
            let failure = machine.lock().failure.take();
            if machine.lock().engine.failed().borrow().is_some() {
                // The node needs a few steps to notice the failed write, unless it hasn't started.
                let has_started = machine.lock().replica.is_some();
                if !has_started || matches!(failure, Some(Failure::Replica(ReplicaFailure::Storage(_)))) {
                    self.crash(sim, node);
                    self.restart(sim, node);
                }
            } else if let Some(failure) = failure {
                if !matches!(failure, Failure::Join(_)) || !self.world.voters.lock().was_removed(&name(node))
                {
                    return Err(format!("{} has ended: {failure}", name(node)));
                }
                self.world.note(sim.elapsed(), format!("{} has ended", name(node)));
                self.enqueue(node, MachineAction::Destroy);
            }
            let actions = std::mem::take(&mut machine.lock().actions);
            for action in actions {
                match action {
                    MachineAction::Start { join } => {
                        machine.lock().join = join;
                        machine.lock().is_in_service = true;
                        self.restart(sim, node);
                    }
                    MachineAction::Destroy => {
                        self.crash(sim, node);
                        let mut machine = machine.lock();
                        *machine = Machine::new(machine.starts);
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the Raft configuration of each node that considers itself the leader. Returns a leader that has just
    /// appended or committed a new configuration, if there is one.
    pub(crate) fn check_membership(&self, now: Duration) -> Option<usize> {
        let mut changing = None;
        for (node, machine) in self.machines.iter().enumerate() {
            if let Some(replica) = &machine.lock().replica
                && replica.leadership().borrow().leads
                && let Some(step) = self.world.voters.lock().observe(replica)
            {
                self.world.note(now, format!("{} has {step}", name(node)));
                changing = Some(node);
            }
        }
        changing
    }

    pub(crate) fn in_service(&self) -> Vec<usize> {
        (0..MACHINES).filter(|node| self.machines[*node].lock().is_in_service).collect()
    }

    /// Returns the node ID on the disk of a machine.
    pub(crate) fn id(&self, node: usize) -> Option<NodeId> {
        self.machines[node].lock().engine.identity().map(|identity| identity.node)
    }

    /// Simulates a power failure. Data without fsync is lost.
    pub(crate) fn crash(&self, sim: &mut Sim<'_>, node: usize) {
        let mut machine = self.machines[node].lock();
        if std::mem::take(&mut machine.has_power) {
            (machine.replica, machine.failure) = (None, None);
            sim.crash(name(node));
            machine.engine = Arc::new(machine.engine.crash());
        }
    }

    /// Starts a node that is in service, unless it runs or a fault keeps its power off.
    pub(crate) fn restart(&self, sim: &mut Sim<'_>, node: usize) {
        let mut machine = self.machines[node].lock();
        let is_off = self.world.faults.lock().contains(&Fault::PowerOff { node });
        if machine.is_in_service && !is_off && !std::mem::replace(&mut machine.has_power, true) {
            sim.bounce(name(node));
        }
    }

    /// Sets the duration of a machine's flushes according to the active faults.
    pub(crate) fn update_disk(&self, node: usize) {
        let slowest = self.world.faults.lock().iter().filter_map(|fault| fault.flush_time(node)).max();
        self.machines[node].lock().engine.set_delay(slowest.unwrap_or(FSYNC));
    }

    /// Makes the writes of a running node fail, until it restarts.
    pub(crate) fn fail_disk(&self, node: usize) {
        let machine = self.machines[node].lock();
        if machine.has_power {
            machine.engine.fail("a simulated error");
        }
    }

    /// Returns a number that changes with each start of a node, or `None` if the node doesn't run.
    pub(crate) fn process(&self, node: usize) -> Option<u64> {
        let machine = self.machines[node].lock();
        machine.replica.is_some().then_some(machine.starts)
    }

    /// Returns whether a node runs, and a cluster that it isn't a member of has called it.
    pub(crate) fn has_been_called(&self, node: usize) -> bool {
        self.machines[node]
            .lock()
            .replica
            .as_ref()
            .is_some_and(|replica| replica.credentials().has_met_stranger())
    }

    /// Returns whether the disk of a node has a vote or an entry.
    pub(crate) fn has_data(&self, node: usize) -> bool {
        self.machines[node]
            .lock()
            .engine
            .load()
            .is_ok_and(|stored| stored.vote.is_some() || stored.log.is_some())
    }

    /// Returns a node that considers itself the leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |replica: &Replica| replica.leadership().borrow().leads;
        self.machines.iter().position(|machine| machine.lock().replica.as_ref().is_some_and(leads))
    }

    /// Returns whether each of the first nodes knows that they all vote.
    pub(crate) fn has_all_voters(&self) -> bool {
        let count = self.world.scenario.nodes;
        self.machines[..count].iter().all(|machine| {
            let members = machine.lock().replica.as_ref().map(Replica::membership);
            members.is_some_and(|members| {
                members.voters.len() == count && members.is_committed && !members.is_joint
            })
        })
    }

    /// Sets the clock of a node forward, as after a pause.
    pub(crate) fn skip_time(&self, node: usize, time: Duration) {
        self.machines[node].lock().skew.add(time);
    }
}

fn config(node: usize, scenario: Scenario) -> Result<ServerConfig, Box<dyn std::error::Error>> {
    let count = if scenario.grows { 1 } else { scenario.nodes };
    let members = (0..count).map(|member| {
        Ok(InitialMember { name: NodeName::new(&name(member))?, peer_address: peer_address(member) })
    });
    let members = members.collect::<Result<Vec<_>, palisade_core::ids::NameError>>()?;
    let mut config = ServerConfig::new(NodeName::new(&name(node))?, ClusterName::new("sim")?, members);
    config.listen = format!("0.0.0.0:{CLIENT_PORT}");
    config.advertise = Some(client_address(node));
    config.peer_listen = format!("0.0.0.0:{PEER_PORT}");
    config.peer_advertise = Some(peer_address(node));
    config.insecure = true;
    let timing = &mut config.timing;
    for time in [&mut timing.heartbeat, &mut timing.election_min, &mut timing.election_max] {
        *time = *time * scenario.timing_percent / 100;
    }
    // Small values, so that there are snapshots, comparisons of hashes and automatic replacements during a run.
    config.snapshot_every = 150;
    config.keep_log = 50;
    config.compare_every = COMPARE_EVERY;
    config.replace_after = Duration::from_secs(4);
    Ok(config)
}

/// Reports all entries to the history, and sometimes the whole lock table.
struct HistoryRecorder {
    node: String,
    history: Arc<Mutex<History>>,
}

/// The lock tables of the nodes are compared whenever the log index is a multiple of this number.
const COMPARE_EVERY: u64 = 64;

impl Observer for HistoryRecorder {
    fn applied(&mut self, at: EntryMeta, _: &Envelope, applied: &Applied, table: &LockTable) {
        let mut history = self.history.lock();
        history.applied(&self.node, at.index, &applied.events);
        if at.index.0.is_multiple_of(COMPARE_EVERY) {
            history.state(&self.node, table);
        }
    }

    fn installed(&mut self, table: &LockTable) {
        self.history.lock().state(&self.node, table);
    }
}
