//! Injects faults that overlap and last. At `Scenario::fault_time`, it heals only a majority of the nodes. All other
//! faults stay until the end, and `progress.rs` checks that the cluster works in spite of them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::dice::Dice;
use super::lasting_fault::{Connection, Fault, INTERRUPTIONS, Links, WALL_JUMPS, kind_of};
use super::machine::{Sim, Stop};
use super::node::number;
use super::nodes::{FSYNC, MachineAction, Nodes};
use super::world::World;

/// The number of kinds of faults in `LastingSchedule::choose_fault`.
const KINDS: u64 = 15;

pub(crate) struct LastingSchedule {
    world: World,
    dice: Dice,
    /// The machines of the clients that hold locks.
    clients: Vec<String>,
    /// The kinds of faults of this run. With only a few kinds, those meet each other often.
    kinds: Vec<u64>,
    /// The longest time between the starts of two faults.
    interval_ms: u64,
    /// The start of the next fault. `None` until the cluster has all its voters.
    next: Option<Duration>,
    /// The active faults and their ends.
    active: Vec<(Fault, Duration)>,
    /// The node that has lost or damaged its disk. Only one may, because the others must still be a majority.
    emptied: Option<usize>,
    has_healed: bool,
    injected: usize,
}

impl LastingSchedule {
    pub(crate) fn new(world: &World, clients: Vec<String>) -> Self {
        let dice = world.dice("lasting faults");
        let always = dice.below(KINDS);
        Self {
            world: world.clone(),
            kinds: (0..KINDS).filter(|kind| *kind == always || dice.one_in(2)).collect(),
            interval_ms: 1_000 + dice.below(5_000),
            dice,
            clients,
            next: None,
            active: Vec::new(),
            emptied: None,
            has_healed: false,
            injected: 0,
        }
    }

    /// Begins or ends faults if it is time.
    pub(crate) fn tick(&mut self, sim: &mut Sim, nodes: &Nodes) {
        let (now, scenario) = (sim.elapsed(), self.world.scenario);
        let victim = self.world.victim.lock().take();
        if let Some(node) = victim {
            let is_killed = scenario.only_fails_over && self.dice.one_in(2);
            let how = if is_killed { Stop::Kill } else { Stop::PowerFailure };
            self.begin(sim, nodes, Fault::Down { node, how }, Duration::MAX);
        }
        if now.is_zero() {
            self.apply(sim, nodes);
        }
        if self.has_healed || scenario.only_fails_over {
            return;
        }
        if now >= scenario.fault_time {
            return self.heal_majority(sim, nodes);
        }
        self.end_faults(sim, nodes, |_, end| now >= end);
        match self.next {
            None if !nodes.has_all_voters() => {}
            None if scenario.grows => {
                let down = self.random_time(3_000);
                self.begin(sim, nodes, Fault::LostDisk { node: 0 }, down);
                self.next = Some(now + down);
            }
            // An empty founder that hears from nobody can't know that its cluster exists (docs/internals/spec.md, section 11).
            Some(_) if scenario.grows && !nodes.has_been_called(0) && self.injected == 1 => {}
            None => self.next = Some(now + Duration::from_secs(1)),
            Some(next) if now >= next => {
                let node = self.choose_node(nodes);
                let (fault, time) = (self.choose_fault(node, now), self.random_time(15_000));
                self.begin(sim, nodes, fault, time);
                self.next = Some(now + self.random_time(self.interval_ms));
            }
            Some(_) => {}
        }
    }

    /// Chooses a majority, ends the faults that concern it, and adds one for a node of the minority.
    fn heal_majority(&mut self, sim: &mut Sim, nodes: &Nodes) {
        let count = self.world.scenario.nodes;
        let mut minority = BTreeSet::from_iter(self.emptied);
        while minority.len() < count / 2 {
            minority.insert(self.choose_node(nodes));
        }
        let majority: Vec<usize> = (0..count).filter(|node| !minority.contains(node)).collect();
        self.world.note(format!("heals the machines {majority:?}"));
        self.end_faults(sim, nodes, |fault, _| {
            matches!(fault, Fault::LostDisk { .. }) || !fault.spares(&majority)
        });
        if let Some(node) = minority.last() {
            let fault = self.choose_fault(*node, sim.elapsed());
            if !matches!(fault, Fault::LostDisk { .. } | Fault::FreezeClient { .. }) {
                self.begin(sim, nodes, fault, Duration::MAX);
            }
        }
        *self.world.majority.lock() = majority;
        self.has_healed = true;
    }

    fn begin(&mut self, sim: &mut Sim, nodes: &Nodes, fault: Fault, time: Duration) {
        // An empty founder remembers its cluster only while it runs.
        let restarts_founder =
            matches!(fault, Fault::Down { node: 0, .. } | Fault::Interrupt { node: 0, .. });
        if restarts_founder && self.world.scenario.grows && !nodes.has_data(0) {
            return;
        }
        self.injected += 1;
        self.world.note(format!("begins {fault:?}"));
        self.world.count(&kind_of(&fault));
        match fault {
            Fault::Interrupt { node, how } => nodes.disk(node).plan(Some(how)),
            Fault::FlipBit { node } => {
                self.emptied = Some(node);
                nodes.flip_bit(node);
                if !self.dice.one_in(3) {
                    nodes.stop(sim, node, Stop::Kill);
                }
            }
            Fault::LostDisk { node } => {
                self.emptied = Some(node);
                nodes.enqueue(node, MachineAction::Destroy);
            }
            _ => {}
        }
        self.active.push((fault, sim.elapsed().saturating_add(time)));
        self.apply(sim, nodes);
    }

