//! The bounds of one search.

use palisade_core::mode::Mode;

/// At the start, each client has opened a session and asked for the one lock, in the order of `clients`.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// At most three.
    pub clients: &'static [Role],
    pub capacity: u32,
    pub ttl_ms: u32,
    pub lock_delay_ms: u32,
    /// Time moves in steps of this length. A lease that ends just after a step makes the allowance for drift decide.
    pub step_ms: u32,
    /// Maximum number of requests, keepalives and commands that have no result yet.
    pub flights_max: usize,
    pub budgets: Budgets,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Role {
    pub mode: Mode,
    /// It names a resource for early fencing.
    pub is_fenced: bool,
}

/// How often each kind of event may happen. All other events have no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budgets {
    pub time_steps: u8,
    pub keepalives: u8,
    /// Copies of a client's request for the lock.
    pub repeats: u8,
    pub releases: u8,
    pub elections: u8,
    /// Requests, keepalives and commands that end without a known outcome.
    pub unknowns: u8,
    /// Token floors that the resource confirms.
    pub floors: u8,
    /// An admin breaks the lock.
    pub breaks: u8,
}
