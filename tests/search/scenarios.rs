//! The scenarios of the search. Each must find its own planted bug in `tests/mutants/search`, because bounds can hide bugs.
//!
//! With `PALISADE_LONG_SEARCH=1`, each scenario has its larger budgets.

use palisade_core::mode::Mode;
use palisade_search::{Budgets, Role, Scenario, search};

const EXCLUSIVE: Role = Role { mode: Mode::Exclusive, is_fenced: false };
const SHARED: Role = Role { mode: Mode::Shared, is_fenced: false };
const NONE: Budgets = Budgets {
    time_steps: 0,
    keepalives: 0,
    repeats: 0,
    releases: 0,
    elections: 0,
    unknowns: 0,
    floors: 0,
    breaks: 0,
};
const TWO: Scenario = Scenario {
    clients: &[EXCLUSIVE, EXCLUSIVE],
    capacity: 1,
    ttl_ms: 10_050,
    lock_delay_ms: 10_050,
    step_ms: 10_000,
    flights_max: 3,
    budgets: NONE,
};
const THREE: Scenario = Scenario { clients: &[EXCLUSIVE, EXCLUSIVE, EXCLUSIVE], ..TWO };

fn check(scenario: Scenario, small: Budgets, long: Budgets) {
    let is_long = std::env::var_os("PALISADE_LONG_SEARCH").is_some_and(|value| !value.is_empty());
    match search(&Scenario { budgets: if is_long { long } else { small }, ..scenario }) {
        Ok(states) => println!("{states} states"),
        Err(failure) => panic!("{failure}"),
    }
}

#[test]
fn keepalives() {
    let small = Budgets { time_steps: 4, keepalives: 2, ..NONE };
    check(TWO, small, Budgets { time_steps: 5, keepalives: 3, unknowns: 1, ..NONE });
}

#[test]
fn slow_requests() {
    let small = Budgets { time_steps: 3, repeats: 1, unknowns: 1, ..NONE };
    check(TWO, small, Budgets { releases: 1, keepalives: 1, ..small });
}

#[test]
fn change_of_leader() {
    let small = Budgets { time_steps: 3, keepalives: 1, elections: 1, ..NONE };
    check(TWO, small, Budgets { time_steps: 5, ..small });
}

#[test]
fn lock_delay() {
    let small = Budgets { time_steps: 4, keepalives: 1, elections: 1, ..NONE };
    check(Scenario { flights_max: 2, ..TWO }, small, Budgets { elections: 2, ..small });
}

#[test]
fn unsent_grants() {
    let small = Budgets { time_steps: 3, releases: 1, keepalives: 1, ..NONE };
    check(THREE, small, Budgets { time_steps: 4, keepalives: 2, ..small });
}

#[test]
fn former_leader() {
    let small = Budgets { time_steps: 2, releases: 1, keepalives: 2, elections: 1, ..NONE };
    check(Scenario { flights_max: 2, ..THREE }, small, Budgets { time_steps: 3, ..small });
}

#[test]
fn early_fencing() {
    let clients = &[Role { is_fenced: true, ..EXCLUSIVE }, EXCLUSIVE, EXCLUSIVE];
    let small = Budgets { time_steps: 3, floors: 1, keepalives: 1, ..NONE };
    check(Scenario { clients, lock_delay_ms: 5_000, ..THREE }, small, Budgets { keepalives: 3, ..small });
}

#[test]
fn shared_holds() {
    let clients = &[Role { is_fenced: true, ..SHARED }, SHARED, EXCLUSIVE];
    let small = Budgets { time_steps: 3, floors: 1, keepalives: 1, ..NONE };
    check(Scenario { clients, ..THREE }, small, Budgets { releases: 1, keepalives: 2, ..small });
}

#[test]
fn semaphore() {
    let small = Budgets { time_steps: 4, keepalives: 2, ..NONE };
    check(Scenario { capacity: 2, flights_max: 2, ..THREE }, small, Budgets { releases: 1, ..small });
}

#[test]
fn broken_lock() {
    let small = Budgets { time_steps: 3, breaks: 1, keepalives: 1, ..NONE };
    check(TWO, small, Budgets { time_steps: 4, elections: 1, ..small });
}

#[test]
fn long_lease() {
    let scenario =
        Scenario { clients: &[EXCLUSIVE], ttl_ms: 120_050, step_ms: 60_000, flights_max: 2, ..TWO };
    let small = Budgets { time_steps: 3, keepalives: 1, elections: 1, ..NONE };
    check(scenario, small, Budgets { time_steps: 4, unknowns: 1, ..small });
}
