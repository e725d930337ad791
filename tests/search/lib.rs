//! Tries every order of events on the real lock table and the real lease clock, within the bounds of a [`Scenario`].
//!
//! Raft is one linear log here. A proposal can be committed at any later time or never, also after a change of leader. A former
//! leader never steps down. The clocks of the nodes are 1 % fast, and a client relies on its whole TTL, without a margin.
//!
//! Read `state` first, which lists the events. `world` carries them out, and `checks` has the invariants.
//!
//! This is a crate of its own, so that it can be optimized, and so that a planted bug needs no new build of the server.

mod checks;
mod clocks;
mod commands;
#[allow(dead_code, unused_imports, reason = "only a node reads the remaining times, and notices its pauses")]
#[path = "../../crates/server/src/lease/mod.rs"]
mod lease;
mod pool;
mod scenario;
mod state;
mod steps;
mod tables;
mod words;
mod world;

use std::collections::{HashSet, VecDeque};
use std::iter::successors;

pub use self::scenario::{Budgets, Role, Scenario};

use self::pool::fingerprint;
use self::state::Step;
use self::world::World;

/// A search fails beyond this number of states, which need about 6 GB.
const STATES_MAX: usize = 40_000_000;

/// Returns the number of states if all of them are right. Otherwise it returns a shortest schedule that breaks an invariant,
/// because it visits the states in the order of their distance from the start.
pub fn search(scenario: &Scenario) -> Result<usize, String> {
    let mut world = World::new(scenario);
    let first = world.start().map_err(|violation| format!("{violation}, before the first event"))?;
    let mut seen = HashSet::from([fingerprint(&first)]);
    // For each state but the first: the number of the state before it, and the step that led from there.
    let mut trail: Vec<(Option<u32>, Step)> = Vec::new();
    let mut queue = VecDeque::from([(None, first)]);
    while let Some((number, state)) = queue.pop_front() {
        for step in steps::possible(scenario, &state) {
            let mut next = state.clone();
            if let Err(violation) = world.take(&mut next, step) {
                let schedule = words::schedule(&mut world, &path(&trail, (number, step)));
                return Err(format!("{violation}. The shortest schedule is:\n{schedule}"));
            }
            if next.flights.len() <= scenario.flights_max && seen.insert(fingerprint(&next)) {
                queue.push_back((Some(trail.len() as u32), next));
                trail.push((number, step));
            }
        }
        if seen.len() > STATES_MAX {
            return Err(format!("no verdict: the scenario has more than {STATES_MAX} states"));
        }
    }
    Ok(seen.len())
}

fn path(trail: &[(Option<u32>, Step)], last: (Option<u32>, Step)) -> Vec<Step> {
    let backwards = successors(Some(last), |(before, _)| before.map(|number| trail[number as usize]));
    let mut steps: Vec<Step> = backwards.map(|(_, step)| step).collect();
    steps.reverse();
    steps
}
