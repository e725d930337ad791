//! Injects faults that overlap and last. At `Scenario::fault_time`, it heals only a majority of the nodes. All other
//! faults stay until the end, and `progress.rs` checks that the cluster works in spite of them.

use std::collections::BTreeSet;
use std::time::Duration;

use turmoil::Sim;

use super::lasting_fault::{Fault, Links};
use super::nodes::{self, MachineAction, Nodes};
use super::{World, draw};

/// The number of kinds of faults in `LastingSchedule::choose_fault`.
const KINDS: u64 = 9;

pub(crate) struct LastingSchedule {
    world: World,
    /// The number of random numbers drawn so far. It is an input of the next one.
    draws: u64,
    /// The kinds of faults of this run. With only a few kinds, those meet each other often.
    kinds: Vec<u64>,
    /// The longest time between the starts of two faults.
    interval_ms: u64,
    /// The start of the next fault. `None` until the cluster has all its voters.
    next: Option<Duration>,
    /// The active faults and their ends.
    active: Vec<(Fault, Duration)>,
    /// The links that turmoil has cut, as sender and receiver.
    cut: BTreeSet<(usize, usize)>,
    /// The node that has lost its disk. Only one may, because the others must still be a majority.
    emptied: Option<usize>,
    has_healed: bool,
    pub(crate) injected: usize,
}

impl LastingSchedule {
    pub(crate) fn new(world: &World) -> Self {
        let number = |purpose| draw(world.scenario.seed, 20_000 + purpose);
        let always = number(KINDS) % KINDS;
        Self {
            world: world.clone(),
            draws: 0,
            kinds: (0..KINDS).filter(|kind| *kind == always || number(*kind).is_multiple_of(2)).collect(),
            interval_ms: 1_000 + number(KINDS + 1) % 6_000,
            next: None,
            active: Vec::new(),
            cut: BTreeSet::new(),
            emptied: None,
            has_healed: false,
            injected: 0,
        }
    }

    /// Begins or ends faults if it is time.
    pub(crate) fn tick(&mut self, sim: &mut Sim<'_>, nodes: &Nodes) {
        let (now, scenario) = (sim.elapsed(), self.world.scenario);
        let victim = self.world.victim.lock().take();
        if let Some(node) = victim {
            self.begin(sim, nodes, Fault::PowerOff { node }, Duration::MAX);
        }
        if self.has_healed {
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
            // An empty founder that hears from nobody can't know that its cluster exists (docs/spec.md, section 11).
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
    fn heal_majority(&mut self, sim: &mut Sim<'_>, nodes: &Nodes) {
        let count = self.world.scenario.nodes;
        let mut minority = BTreeSet::from_iter(self.emptied);
        while minority.len() < count / 2 {
            minority.insert(self.choose_node(nodes));
        }
        let majority: Vec<usize> = (0..count).filter(|node| !minority.contains(node)).collect();
        self.world.note(sim.elapsed(), format!("heals the machines {majority:?}"));
        self.end_faults(sim, nodes, |fault, _| {
            matches!(fault, Fault::LostDisk { .. }) || !fault.spares(&majority)
        });
        if let Some(node) = minority.last() {
            let fault = self.choose_fault(*node, sim.elapsed());
            if !matches!(fault, Fault::LostDisk { .. }) {
                self.begin(sim, nodes, fault, Duration::MAX);
            }
        }
        *self.world.majority.lock() = majority;
        self.has_healed = true;
    }

    fn begin(&mut self, sim: &mut Sim<'_>, nodes: &Nodes, fault: Fault, time: Duration) {
        // An empty founder remembers its cluster only while it runs.
        let restarts_founder = matches!(fault, Fault::PowerOff { node: 0 } | Fault::FailedWrite { node: 0 });
        if restarts_founder && self.world.scenario.grows && !nodes.has_data(0) {
            return;
        }
        self.injected += 1;
        self.world.note(sim.elapsed(), format!("begins {fault:?}"));
        match fault {
            Fault::FailedWrite { node } => nodes.fail_disk(node),
            Fault::LostDisk { node } => {
                self.emptied = Some(node);
                nodes.enqueue(node, MachineAction::Destroy);
            }
            _ => {}
        }
        self.active.push((fault, sim.elapsed().saturating_add(time)));
        self.apply(sim, nodes);
    }

    fn end_faults(&mut self, sim: &mut Sim<'_>, nodes: &Nodes, ends: impl Fn(Fault, Duration) -> bool) {
        let ended: Vec<_> = self.active.extract_if(.., |(fault, end)| ends(*fault, *end)).collect();
        for (fault, _) in &ended {
            self.world.note(sim.elapsed(), format!("ends {fault:?}"));
            if let Fault::LostDisk { node } = *fault {
                nodes.start_with_first_command(node);
            }
        }
        if !ended.is_empty() {
            self.apply(sim, nodes);
        }
    }

    /// Brings the links and the power of the machines into the state that the active faults demand.
    fn apply(&mut self, sim: &mut Sim<'_>, nodes: &Nodes) {
        let faults: Vec<Fault> = self.active.iter().map(|(fault, _)| *fault).collect();
        self.world.faults.lock().clone_from(&faults);
        let all = 0..self.world.scenario.nodes;
        for from in all.clone() {
            for to in all.clone().filter(|to| *to != from) {
                let is_cut = faults.iter().any(|fault| fault.cuts(from, to));
                if is_cut && self.cut.insert((from, to)) {
                    sim.partition_oneway(nodes::name(from), nodes::name(to));
                } else if !is_cut && self.cut.remove(&(from, to)) {
                    sim.repair_oneway(nodes::name(from), nodes::name(to));
                }
            }
            nodes.update_disk(from);
            match faults.contains(&Fault::PowerOff { node: from }) {
                true => nodes.crash(sim, from),
                false => nodes.restart(sim, from),
            }
        }
    }

    fn random(&mut self, below: u64) -> u64 {
        self.draws += 1;
        draw(self.world.scenario.seed, 30_000 + self.draws) % below
    }

    fn random_time(&mut self, below_ms: u64) -> Duration {
        Duration::from_millis(20 + self.random(below_ms))
    }

    /// Chooses the leader more often than others, because its faults do most harm.
    fn choose_node(&mut self, nodes: &Nodes) -> usize {
        let any = self.random(self.world.scenario.nodes as u64) as usize;
        nodes.leader().filter(|_| self.random(3) == 0).unwrap_or(any)
    }

    fn choose_fault(&mut self, node: usize, now: Duration) -> Fault {
        let count = self.world.scenario.nodes;
        let other = (node + 1 + self.random(count as u64 - 1) as usize) % count;
        let links = match self.random(6) {
            0 => Links::OneWay { from: node, to: other },
            1 => Links::OneWay { from: other, to: node },
            2 => Links::Between(node, other),
            3 => Links::From(node),
            4 => Links::To(node),
            _ => Links::Of(node),
        };
        let kind = self.random(self.kinds.len() as u64) as usize;
        match self.kinds[kind] {
            0 => Fault::Cut(links),
            1 => Fault::LoseLarge(links),
            2 => Fault::StallConnections { node, at: now },
            3 => Fault::SlowDisk { node, flush: self.random_time(1_500) },
            4 => Fault::HungDisk { node },
            5 => Fault::FullDisk { node },
            6 => Fault::FailedWrite { node },
            7 if self.emptied.is_none() => Fault::LostDisk { node },
            _ => Fault::PowerOff { node },
        }
    }
}
