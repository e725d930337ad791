//! The settings of a run. The seed chooses them.

use std::time::Duration;

use palisade_server::Timing;

use super::cuts::Cuts;
use super::dice::Dice;

/// The speeds of the slowest and the fastest clock. They differ by just under 1 %, which the specification allows.
pub(crate) const SLOWEST_CLOCK: f64 = 0.9951;
const FASTEST_CLOCK: f64 = 1.0049;

/// The number of cases of [`Scenario::slow`].
pub const SLOW_CASES: u64 = 6;
/// The case with the longest round trip.
const DISTANT_CASE: u64 = 4;

/// The number of cases of [`Scenario::dns`].
pub const DNS_CASES: u64 = 6;

/// The number of cases of [`Scenario::rollback`].
pub const ROLLBACK_CASES: u64 = 8;

/// A fixed sequence of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    Dns,
    Lagging,
    Rollback,
}

/// What a run adds to the usual times. A round trip usually takes 10 to 20 ms, and a flush 2 ms.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slowness {
    pub round_trip: Duration,
    pub flush: Duration,
    /// For each direction of a connection. `None` is no limit.
    pub bytes_per_second: Option<u32>,
}

impl Slowness {
    fn new(round_trip: Duration, flush: Duration) -> Self {
        Self { round_trip, flush, bytes_per_second: None }
    }

    /// Stays within the guarantees, also for the shortest timeouts of a run.
    fn random(dice: &Dice) -> Self {
        let total = Duration::from_millis(80);
        let round_trip = dice.millis(0, 80);
        Self {
            bytes_per_second: dice.pick(&[None, Some(100_000)]),
            ..Self::new(round_trip, total - round_trip)
        }
    }
}

fn timing_in_percent(percent: u32) -> Timing {
    let Timing { heartbeat, election_min, election_max } = Timing::default();
    Timing {
        heartbeat: heartbeat * percent / 100,
        election_min: election_min * percent / 100,
        election_max: election_max * percent / 100,
    }
}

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
    /// Whether the run lasts for minutes, with few faults and calls, so that leases above one minute expire.
    pub is_long: bool,
    /// Whether the clocks of the nodes are far faster than those of the clients. The run must then fail.
    pub breaks_clocks: bool,
    pub timing: Timing,
    /// How slow all nodes and the links between them are, for the whole run.
    pub slowness: Slowness,
    /// Whether the only fault is one failure of the leader, which must cost no lock.
    pub only_fails_over: bool,
    /// The links that are cut. The run then has no other fault.
    pub cuts: Option<Cuts>,
    /// If set, the run has no other faults.
    pub script: Option<Script>,
    /// The number of clients that compete for locks with the client library.
    pub clients: usize,
    /// Faults are injected for this time.
    pub fault_time: Duration,
    /// Afterwards, the run continues without faults for this time.
    pub recovery_time: Duration,
}

impl Scenario {
    /// Returns a scenario with three nodes, 25 s with faults and 10 s without. The members change with four of five seeds.
    /// One of ten seeds is long.
    pub fn new(seed: u64) -> Self {
        let is_long = seed % 10 == 9;
        Self {
            seed,
            nodes: 3,
            changes_members: seed % 5 != 4,
            faults_last: false,
            grows: false,
            is_long,
            breaks_clocks: false,
            timing: Timing::default(),
            slowness: Slowness::default(),
            only_fails_over: false,
            cuts: None,
            script: None,
            clients: if is_long { 1 } else { 4 },
            fault_time: Duration::from_secs(if is_long { 220 } else { 25 }),
            recovery_time: Duration::from_secs(10),
        }
    }

    /// Returns a scenario with faults that overlap and last. The seed also chooses the number of nodes and their timeouts.
    pub fn lasting(seed: u64) -> Self {
        let dice = Dice::new(seed, "scenario");
        Self {
            nodes: if dice.one_in(5) { 5 } else { 3 },
            changes_members: false,
            faults_last: true,
            grows: dice.one_in(5),
            is_long: false,
            timing: timing_in_percent(dice.pick(&[100, 100, 70, 110])),
            slowness: if dice.one_in(4) { Slowness::random(&dice) } else { Slowness::default() },
            clients: 3,
            fault_time: Duration::from_secs(20),
            recovery_time: Duration::from_secs(11),
            ..Self::new(seed)
        }
    }

