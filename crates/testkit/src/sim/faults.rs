//! Injects random faults into a simulation. Only one fault is active at a time, and each ends after at most 5 s, so the
//! cluster can make progress in between.
//!
//! A membership change has several *steps*: each time, a leader appends or commits a Raft configuration. A step takes
//! only a few milliseconds, so a fault at a random time would rarely hit one. Therefore, some steps trigger a fault
//! themselves.

use std::time::Duration;

use super::dice::Dice;
use super::lasting_fault::{INTERRUPTIONS, WALL_JUMPS, kind_of};
use super::machine::{Interruption, Sim, Stop};
use super::node::{name, number};
use super::nodes::{MACHINES, Nodes};
use super::world::World;

/// The first fault begins after this time, when the cluster is bootstrapped.
const FIRST_FAULT: Duration = Duration::from_secs(2);
/// On average, one of this many steps of a membership change triggers a fault.
const STEPS_PER_FAULT: u64 = 4;
/// Maximum number of faults that steps trigger after `Scenario::fault_time`. Without a limit, they could keep the last
/// membership change from completing.
const LATE_FAULTS_MAX: u32 = 3;

/// Decides when faults begin and end. All times are simulated times since the start of the run.
pub(crate) struct Schedule {
    world: World,
    dice: Dice,
    /// The machines of the clients that hold locks.
    clients: Vec<String>,
    /// The start of the next fault.
    next: Duration,
    /// The current fault and its end.
    current: Option<(Fault, Duration)>,
    /// The number of faults that began after `Scenario::fault_time`.
    late_faults: u32,
}

#[derive(Clone, Debug)]
enum Fault {
    /// A node loses the connection to all other nodes, but not to clients.
    CutFromPeers {
        node: usize,
    },
    /// A node or a client loses the connection to all other machines.
    CutOff {
        machine: String,
    },
    /// A node receives messages of other nodes, but they don't receive its messages.
    Muted {
        node: usize,
    },
    Crash {
        node: usize,
        how: Stop,
    },
    /// All nodes have a power failure at the same time.
    CrashAll,
    /// The disks of these nodes are interrupted in the middle of their work. The nodes then start again at once.
    Interrupt {
        nodes: Vec<usize>,
        how: Interruption,
    },
    Freeze {
        node: usize,
    },
    FreezeClient {
        machine: String,
    },
    WallJump {
        node: usize,
        seconds: i64,
    },
}

impl Schedule {
    pub(crate) fn new(world: &World, clients: Vec<String>) -> Self {
        Self {
            world: world.clone(),
            dice: world.dice("faults"),
            clients,
            next: FIRST_FAULT,
            current: None,
            late_faults: 0,
        }
    }

    /// Begins or ends a fault if it is time.
    pub(crate) fn tick(&mut self, sim: &mut Sim, nodes: &Nodes) {
        let (now, scenario) = (sim.elapsed(), self.world.scenario);
        if let Some(leader) = nodes.check_membership() {
            self.on_membership_step(sim, nodes, leader);
        }
        if self.current.as_ref().is_some_and(|(_, end)| now >= *end) {
            self.end(sim, nodes);
            // A leader records a minute of a long lease only if it leads for this long.
            self.next = now
                + if scenario.is_long { self.dice.millis(200, 90_000) } else { self.dice.millis(200, 1_500) };
        }
        if self.current.is_none() && now >= self.next && now < scenario.fault_time {
            // The last fault ends when the recovery time begins, at the latest.
            let duration = self.dice.millis(300, 5_000).min(scenario.fault_time - now);
            self.inject(sim, nodes, self.choose_fault(self.choose_node(nodes)), duration);
        }
    }

