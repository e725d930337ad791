//! Runs the nodes of a simulation, as their supervisor and their admin would. There is a fixed number of simulated machines, and
//! each can run one node. Functions identify a machine and its node by an index from 0.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_raft::{Replica, ReplicaFailure};
use palisade_server::Failure;
use parking_lot::Mutex;

use super::dice::Dice;
use super::machine::{Interruption, Outcome, Sim, SimDisk, Stop, WallOffset};
use super::node::{self, name};
use super::scenario::Scenario;
use super::world::World;

/// Duration of an fsync.
pub(crate) const FSYNC: Duration = Duration::from_millis(2);
/// The number of machines on which nodes can run. Each has its own name and addresses.
pub(crate) const MACHINES: usize = 8;

/// A former leader can see the log of its successor just before its replication stops. A debug build of openraft panics then. A
/// release build reads no entry, notices the new leader, and sends nothing (`replication/stream_state.rs` in openraft).
const HARMLESS_ASSERTION: &str = "read_log_entries received reversed range";

#[derive(Clone)]
pub(crate) struct Nodes {
    world: World,
    machines: Arc<[Mutex<Machine>; MACHINES]>,
}

/// An action of the admin on a machine. The admin runs inside the simulation, and can't start or stop processes from there.
/// So it queues the action, and `Nodes::supervise` executes it between two steps of the simulation.
pub(crate) enum MachineAction {
    /// Starts a node that joins the cluster through these machines. The list is empty for an initial member.
    Start { join: Vec<usize> },
    /// Turns the machine off, and erases its disk.
    Destroy,
    /// Stops the node and keeps it from starting, or ends that with `None`.
    HoldDown(Option<Stop>),
}

/// Why a node has ended by itself.
enum Exit {
    NotStarted { why: String, is_disk_full: bool },
    Failed(Failure),
}

struct Machine {
    dice: Dice,
    disk: SimDisk,
    wall: WallOffset,
    /// A fault keeps the node from running.
    is_held_down: bool,
    is_frozen: bool,
    /// The number of starts and freezes so far.
    interruptions: u64,
    actions: Vec<MachineAction>,
    /// `Some` while the node should run: it was started and not destroyed since.
    service: Option<Service>,
    has_process: bool,
    /// `None` while the node doesn't run.
    replica: Option<Replica>,
    exit: Option<Exit>,
}

#[derive(Default)]
struct Service {
    join: Vec<usize>,
    /// `None` until the node has started for the first time.
    id: Option<NodeId>,
    /// The disk has a vote.
    has_data: bool,
    /// A bit on the disk was flipped, so the node may refuse to start.
    is_damaged: bool,
}

fn new_disk(dice: &Dice) -> SimDisk {
    SimDisk::new(Dice::new(dice.next(), "disk"), FSYNC)
}

impl Nodes {
    /// Creates all machines. The first call of `supervise` starts the initial members.
    pub(crate) fn new(world: &World) -> Self {
        let machine = |node| {
            let dice = world.dice(&name(node));
            Mutex::new(Machine {
                disk: new_disk(&dice),
                dice,
                wall: WallOffset::default(),
                is_held_down: false,
                is_frozen: false,
                interruptions: 0,
                actions: Vec::new(),
                service: None,
                has_process: false,
                replica: None,
                exit: None,
            })
        };
        let nodes = Self { world: world.clone(), machines: Arc::new(std::array::from_fn(machine)) };
        (0..world.scenario.nodes).for_each(|node| nodes.start_with_first_command(node));
        nodes
    }

    /// Starts one of the first nodes as at the beginning of the run.
    pub(crate) fn start_with_first_command(&self, node: usize) {
        let Scenario { grows, nodes, .. } = self.world.scenario;
        let join = (0..nodes).filter(|other| grows && node > 0 && *other != node).collect();
        self.enqueue(node, MachineAction::Start { join });
    }

    pub(crate) fn enqueue(&self, node: usize, action: MachineAction) {
        self.machines[node].lock().actions.push(action);
    }