    /// Returns a slow cluster whose leader fails once. The first cases are just inside what the guarantees promise for the
    /// default timeouts. The last two have the timeouts that `palisade doctor` recommends.
    pub fn slow(seed: u64) -> Self {
        let ms = Duration::from_millis;
        let with = |min, max| Timing { election_min: ms(min), election_max: ms(max), ..Timing::default() };
        let (slowness, timing) = match seed % SLOW_CASES {
            0 => (Slowness::new(ms(125), ms(0)), Timing::default()),
            1 => (Slowness::new(ms(0), ms(125)), Timing::default()),
            2 => (Slowness::new(ms(65), ms(60)), Timing::default()),
            3 => (Slowness { bytes_per_second: Some(100_000), ..Slowness::default() }, Timing::default()),
            DISTANT_CASE => (Slowness::new(ms(285), ms(0)), with(400, 600)),
            _ => (Slowness::new(ms(0), ms(400)), with(700, 1_050)),
        };
        Self {
            changes_members: false,
            faults_last: true,
            only_fails_over: true,
            is_long: false,
            timing,
            slowness,
            clients: 1,
            fault_time: Duration::from_secs(15),
            recovery_time: Duration::from_secs(10),
            ..Self::new(seed)
        }
    }

    /// Returns a cluster in which some links are cut. Consecutive seeds go through [`Cuts::all`], and then begin again.
    pub fn partition(seed: u64) -> Self {
        let all = Cuts::all();
        let cuts = all[(seed % all.len() as u64) as usize];
        Self {
            nodes: cuts.voters,
            changes_members: false,
            is_long: false,
            cuts: Some(cuts),
            clients: 2,
            fault_time: Duration::ZERO,
            recovery_time: Duration::from_secs(6),
            ..Self::new(seed)
        }
    }

    /// Returns a [`Scenario::partition`] that leaves a connected majority, with the links, disks and timeouts of a
    /// [`Scenario::slow`]. The first pass through the patterns has the most distant voters, and later passes have the other cases.
    pub fn slow_partition(seed: u64) -> Self {
        let patterns = Cuts::with_a_majority();
        let count = patterns.len() as u64;
        let cuts = patterns[(seed % count) as usize];
        let Self { timing, slowness, .. } = Self::slow(DISTANT_CASE + seed / count);
        Self {
            nodes: cuts.voters,
            cuts: Some(cuts),
            timing,
            slowness,
            recovery_time: Duration::from_secs(60),
            ..Self::partition(seed)
        }
    }

    /// Returns a cluster whose DNS is slow, fails or changes its answers. Consecutive seeds go through the cases of `dns.rs`.
    pub fn dns(seed: u64) -> Self {
        Self {
            changes_members: false,
            is_long: false,
            script: Some(Script::Dns),
            fault_time: Duration::ZERO,
            recovery_time: Duration::from_secs(120),
            ..Self::new(seed)
        }
    }

    /// Returns five voters whose leader is cut off from all but one, which lags far behind.
    pub fn lagging(seed: u64) -> Self {
        Self { nodes: 5, script: Some(Script::Lagging), ..Self::dns(seed) }
    }

    /// Returns a cluster whose disks are restored from older images. Consecutive seeds go through the cases of `rollback.rs`.
    pub fn rollback(seed: u64) -> Self {
        Self { script: Some(Script::Rollback), ..Self::dns(seed) }
    }

    /// Returns the control for the checks of leases.
    pub fn with_broken_clocks(seed: u64) -> Self {
        Self { seed, changes_members: false, breaks_clocks: true, ..Self::new(0) }
    }

    /// Returns when the clients stop.
    pub(crate) fn end(&self) -> Duration {
        self.fault_time + self.recovery_time
    }

    pub(crate) fn node_speed(&self, machine: &str) -> f64 {
        if self.breaks_clocks { 1.3 } else { self.allowed_speed(machine) }
    }

    pub(crate) fn client_speed(&self, machine: &str) -> f64 {
        if self.breaks_clocks { 0.6 } else { self.allowed_speed(machine) }
    }

    /// Most clocks are at a limit, because a mistake in the allowance for drift shows only there.
    fn allowed_speed(&self, machine: &str) -> f64 {
        Dice::new(self.seed, &format!("speed of {machine}")).pick(&[
            SLOWEST_CLOCK,
            FASTEST_CLOCK,
            SLOWEST_CLOCK,
            FASTEST_CLOCK,
            1.0,
        ])
    }
}