    /// Sometimes injects a fault, because `leader` has just taken a step of a membership change.
    fn on_membership_step(&mut self, sim: &mut Sim, nodes: &Nodes, leader: usize) {
        if !self.dice.one_in(STEPS_PER_FAULT) || self.late_faults >= LATE_FAULTS_MAX {
            return;
        }
        self.late_faults += u32::from(sim.elapsed() >= self.world.scenario.fault_time);
        let fault = match self.dice.below(4) {
            0 => self.crash(leader),
            1 => self.crash(self.choose_node(nodes)),
            _ => self.choose_fault(leader),
        };
        self.inject(sim, nodes, fault, self.dice.millis(100, 2_000));
    }

    /// Chooses the leader more often than others, because its faults do most harm.
    fn choose_node(&self, nodes: &Nodes) -> usize {
        nodes.leader().filter(|_| self.dice.one_in(3)).unwrap_or_else(|| self.dice.pick(&nodes.in_service()))
    }

    fn crash(&self, node: usize) -> Fault {
        Fault::Crash { node, how: self.dice.pick(&[Stop::Kill, Stop::PowerFailure]) }
    }

    fn choose_fault(&self, node: usize) -> Fault {
        let machine = self.dice.pick(&self.clients);
        match self.dice.below(20) {
            _ if self.world.scenario.breaks_clocks => Fault::CutOff { machine },
            0..=2 => Fault::CutFromPeers { node },
            3 => Fault::CutOff { machine: name(node) },
            4 => Fault::Muted { node },
            5..=6 => self.crash(node),
            7 => Fault::CrashAll,
            8..=9 => Fault::Interrupt { nodes: vec![node], how: self.dice.pick(&INTERRUPTIONS) },
            10..=11 => {
                Fault::Interrupt { nodes: (0..MACHINES).collect(), how: self.dice.pick(&INTERRUPTIONS) }
            }
            12..=14 => Fault::Freeze { node },
            15 => Fault::WallJump { node, seconds: self.dice.pick(&WALL_JUMPS) },
            16..=17 => Fault::CutOff { machine },
            _ => Fault::FreezeClient { machine },
        }
    }

    /// Begins a fault in place of the current one.
    fn inject(&mut self, sim: &mut Sim, nodes: &Nodes, fault: Fault, duration: Duration) {
        self.end(sim, nodes);
        self.world.note(format!("{fault:?} for {duration:?}"));
        self.world.count(&kind_of(&fault));
        let network = &self.world.network;
        match fault.clone() {
            Fault::CutFromPeers { node } => network.lose_if(move |route, _| {
                number(&route.from)
                    .zip(number(&route.to))
                    .is_some_and(|(from, to)| from == node || to == node)
            }),
            Fault::CutOff { machine } => {
                network.lose_if(move |route, _| route.from == machine || route.to == machine)
            }
            Fault::Muted { node } => network
                .lose_if(move |route, _| number(&route.from) == Some(node) && number(&route.to).is_some()),
            Fault::Crash { node, how } => nodes.hold_down(sim, node, Some(how)),
            Fault::CrashAll => {
                (0..MACHINES).for_each(|node| nodes.hold_down(sim, node, Some(Stop::PowerFailure)))
            }
            Fault::Interrupt { nodes: victims, how } => {
                victims.into_iter().for_each(|node| nodes.disk(node).plan(Some(how)))
            }
            Fault::Freeze { node } => nodes.set_frozen(sim, node, true),
            Fault::FreezeClient { machine } => sim.set_frozen(&machine, true),
            Fault::WallJump { node, seconds } => nodes.set_wall_clock(node, seconds),
        }
        self.current = Some((fault, sim.elapsed() + duration));
    }

    fn end(&mut self, sim: &mut Sim, nodes: &Nodes) {
        self.current = None;
        self.world.network.lose_if(|_, _| false);
        self.clients.iter().for_each(|client| sim.set_frozen(client, false));
        for node in 0..MACHINES {
            nodes.hold_down(sim, node, None);
            nodes.set_frozen(sim, node, false);
            nodes.set_wall_clock(node, 0);
            nodes.disk(node).plan(None);
        }
    }
}
