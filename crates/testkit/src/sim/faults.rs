//! Injects random faults into a simulation. Only one fault is active at a time, and each ends after at most 5 s, so the
//! cluster can make progress in between.
//!
//! A membership change has several *steps*: each time, a leader appends or commits a Raft configuration. A step takes
//! only a few milliseconds, so a fault at a random time would rarely hit one. Therefore, some steps trigger a fault
//! themselves.

use std::time::Duration;

use turmoil::Sim;

use super::nodes::{self, MACHINES, Nodes};
use super::{World, draw};

/// The first fault begins after this time, when the cluster is bootstrapped.
const FIRST_FAULT: Duration = Duration::from_secs(2);
/// On average, one of this many steps of a membership change triggers a fault.
const STEPS_PER_FAULT: u64 = 4;
/// Maximum number of faults that steps trigger after `Scenario::fault_time`. Without a limit, they could keep the last
/// membership change from completing.
const LATE_FAULTS_MAX: u32 = 3;

/// Decides when faults begin and end. All times are simulated times since the start of the run.
pub(crate) struct Schedule {
    seed: u64,
    world: World,
    clients: usize,
    /// After this time, only steps of a membership change trigger faults.
    until: Duration,
    /// The start of the next fault.
    next: Duration,
    /// Increases with each decision about a fault, so that each decision gets other random numbers.
    decisions: u64,
    /// The current fault and its end.
    current: Option<(Fault, Duration)>,
    /// The number of faults so far.
    pub(crate) injected: usize,
    /// The number of faults that began after `until`.
    late_faults: u32,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A node loses the connection to all other nodes, but not to clients.
    CutFromPeers { node: usize },
    /// A node loses the connection to all other nodes and to clients.
    CutOff { node: usize },
    /// A node receives messages of other nodes, but they don't receive its messages.
    Muted { node: usize },
    /// A node has a power failure, and loses data without fsync.
    Crash { node: usize },
    /// All nodes have a power failure at the same time.
    CrashAll,
    /// Imitates a pause of a node. Its code keeps running, but all messages to and from it are held back until the
    /// fault ends. Then its clock jumps forward by 500 ms.
    Freeze { node: usize },
    /// The messages of a client are delayed.
    FreezeClient { client: usize },
}

impl Schedule {
    pub(crate) fn new(world: &World) -> Self {
        Self {
            seed: world.scenario.seed,
            world: world.clone(),
            clients: world.scenario.clients,
            until: world.scenario.fault_time,
            next: FIRST_FAULT,
            decisions: 0,
            current: None,
            injected: 0,
            late_faults: 0,
        }
    }

    /// Begins or ends a fault if it is time.
    pub(crate) fn tick(&mut self, sim: &mut Sim<'_>, nodes: &Nodes) {
        let now = sim.elapsed();
        if let Some((fault, end)) = self.current {
            if now >= end {
                self.end(sim, nodes, fault);
                self.current = None;
                self.next = now + self.random_duration(200, 1_500);
            }
            return;
        }
        if now < self.next || now >= self.until {
            return;
        }
        self.decisions += 1;
        let fault = self.choose_fault(self.choose_node(nodes));
        // The last fault ends when the recovery time begins, at the latest.
        let duration = self
            .random_duration(300, 5_000)
            .min(self.until.saturating_sub(now).max(Duration::from_millis(1)));
        self.inject(sim, nodes, fault, duration);
    }

    /// Sometimes injects a fault, because `leader` has just taken a step of a membership change.
    pub(crate) fn on_membership_step(&mut self, sim: &mut Sim<'_>, nodes: &Nodes, leader: usize) {
        self.decisions += 1;
        if self.random(4, STEPS_PER_FAULT) != 0 || self.late_faults >= LATE_FAULTS_MAX {
            return;
        }
        self.late_faults += u32::from(sim.elapsed() >= self.until);
        let fault = match self.random(5, 4) {
            0 => Fault::Crash { node: leader },
            1 => Fault::Crash { node: self.choose_node(nodes) },
            _ => self.choose_fault(leader),
        };
        self.inject(sim, nodes, fault, self.random_duration(100, 2_000));
    }

