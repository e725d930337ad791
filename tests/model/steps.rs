//! Creates the random steps of a test.
//!
//! Steps refer to sessions, locks and requests by small numbers. So repeated, late and mixed-up commands are frequent. `commands.rs`
//! decides what a number means in the current state.

use palisade_core::command::{HoldOptions, LockDelay, Wait};
use palisade_core::history::HistorySizes;
use palisade_core::ids::{Millis, ResourceName};
use palisade_core::limits::{HISTORY_MAX, Limits};
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;

/// The last one is usually a semaphore.
pub(super) const LOCKS: [&str; 4] = ["a", "a/b", "b", "s"];

/// Number of session keys. A key can't be used again once its session has held a lock, so a test needs several.
const KEYS: u64 = 8;

/// Selects an item of a list, usually counted from its end.
pub(super) type Pick = u8;

#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    /// The next number of the session.
    Fresh,
    /// A certain number, which may have been used before.
    Known(u64),
    Absent,
    Largest,
}

/// One lock of an acquire request.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) lock: Pick,
    pub(super) mode: Mode,
    pub(super) capacity: u32,
    pub(super) slots: u32,
    pub(super) delay: LockDelay,
    pub(super) guards: Vec<ResourceName>,
}

/// Selects a current or earlier hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) pick: Pick,
    /// Select from all holds, not only from the current ones.
    pub(super) ever: bool,
    /// Difference to the correct token.
    pub(super) off: i8,
}

/// What is wrong about a command of the leader's timers: its lease epoch is old, or the entry that it names is `off`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stale {
    pub(super) old_epoch: bool,
    pub(super) off: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Open {
        key: u8,
        other_principal: bool,
        ttl: u64,
    },
    Close(Pick, bool),
    Retire {
        key: u8,
        other_principal: bool,
    },
    /// Sessions to expire, each with whether the command names the right last command of the session.
    Expire {
        sessions: Vec<(Pick, bool)>,
        old_epoch: bool,
        /// Expire only the first session, whose client didn't learn of some of its grants.
        unnotified: bool,
    },
    Keep(Vec<Pick>),
    Tick(Stale),
    Acquire {
        session: Pick,
        number: Number,
        first_incomplete: u64, // `u64::MAX` stands for the session's highest request number
        parts: Vec<Part>,
        wait: Wait,
        task: u8, // 0 stands for none
        options: HoldOptions,
        invalid: u8, // 0 leaves the request valid, and each other number adds another mistake
    },
    /// Repeats an acquire request. Its `first_incomplete` may be higher now.
    Again {
        sent: Pick,
        first_incomplete: u64,
    },
    /// Repeats any earlier command without changes.
    Copy(Pick),
    Release {
        held: Held,
        part: u8,
    },
    /// Releases or cancels a request that still waits or holds locks.
    Leave {
        open: Pick,
        cancels: bool,
    },
    Cancel {
        session: Pick,
        number: u64,
    },
    Metadata {
        held: Held,
        revision: u64,
        bytes: Payload,
    },
    Checkpoint {
        held: Held,
        revision: u64,
        bytes: Payload,
    },
    Report {
        held: Held,
        number: u64,
    },
    EndOverdue {
        held: Held,
        maximum: bool,
        stale: Stale,
        old_report: bool,
    },
    EndLockDelay {
        delay: Pick,
        stale: Stale,
    },
    EndWait {
        open: Pick,
        old_epoch: bool,
    },
    Leader {
        term: u64,
        nonce: u64,
    },
    Break {
        held: Held,
        closed: Option<Millis>,
    },
    Stop {
        session: Pick,
        closed: Option<Millis>,
    },
    Capacity {
        lock: Pick,
        capacity: u32,
    },
    Rule {
        prefix: &'static str,
        bounds: Option<(Millis, Millis)>,
        guards: Vec<ResourceName>,
    },
    Limits(Limits, HistorySizes),
    Confirm {
        delay: Pick,
        guard: ResourceName,
        off: i64,
    },
    Version(u8),
    History(HistorySizes),
}

/// Takes several random choices from one number. So a test case is a list of numbers, which proptest can shrink easily.
struct Dice(u128);

impl Dice {
    fn below(&mut self, sides: u64) -> u64 {
        let sides = u128::from(sides);
        let (rest, rolled) = (self.0 / sides, self.0 % sides);
        self.0 = rest;
        rolled as u64
    }

    /// Returns one item of a list. Items that are listed several times are more likely.
    fn one_of<T: Copy>(&mut self, things: &[T]) -> T {
        things[self.below(things.len() as u64) as usize]
    }

    fn pick(&mut self) -> Pick {
        self.below(6) as Pick
    }

