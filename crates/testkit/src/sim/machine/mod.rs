//! Simulates machines: their processes, clocks, network and disks. Nothing here knows about Palisade.
//!
//! Each process has a tokio runtime of its own, whose time passes only in [`Sim::step`]. So the timers of a process drift with
//! its clock, and a frozen process runs no code at all. The crate `turmoil` can do neither.

mod clock;
mod disk;
mod files;
mod names;
mod network;
mod panics;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep_until};

use self::clock::Timebase;
pub use self::clock::now;
pub(crate) use self::clock::{SimClock, WallOffset};
pub(crate) use self::disk::{Interruption, SimDisk};
pub(crate) use self::names::Dns;
pub(crate) use self::network::Network;
use super::dice::Dice;

/// The simulated time of one step. A message arrives in the next step at the earliest.
const STEP: Duration = Duration::from_millis(5);

pub(crate) type Outcome = Result<(), Box<dyn Error>>;

/// How a process ends without its consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The operating system closes its connections, and keeps its writes.
    Kill,
    /// The machine is silent until it starts again, and may lose the writes that weren't synced.
    PowerFailure,
}

pub(crate) struct Sim {
    dice: Dice,
    network: Network,
    /// By the name of the machine.
    processes: BTreeMap<String, Process>,
    elapsed: Duration,
    /// Each machine on which a task has panicked, with the message. The caller of `step` must take them.
    pub(crate) panics: Vec<(String, String)>,
}

struct Process {
    /// `None` only during the drop.
    main: Option<Pin<Box<dyn Future<Output = Outcome>>>>,
    runtime: Runtime,
    timebase: Timebase,
    /// The run ends when all clients have finished.
    is_client: bool,
    is_frozen: bool,
}

impl Sim {
    pub(crate) fn new(seed: u64, network: Network) -> Self {
        clock::set_true_time(Duration::ZERO..Duration::ZERO, None);
        Self {
            dice: Dice::new(seed, "runtimes"),
            network,
            processes: BTreeMap::new(),
            elapsed: Duration::ZERO,
            panics: Vec::new(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Starts a process on the machine `name`. Its clock runs `speed` times as fast as the simulation.
    pub(crate) fn start_server(
        &mut self,
        name: &str,
        speed: f64,
        main: impl Future<Output = Outcome> + 'static,
    ) {
        let mut builder = Builder::new_current_thread();
        builder.enable_time().start_paused(true);
        // Without this flag, tokio's scheduler can't be seeded. The run is still valid, but can't be replayed.
        #[cfg_attr(not(tokio_unstable), expect(unused_variables))]
        let seed = self.dice.next().to_le_bytes();
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed));
        let runtime = builder.build().expect("a runtime without I/O can be built");
        let timebase =
            Timebase { started: self.elapsed, origin: runtime.block_on(async { Instant::now() }), speed };
        self.network.power_on(name);
        let process =
            Process { main: Some(Box::pin(main)), runtime, timebase, is_client: false, is_frozen: false };
        self.processes.insert(name.to_owned(), process);
    }

    /// Does the same as `start_server`, for a process for which the run waits.
    pub(crate) fn start_client(
        &mut self,
        name: &str,
        speed: f64,
        main: impl Future<Output = Outcome> + 'static,
    ) {
        self.start_server(name, speed, main);
        self.processes.entry(name.to_owned()).and_modify(|process| process.is_client = true);
    }

    pub(crate) fn stop(&mut self, name: &str, how: Stop) {
        if how == Stop::PowerFailure {
            self.network.power_off(name);
        }
        self.processes.remove(name);
    }

    /// As after SIGSTOP, the machine of a frozen process still accepts connections and data, and its clock continues.
    pub(crate) fn set_frozen(&mut self, name: &str, is_frozen: bool) {
        self.processes.entry(name.to_owned()).and_modify(|process| process.is_frozen = is_frozen);
    }

    /// Runs all processes for one step. Returns whether all clients have finished, or the first error of a process.
    pub(crate) fn step(&mut self) -> Result<bool, String> {
        self.network.deliver(self.elapsed);
        let step = self.elapsed..self.elapsed + STEP;
        let mut finished = Vec::new();
        for (name, process) in self.processes.iter_mut().filter(|(_, process)| !process.is_frozen) {
            clock::set_true_time(step.clone(), Some(process.timebase));
            let (outcome, panic) = panics::during(|| process.run(step.start, step.end));
            finished.extend(outcome.map(|outcome| (name.clone(), outcome)));
            self.panics.extend(panic.map(|message| (name.clone(), message)));
        }
        self.elapsed = step.end;
        clock::set_true_time(step.end..step.end, None);
        for (name, outcome) in finished {
            self.processes.remove(&name);
            outcome.map_err(|why| format!("{name}: {why}"))?;
        }
        Ok(self.processes.values().all(|process| !process.is_client))
    }
}

impl Process {
    /// Returns `None` unless the process has finished.
    fn run(&mut self, from: Duration, to: Duration) -> Option<Outcome> {
        let (main, timebase) = (self.main.as_mut()?, self.timebase);
        self.runtime.block_on(async {
            // After a freeze, the clock jumps before any task runs.
            let missed = timebase.instant(from).saturating_duration_since(Instant::now());
            if !missed.is_zero() {
                advance(missed).await;
            }
            tokio::select! {
                biased;
                outcome = main => Some(outcome),
                () = sleep_until(timebase.instant(to)) => None,
            }
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Destructors may read the clock or start tasks.
        let _runtime = self.runtime.enter();
        self.main = None;
    }
}