    fn end_faults(&mut self, sim: &mut Sim, nodes: &Nodes, ends: impl Fn(Fault, Duration) -> bool) {
        let ended: Vec<_> = self.active.extract_if(.., |(fault, end)| ends(*fault, *end)).collect();
        for (fault, _) in &ended {
            self.world.note(format!("ends {fault:?}"));
            match *fault {
                Fault::LostDisk { node } => nodes.start_with_first_command(node),
                Fault::Interrupt { node, .. } => nodes.disk(node).plan(None),
                _ => {}
            }
        }
        if !ended.is_empty() {
            self.apply(sim, nodes);
        }
    }

    /// Brings the network and the machines into the state that the active faults demand.
    fn apply(&self, sim: &mut Sim, nodes: &Nodes) {
        let faults: Vec<Fault> = self.active.iter().map(|(fault, _)| *fault).collect();
        for node in 0..self.world.scenario.nodes {
            let (mut down, mut seconds_ahead) = (None, 0);
            for fault in &faults {
                match *fault {
                    Fault::Down { node: victim, how } if victim == node => down = Some(how),
                    Fault::WallJump { node: victim, seconds } if victim == node => seconds_ahead = seconds,
                    _ => {}
                }
            }
            nodes.hold_down(sim, node, down);
            nodes.set_wall_clock(node, seconds_ahead);
            nodes.set_frozen(sim, node, faults.contains(&Fault::Freeze { node }));
            let disk = nodes.disk(node);
            let usual = FSYNC + self.world.scenario.slowness.flush;
            disk.set_flush_time(
                faults.iter().filter_map(|fault| fault.flush_time(node)).max().unwrap_or(usual),
            );
            disk.set_full(faults.contains(&Fault::FullDisk { node }));
        }
        for (client, machine) in self.clients.iter().enumerate() {
            sim.set_frozen(machine, faults.contains(&Fault::FreezeClient { client }));
        }
        self.apply_to_network(faults);
    }

    fn apply_to_network(&self, faults: Vec<Fault>) {
        let (slowness, delays) = (self.world.scenario.slowness, faults.clone());
        self.world.network.slow_down(move |route| {
            let Some((from, to)) = number(&route.from).zip(number(&route.to)) else {
                return (Duration::ZERO, None);
            };
            let added: Duration = delays.iter().map(|fault| fault.round_trip(from, to)).sum();
            ((slowness.round_trip + added) / 2, slowness.bytes_per_second)
        });
        self.world.network.lose_if(move |route, bytes| {
            let Some((from, to)) = number(&route.from).zip(number(&route.to)) else { return false };
            faults.iter().any(|fault| fault.holds(Connection { from, to, opened: route.opened }, bytes))
        });
    }

    fn random_time(&self, below_ms: u64) -> Duration {
        self.dice.millis(20, 20 + below_ms)
    }

    /// Chooses the leader more often than others, because its faults do most harm.
    fn choose_node(&self, nodes: &Nodes) -> usize {
        let any = self.dice.below(self.world.scenario.nodes as u64) as usize;
        nodes.leader().filter(|_| self.dice.below(3) == 0).unwrap_or(any)
    }

    fn choose_fault(&self, node: usize, now: Duration) -> Fault {
        let count = self.world.scenario.nodes;
        let other = (node + 1 + self.dice.below(count as u64 - 1) as usize) % count;
        let links = match self.dice.below(6) {
            0 => Links::OneWay { from: node, to: other },
            1 => Links::OneWay { from: other, to: node },
            2 => Links::Between(node, other),
            3 => Links::From(node),
            4 => Links::To(node),
            _ => Links::Of(node),
        };
        match self.dice.pick(&self.kinds) {
            0 => Fault::Cut(links),
            1 => Fault::LoseLarge(links),
            2 => Fault::StallConnections { node, at: now },
            3 => Fault::SlowDisk { node, flush: self.random_time(1_500) },
            4 => Fault::HungDisk { node },
            5 => Fault::FullDisk { node },
            6..=7 => Fault::Interrupt { node, how: self.dice.pick(&INTERRUPTIONS) },
            8 if self.emptied.is_none() => Fault::LostDisk { node },
            9 if self.emptied.is_none() => Fault::FlipBit { node },
            10 => Fault::Freeze { node },
            11 => Fault::FreezeClient { client: self.dice.below(self.clients.len() as u64) as usize },
            12 => Fault::WallJump { node, seconds: self.dice.pick(&WALL_JUMPS) },
            13 => Fault::Distant { node, round_trip: self.dice.millis(50, 700) },
            _ => Fault::Down { node, how: self.dice.pick(&[Stop::Kill, Stop::PowerFailure]) },
        }
    }
}