    fn rarely(&mut self) -> bool {
        self.below(7) == 6
    }

    /// Returns an index, with a probability in proportion to its weight.
    fn weighted<const N: usize>(&mut self, weights: [u64; N]) -> usize {
        let mut rolled = self.below(weights.iter().sum());
        weights
            .iter()
            .position(|weight| rolled.checked_sub(*weight).map(|rest| rolled = rest).is_none())
            .unwrap_or(0)
    }

    fn first_incomplete(&mut self) -> u64 {
        match self.weighted([16, 3, 2]) {
            0 => 0,
            1 => self.below(8),
            _ => u64::MAX,
        }
    }

    fn held(&mut self) -> Held {
        let (pick, ever) = (self.pick(), self.rarely());
        Held { pick, ever, off: self.one_of(&[0, 0, 0, 0, 0, 0, 0, 0, 1, -1]) }
    }

    fn stale(&mut self) -> Stale {
        Stale { old_epoch: self.rarely(), off: self.rarely() }
    }

    fn guards(&mut self) -> Vec<ResourceName> {
        match self.below(5) {
            0..3 => Vec::new(),
            3 => vec![guard(0)],
            _ => vec![guard(0), guard(1)],
        }
    }

    /// Returns the lock-delay that an admin chooses, if any.
    fn closed(&mut self) -> Option<Millis> {
        self.one_of(&[None, None, Some(0), Some(3), Some(86_460_000), Some(86_460_001)]).map(Millis)
    }

    fn payload(&mut self) -> Payload {
        let bytes = vec![b'x'; self.one_of(&[0, 1, 8, 3_000, 4_096])];
        Payload::new(&bytes).expect("a short payload")
    }
}

pub(super) fn guard(pick: Pick) -> ResourceName {
    ResourceName::new(["g", "h", "other"][usize::from(pick) % 3]).expect("a name")
}

pub(super) fn step(number: u128) -> Step {
    let dice = &mut Dice(number);
    match dice.weighted([50, 260, 54, 24, 30, 30, 40, 20, 8, 10, 10, 8, 190]) {
        0 => {
            let (key, other_principal) = (dice.below(KEYS) as u8, dice.rarely());
            let ttl = [5_000, 5_000, 5_000, 5_000, 90_000, 1_999, u64::MAX];
            Step::Open { key, other_principal, ttl: dice.one_of(&ttl) }
        }
        1 => acquires(dice),
        2 => Step::Leave { open: dice.pick(), cancels: dice.rarely() },
        3 => {
            let sessions = (0..=dice.below(3)).map(|_| (dice.pick(), !dice.rarely())).collect();
            Step::Expire { sessions, old_epoch: dice.rarely(), unnotified: dice.below(3) == 0 }
        }
        4 => Step::Again { sent: dice.pick(), first_incomplete: dice.first_incomplete() },
        5 => Step::Release { held: dice.held(), part: dice.below(6) as u8 },
        6 => Step::EndLockDelay { delay: dice.pick(), stale: dice.stale() },
        7 => Step::EndWait { open: dice.pick(), old_epoch: dice.rarely() },
        8 => Step::Close(dice.pick(), dice.below(4) == 0),
        9 => Step::Cancel { session: dice.pick(), number: dice.below(8) },
        10 => Step::Leader { term: dice.below(4), nonce: dice.below(2) },
        11 => Step::History(sizes(dice)),
        _ => rarer(dice),
    }
}

fn rarer(dice: &mut Dice) -> Step {
    match dice.weighted([10, 15, 20, 20, 12, 8, 10, 8, 5, 15, 2, 3, 3, 4, 12]) {
        0 => Step::Metadata { held: dice.held(), revision: dice.below(4), bytes: dice.payload() },
        1 => Step::Checkpoint { held: dice.held(), revision: dice.below(4), bytes: dice.payload() },
        2 => Step::Report { held: dice.held(), number: dice.below(4) },
        3 => {
            let (held, stale) = (dice.held(), dice.stale());
            Step::EndOverdue { held, maximum: dice.below(2) == 0, stale, old_report: dice.below(3) == 0 }
        }
        4 => Step::Break { held: dice.held(), closed: dice.closed() },
        5 => Step::Stop { session: dice.pick(), closed: dice.closed() },
        6 => Step::Capacity { lock: dice.one_of(&[0, 1, 2, 3, 3, 3, 3]), capacity: dice.below(5) as u32 },
        7 => {
            let bounds =
                dice.one_of(&[None, Some((0, 60_000)), Some((2, 4)), Some((1, 1)), Some((4, 60_001))]);
            let prefix = dice.one_of(&["", "a", "a/", "s"]);
            let bounds = bounds.map(|(least, most)| (Millis(least), Millis(most)));
            Step::Rule { prefix, bounds, guards: dice.guards() }
        }
        8 => {
            let mut limits = limits(dice.0);
            limits.checkpoint_bytes_max = dice.one_of(&[limits.checkpoint_bytes_max, 4_095, 4_096, 7_096]);
            limits.delay_rules_max = dice.one_of(&[limits.delay_rules_max, 0, 1, 2]);
            Step::Limits(limits, sizes(dice))
        }
        9 => {
            let (delay, guard) = (dice.pick(), guard(dice.weighted([5, 5, 1]) as Pick));
            Step::Confirm { delay, guard, off: dice.one_of(&[0, 0, 0, 0, 1, -1, i64::MAX]) }
        }
        10 => Step::Version(dice.below(2) as u8),
        11 => Step::Keep((0..dice.below(4)).map(|_| dice.pick()).collect()),
        12 => Step::Tick(dice.stale()),
        13 => Step::Retire { key: dice.below(KEYS) as u8, other_principal: dice.rarely() },
        _ => Step::Copy(dice.below(12) as Pick),
    }
}