    /// Handles the nodes that have ended, executes the queued actions, and starts the nodes that should run. Fails if a node has
    /// ended without a good reason.
    pub(crate) fn supervise(&self, sim: &mut Sim) -> Result<(), String> {
        for (node, machine) in self.machines.iter().enumerate() {
            self.handle_exit(sim, node)?;
            let actions = std::mem::take(&mut machine.lock().actions);
            for action in actions {
                match action {
                    MachineAction::Start { join } => {
                        machine.lock().service = Some(Service { join, ..Service::default() })
                    }
                    MachineAction::HoldDown(how) => self.hold_down(sim, node, how),
                    MachineAction::Destroy => {
                        self.stop(sim, node, Stop::PowerFailure);
                        let mut machine = machine.lock();
                        let disk = new_disk(&machine.dice);
                        disk.copy_faults_of(&machine.disk);
                        (machine.service, machine.disk) = (None, disk);
                    }
                }
            }
            let machine = &mut *machine.lock();
            let Some(service) = &mut machine.service else { continue };
            // A node saves its vote before it accepts entries.
            service.has_data = service.has_data
                || machine.replica.as_ref().is_some_and(|replica| replica.status().applied.0 > 0);
            if !machine.is_held_down && !std::mem::replace(&mut machine.has_process, true) {
                machine.interruptions += 1;
                let main = self.clone().run(node, service.join.clone());
                sim.start_server(&name(node), self.world.scenario.node_speed(&name(node)), main);
                sim.set_frozen(&name(node), machine.is_frozen);
            }
        }
        Ok(())
    }

    /// Fails if a task of a node or a client has panicked.
    pub(crate) fn handle_panics(&self, sim: &mut Sim) -> Result<(), String> {
        for (machine, message) in std::mem::take(&mut sim.panics) {
            let node = node::number(&machine).filter(|_| message.contains(HARMLESS_ASSERTION));
            self.stop(sim, node.ok_or(format!("{machine} {message}"))?, Stop::Kill);
            self.world.count("node: failed the harmless assertion");
        }
        Ok(())
    }

    /// A node may only end because the admin has removed it from the cluster, or because its disk has failed or is damaged.
    fn handle_exit(&self, sim: &mut Sim, node: usize) -> Result<(), String> {
        let (exit, struck, is_damaged) = {
            let mut machine = self.machines[node].lock();
            let is_damaged = machine.service.as_ref().is_some_and(|service| service.is_damaged);
            (machine.exit.take(), machine.disk.struck(), is_damaged)
        };
        let has_failed = struck.is_some();
        let (event, how) = match (struck, exit) {
            (Some(Interruption::Stop(Stop::Kill)), _) => ("was killed during a write", Stop::Kill),
            (Some(Interruption::Stop(how)), _) => ("lost power during a write", how),
            (_, None) => return Ok(()),
            (_, Some(Exit::NotStarted { is_disk_full, .. })) if has_failed || is_disk_full => {
                ("could not write at its start", Stop::Kill)
            }
            (_, Some(Exit::NotStarted { .. })) if is_damaged => {
                self.enqueue(node, MachineAction::Destroy);
                self.start_with_first_command(node);
                ("refused its damaged data", Stop::Kill)
            }
            (_, Some(Exit::Failed(Failure::Replica(ReplicaFailure::Storage(_)))))
                if has_failed || is_damaged =>
            {
                ("ended after an error of its disk", Stop::Kill)
            }
            (_, Some(Exit::Failed(Failure::Join(_))))
                if self.world.voters.lock().was_removed(&name(node)) =>
            {
                self.enqueue(node, MachineAction::Destroy);
                ("ended after its removal", Stop::Kill)
            }
            (_, Some(Exit::NotStarted { why, .. })) => {
                return Err(format!("{} does not start: {why}", name(node)));
            }
            (_, Some(Exit::Failed(why))) => return Err(format!("{} has ended: {why}", name(node))),
        };
        self.world.note(format!("{} {event}", name(node)));
        self.world.count(&format!("node: {event}"));
        self.stop(sim, node, how);
        Ok(())
    }

    /// The process of a node. If the node ends, this stores the reason for `supervise`, and waits until it is stopped.
    async fn run(self, number: usize, join: Vec<usize>) -> Outcome {
        let machine = &self.machines[number];
        let (host, disk) = {
            let machine = machine.lock();
            let dice = Dice::new(machine.dice.next(), "entropy");
            (self.world.host(&name(number), dice, machine.wall.clone()), Arc::new(machine.disk.clone()))
        };
        let mut started = node::start(&self.world, number, &join, host, disk).await;
        let exit = match &mut started {
            Ok(node) => {
                machine.lock().replica = Some(node.replica().clone());
                machine.lock().service.iter_mut().for_each(|service| service.id = Some(node.id()));
                if join.is_empty() && !(0..MACHINES).any(|node| self.has_data(node)) {
                    tokio::spawn(node.init());
                }
                Exit::Failed(node.failed().await)
            }
            Err(why) => {
                Exit::NotStarted { why: why.to_string(), is_disk_full: machine.lock().disk.is_full() }
            }
        };
        machine.lock().exit = Some(exit);
        std::future::pending().await
    }

