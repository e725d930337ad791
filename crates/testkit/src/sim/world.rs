//! The state that the nodes and the clients of a run share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use palisade_host::Host;
use parking_lot::Mutex;

use super::dice::Dice;
use super::machine::{Network, SimClock, WallOffset, now};
use super::scenario::Scenario;
use super::voters::Voters;
use crate::history::History;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) network: Network,
    pub(crate) history: Arc<Mutex<History>>,
    /// The times at which clients received grants.
    pub(crate) grants: Arc<Mutex<Vec<Duration>>>,
    pub(crate) voters: Arc<Mutex<Voters>>,
    /// The nodes that were healed after lasting faults.
    pub(crate) majority: Arc<Mutex<Vec<usize>>>,
    /// A node that `progress.rs` wants to be turned off.
    pub(crate) victim: Arc<Mutex<Option<usize>>>,
    /// The marks of the protected resources, by lock and slot.
    pub(crate) marks: Arc<Mutex<Marks>>,
    pub(crate) timeline: Arc<Mutex<Vec<String>>>,
    /// How often each rare event has happened.
    pub(crate) counts: Arc<Mutex<BTreeMap<String, usize>>>,
}

type Marks = BTreeMap<(String, u32), palisade_fence::admit::HighWaterMark>;

impl World {
    pub(crate) fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            network: Network::new(scenario.seed),
            history: Arc::new(Mutex::new(History::new(super::scenario::SLOWEST_CLOCK))),
            grants: Arc::default(),
            voters: Arc::default(),
            majority: Arc::default(),
            victim: Arc::default(),
            marks: Arc::default(),
            timeline: Arc::default(),
            counts: Arc::default(),
        }
    }

    pub(crate) fn dice(&self, name: &str) -> Dice {
        Dice::new(self.scenario.seed, name)
    }

    /// Returns the clock, network and random numbers for a process on the machine `name`.
    pub(crate) fn host(&self, name: &str, dice: Dice, wall: WallOffset) -> Host {
        Host { clock: Arc::new(SimClock(wall)), net: self.network.of(name), entropy: Arc::new(dice) }
    }

    /// Adds an event to the timeline.
    pub(crate) fn note(&self, event: String) {
        self.timeline.lock().push(format!("{:.3}s {event}", now().as_secs_f64()));
    }

    pub(crate) fn count(&self, event: &str) {
        *self.counts.lock().entry(event.to_owned()).or_default() += 1;
    }
}