fn sizes(dice: &mut Dice) -> HistorySizes {
    let sizes = [0, 1, 2, 3, HISTORY_MAX, HISTORY_MAX + 1];
    HistorySizes { expired_max: dice.one_of(&sizes), others_max: dice.one_of(&sizes) }
}

fn part(dice: &mut Dice) -> Part {
    let lock = dice.below(LOCKS.len() as u64) as Pick;
    let semaphore = if dice.below(13) == 12 { lock != 3 } else { lock == 3 };
    let capacity = if semaphore { dice.one_of(&[2, 2, 2, 2, 3]) } else { 1 };
    let slots = if semaphore { dice.one_of(&[1, 1, 2]) } else { 1 };
    let mode = match dice.below(5) {
        0 | 1 if !semaphore => Mode::Shared,
        _ => Mode::Exclusive,
    };
    let delay = match dice.weighted([2, 3, 2]) {
        0 => LockDelay::Explicit(Millis(0)),
        1 => LockDelay::Explicit(Millis(2 + dice.below(4))),
        _ => LockDelay::Default(Millis(dice.below(6))),
    };
    Part { lock, mode, capacity, slots, delay, guards: dice.guards() }
}

fn acquires(dice: &mut Dice) -> Step {
    let session = dice.pick();
    let several = dice.one_of(&[1, 1, 1, 1, 2, 2, 3]);
    let mut parts: Vec<Part> = Vec::new();
    for _ in 0..several {
        let part = part(dice);
        if parts.iter().all(|earlier| earlier.lock != part.lock) {
            parts.push(part);
        }
    }
    let wait = match dice.weighted([4, 2, 2]) {
        0 => Wait::Unlimited,
        1 => Wait::Timeout(Millis(dice.one_of(&[1, 1, 2, 2, 2, 0]))),
        _ => Wait::Try,
    };
    let number = match dice.weighted([12, 3, 2, 1]) {
        0 => Number::Fresh,
        1 => Number::Known(dice.below(8)),
        2 => Number::Absent,
        _ => Number::Largest,
    };
    let first_incomplete = dice.first_incomplete();
    let deadline = [
        None,
        None,
        None,
        None,
        None,
        None,
        None,
        None,
        Some(1_000),
        Some(1_000),
        Some(1_000),
        Some(5_000),
        Some(2_592_000_000),
        Some(999),
    ];
    let options = HoldOptions {
        hold_max: dice.one_of(&deadline).map(Millis),
        progress_timeout: dice.one_of(&deadline).map(Millis),
        metadata: dice.payload(),
    };
    let invalid = if dice.below(13) == 12 { 1 + dice.below(7) as u8 } else { 0 };
    Step::Acquire {
        session,
        number,
        first_incomplete,
        parts,
        wait,
        task: dice.below(4) as u8,
        options,
        invalid,
    }
}

/// Returns the default limits, or limits that are so low that the test reaches them.
pub(super) fn limits(number: u128) -> Limits {
    let dice = &mut Dice(number);
    if dice.below(5) < 3 {
        return Limits::default();
    }
    Limits {
        sessions_max: 1 + dice.below(4),
        locks_max: 1 + dice.below(4),
        acquisitions_per_session_max: 1 + dice.below(3) as u32,
        waiters_per_lock_max: 1 + dice.below(2) as u32,
        outcomes_per_session_max: 2 + dice.below(4) as u32,
        ended_sessions_max: dice.below(3) as u32,
        slot_memories_max: dice.below(3) as u32,
        ..Limits::default()
    }
}