    /// Begins a fault in place of the current one.
    fn inject(&mut self, sim: &mut Sim<'_>, nodes: &Nodes, fault: Fault, duration: Duration) {
        if let Some((current, _)) = self.current {
            self.end(sim, nodes, current);
        }
        let now = sim.elapsed();
        self.injected += 1;
        self.world.note(now, format!("{fault:?} for {duration:?}"));
        self.begin(sim, nodes, fault);
        self.current = Some((fault, now + duration));
    }

    /// Returns a random number below `below`. It depends only on the seed, on `decisions`, and on `purpose`, an
    /// arbitrary label that gives different numbers within one decision.
    fn random(&self, purpose: u64, below: u64) -> u64 {
        draw(self.seed ^ self.decisions.wrapping_mul(0x517c_c1b7_2722_0a95), purpose) % below
    }

    fn random_duration(&self, min_ms: u64, max_ms: u64) -> Duration {
        Duration::from_millis(min_ms + self.random(3, max_ms - min_ms))
    }

    fn choose_node(&self, nodes: &Nodes) -> usize {
        let in_service = nodes.in_service();
        in_service[self.random(1, in_service.len() as u64) as usize]
    }

    fn choose_fault(&self, node: usize) -> Fault {
        let client = self.random(1, self.clients as u64) as usize;
        match self.random(2, 12) {
            0..=2 => Fault::CutFromPeers { node },
            3 => Fault::CutOff { node },
            4 => Fault::Muted { node },
            5..=6 => Fault::Crash { node },
            7 => Fault::CrashAll,
            8..=9 => Fault::Freeze { node },
            _ => Fault::FreezeClient { client },
        }
    }

    fn peers(&self, node: usize) -> Vec<String> {
        (0..MACHINES).filter(|peer| *peer != node).map(nodes::name).collect()
    }

    fn all_except(&self, node: usize) -> Vec<String> {
        let clients = (0..self.clients).map(super::clients::name);
        self.peers(node).into_iter().chain(clients).collect()
    }

    fn begin(&self, sim: &mut Sim<'_>, nodes: &Nodes, fault: Fault) {
        match fault {
            Fault::CutFromPeers { node } => {
                self.peers(node)
                    .iter()
                    .for_each(|peer| sim.partition(nodes::name(node).as_str(), peer.as_str()));
            }
            Fault::CutOff { node } => {
                let others = self.all_except(node);
                others.iter().for_each(|other| sim.partition(nodes::name(node).as_str(), other.as_str()));
            }
            Fault::Muted { node } => {
                let peers = self.peers(node);
                peers.iter().for_each(|peer| sim.partition_oneway(nodes::name(node).as_str(), peer.as_str()));
            }
            Fault::Crash { node } => nodes.crash(sim, node),
            Fault::CrashAll => (0..MACHINES).for_each(|node| nodes.crash(sim, node)),
            Fault::Freeze { node } => {
                let others = self.all_except(node);
                others.iter().for_each(|other| sim.hold(nodes::name(node).as_str(), other.as_str()));
            }
            Fault::FreezeClient { client } => {
                let name = super::clients::name(client);
                (0..MACHINES).for_each(|node| sim.hold(name.as_str(), nodes::name(node).as_str()));
            }
        }
    }

    fn end(&self, sim: &mut Sim<'_>, nodes: &Nodes, fault: Fault) {
        match fault {
            Fault::CutFromPeers { node } => {
                self.peers(node)
                    .iter()
                    .for_each(|peer| sim.repair(nodes::name(node).as_str(), peer.as_str()));
            }
            Fault::CutOff { node } => {
                let others = self.all_except(node);
                others.iter().for_each(|other| sim.repair(nodes::name(node).as_str(), other.as_str()));
            }
            Fault::Muted { node } => {
                let peers = self.peers(node);
                peers.iter().for_each(|peer| sim.repair_oneway(nodes::name(node).as_str(), peer.as_str()));
            }
            Fault::Crash { node } => nodes.restart(sim, node),
            Fault::CrashAll => (0..MACHINES).for_each(|node| nodes.restart(sim, node)),
            Fault::Freeze { node } => {
                let others = self.all_except(node);
                others.iter().for_each(|other| sim.release(nodes::name(node).as_str(), other.as_str()));
                nodes.skip_time(node, Duration::from_millis(500));
            }
            Fault::FreezeClient { client } => {
                let name = super::clients::name(client);
                (0..MACHINES).for_each(|node| sim.release(name.as_str(), nodes::name(node).as_str()));
            }
        }
    }
}