    /// Stops the process of a node. `supervise` starts it again, unless it is held down.
    pub(crate) fn stop(&self, sim: &mut Sim, node: usize, how: Stop) {
        sim.stop(&name(node), how);
        let mut machine = self.machines[node].lock();
        (machine.has_process, machine.replica, machine.exit) = (false, None, None);
        machine.disk.restart(how);
    }

    /// Stops a node and keeps it from starting, or ends that with `None`.
    pub(crate) fn hold_down(&self, sim: &mut Sim, node: usize, how: Option<Stop>) {
        let was_held_down = std::mem::replace(&mut self.machines[node].lock().is_held_down, how.is_some());
        if let Some(how) = how.filter(|_| !was_held_down) {
            self.stop(sim, node, how);
        }
    }

    pub(crate) fn set_frozen(&self, sim: &mut Sim, node: usize, is_frozen: bool) {
        let mut machine = self.machines[node].lock();
        machine.interruptions += u64::from(is_frozen);
        machine.is_frozen = is_frozen;
        sim.set_frozen(&name(node), is_frozen);
    }

    pub(crate) fn disk(&self, node: usize) -> SimDisk {
        self.machines[node].lock().disk.clone()
    }

    pub(crate) fn replica(&self, node: usize) -> Option<Replica> {
        self.machines[node].lock().replica.clone()
    }

    pub(crate) fn flip_bit(&self, node: usize) {
        let machine = &mut *self.machines[node].lock();
        if let (Some(service), Some(path)) = (&mut machine.service, machine.disk.flip_bit()) {
            service.is_damaged = true;
            self.world.note(format!("a bit of {} has flipped", path.display()));
        }
    }

    pub(crate) fn set_wall_clock(&self, node: usize, seconds_ahead: i64) {
        self.machines[node].lock().wall.store(seconds_ahead * 1_000_000, Ordering::Relaxed);
    }

    /// Checks the Raft configuration of each node that considers itself the leader. Returns a leader that has just
    /// appended or committed a new configuration, if there is one.
    pub(crate) fn check_membership(&self) -> Option<usize> {
        let mut changing = None;
        for (node, machine) in self.machines.iter().enumerate() {
            if let Some(replica) = &machine.lock().replica
                && replica.leadership().borrow().leads
                && let Some(step) = self.world.voters.lock().observe(replica)
            {
                self.world.note(format!("{} has {step}", name(node)));
                changing = Some(node);
            }
        }
        changing
    }

    pub(crate) fn in_service(&self) -> Vec<usize> {
        (0..MACHINES).filter(|node| self.machines[*node].lock().service.is_some()).collect()
    }

    /// Returns the node ID on the disk of a machine.
    pub(crate) fn id(&self, node: usize) -> Option<NodeId> {
        self.machines[node].lock().service.as_ref()?.id
    }

    /// Returns a number that changes with each start and freeze of a node, or `None` if the node doesn't run.
    pub(crate) fn process(&self, node: usize) -> Option<u64> {
        let machine = self.machines[node].lock();
        (machine.replica.is_some() && !machine.is_frozen).then_some(machine.interruptions)
    }

    /// Returns whether a node runs, and a cluster that it isn't a member of has called it.
    pub(crate) fn has_been_called(&self, node: usize) -> bool {
        self.machines[node]
            .lock()
            .replica
            .as_ref()
            .is_some_and(|replica| replica.credentials().has_met_stranger())
    }

    /// Returns whether the disk of a node is known to have a vote.
    pub(crate) fn has_data(&self, node: usize) -> bool {
        self.machines[node].lock().service.as_ref().is_some_and(|service| service.has_data)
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
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the fault returns together with the next one, and two nodes fail at once (seed 2679).
    #[test]
    fn a_new_disk_has_the_lasting_faults_of_its_machine() {
        let world = World::new(Scenario::new(0));
        let (mut sim, nodes) = (Sim::new(0, world.network.clone()), Nodes::new(&world));
        nodes.disk(0).set_full(true);
        nodes.enqueue(0, MachineAction::Destroy);
        assert_eq!(nodes.supervise(&mut sim), Ok(()));
        assert!(nodes.disk(0).is_full());
    }
}
