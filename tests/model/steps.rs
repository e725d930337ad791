//! Creates the random steps of a test case. Each `Step` becomes one command for the lock table.
//!
//! Steps refer to sessions, locks and requests by small numbers. So repeated, late and mixed-up commands are frequent. `commands.rs`
//! decides what a number means in the current state.

use palisade_core::command::{HoldOptions, LockDelay, Wait};
use palisade_core::history::HistorySizes;
use palisade_core::ids::{Millis, ResourceName};
use palisade_core::limits::{HISTORY_MAX, Limits};
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;

/// The names of all locks in the test. Most requests use `s` as a semaphore, and the others with a capacity of 1.
pub(super) const LOCKS: [&str; 4] = ["a", "a/b", "b", "s"];

/// Number of session keys. A key can't be used again once its session has held a lock, so a test needs several.
const KEYS: u64 = 8;

/// Selects an item of a list, usually counted from its end.
pub(super) type Pick = u8;

/// The request number of an acquire request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    /// The next number of the session.
    Fresh,
    /// Exactly this number, which may have been used before.
    Known(u64),
    /// No number, so the cluster chooses one.
    Absent,
    Largest, // `u64::MAX`
}

/// One lock of an acquire request.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) lock: Pick,
    pub(super) mode: Mode,
    pub(super) capacity: u32,
    pub(super) slots: u32,
    pub(super) delay: LockDelay,
    pub(super) resources: Vec<ResourceName>,
}

/// Selects a current or earlier hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldChoice {
    pub(super) pick: Pick,
    /// Select from all holds, not only from the current ones.
    pub(super) include_ended: bool,
    /// Added to the correct token: -1, 0 or 1.
    pub(super) off: i8,
}

/// The leader writes a command when a timer fires. These flags make that command outdated, so the table must ignore it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stale {
    /// The command has the previous lease epoch.
    pub(super) old_epoch: bool,
    /// The command names a wrong log index for the grant, lock-delay or previous tick that it refers to.
    pub(super) wrong_index: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Open {
        key: u8,
        other_principal: bool,
        ttl: u64,
    },
    /// Closes a session. The flag is `if_unused` of `CloseSession`.
    Close(Pick, bool),
    /// Closes the session of a key, and prevents the key from opening another one.
    Retire {
        key: u8,
        other_principal: bool,
    },
    /// Expires sessions. A session's flag says whether the command has the right `last_command`, without which it has no effect.
    Expire {
        sessions: Vec<(Pick, bool)>,
        old_epoch: bool,
        /// Expire only the first session, whose client didn't learn of some of its grants.
        unnotified: bool,
    },
    Keepalives(Vec<Pick>),
    Tick(Stale), // counts one minute of the leader's time
    Acquire {
        session: Pick,
        number: Number,
        first_incomplete: u64, // `u64::MAX` stands for the session's highest request number
        parts: Vec<Part>,
        wait: Wait,
        task: u8, // 0 stands for none
        options: HoldOptions,
        invalid: u8, // 0 leaves the request valid, and 1 to 7 each select one mistake
    },
    /// Repeats an acquire request. Its `first_incomplete` may be higher now.
    RetryAcquire {
        sent: Pick,
        first_incomplete: u64,
    },
    /// Repeats any earlier command without changes.
    Duplicate(Pick),
    Release {
        held: HoldChoice,
        /// Selects what the release names. See `release` in `commands.rs`.
        part: u8,
    },
    /// Releases or cancels a request that still waits or holds locks.
    ReleaseOrCancel {
        open: Pick,
        cancels: bool,
    },
    Cancel {
        session: Pick,
        number: u64,
    },
    Metadata {
        held: HoldChoice,
        revision: u64,
        bytes: Payload,
    },
    Checkpoint {
        held: HoldChoice,
        revision: u64,
        bytes: Payload,
    },
    Report {
        held: HoldChoice,
        number: u64,
    },
    EndOverdue {
        held: HoldChoice,
        /// The missed deadline is the maximum hold time, not the progress timeout.
        maximum: bool,
        stale: Stale,
        /// The command names no progress report, as if the holder's reports had arrived after the timer fired.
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
        held: HoldChoice,
        lock_delay: Option<Millis>,
    },
    EndSession {
        session: Pick,
        lock_delay: Option<Millis>,
    },
    Capacity {
        lock: Pick,
        capacity: u32,
    },
    Rule {
        prefix: &'static str,
        bounds: Option<(Millis, Millis)>,
        resources: Vec<ResourceName>,
    },
    Limits(Limits, HistorySizes),
    Confirm {
        delay: Pick,
        resource: ResourceName,
        /// Added to the lowest token floor with which the resource can end the lock-delay early.
        off: i64,
    },
    Version(u8),
    History(HistorySizes),
}

/// Takes several random choices from one number, by repeated division with remainder. So a test case is a list of numbers,
/// which proptest can shrink easily.
struct Dice(u128);

impl Dice {
    fn below(&mut self, sides: u64) -> u64 {
        let sides = u128::from(sides);
        let (rest, rolled) = (self.0 / sides, self.0 % sides);
        self.0 = rest;
        rolled as u64
    }

    /// Returns one item of a list. Items that are listed several times are more likely.
    fn one_of<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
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

    fn held(&mut self) -> HoldChoice {
        let (pick, include_ended) = (self.pick(), self.rarely());
        HoldChoice { pick, include_ended, off: self.one_of(&[0, 0, 0, 0, 0, 0, 0, 0, 1, -1]) }
    }

    fn stale(&mut self) -> Stale {
        Stale { old_epoch: self.rarely(), wrong_index: self.rarely() }
    }

    fn resources(&mut self) -> Vec<ResourceName> {
        match self.below(5) {
            0..3 => Vec::new(),
            3 => vec![resource(0)],
            _ => vec![resource(0), resource(1)],
        }
    }

    /// Returns the lock-delay that an admin chooses, if any. 86,460,000 ms is the highest valid one.
    fn admin_lock_delay(&mut self) -> Option<Millis> {
        self.one_of(&[None, None, Some(0), Some(3), Some(86_460_000), Some(86_460_001)]).map(Millis)
    }

    fn payload(&mut self) -> Payload {
        let bytes = vec![b'x'; self.one_of(&[0, 1, 8, 3_000, 4_096])];
        Payload::new(&bytes).expect("a short payload")
    }
}

pub(super) fn resource(pick: Pick) -> ResourceName {
    ResourceName::new(["g", "h", "other"][usize::from(pick) % 3]).expect("a name")
}

/// Returns the step that a random number stands for. The weights belong to the arms of the `match`, in order.
pub(super) fn step(number: u128) -> Step {
    let dice = &mut Dice(number);
    match dice.weighted([50, 260, 54, 24, 30, 30, 40, 20, 8, 10, 10, 8, 190]) {
        0 => {
            let (key, other_principal) = (dice.below(KEYS) as u8, dice.rarely());
            // The last two are invalid.
            let ttl = [5_000, 5_000, 5_000, 5_000, 90_000, 1_999, u64::MAX];
            Step::Open { key, other_principal, ttl: dice.one_of(&ttl) }
        }
        1 => acquire_step(dice),
        2 => Step::ReleaseOrCancel { open: dice.pick(), cancels: dice.rarely() },
        3 => {
            let sessions = (0..=dice.below(3)).map(|_| (dice.pick(), !dice.rarely())).collect();
            Step::Expire { sessions, old_epoch: dice.rarely(), unnotified: dice.below(3) == 0 }
        }
        4 => Step::RetryAcquire { sent: dice.pick(), first_incomplete: dice.first_incomplete() },
        5 => Step::Release { held: dice.held(), part: dice.below(6) as u8 },
        6 => Step::EndLockDelay { delay: dice.pick(), stale: dice.stale() },
        7 => Step::EndWait { open: dice.pick(), old_epoch: dice.rarely() },
        8 => Step::Close(dice.pick(), dice.below(4) == 0),
        9 => Step::Cancel { session: dice.pick(), number: dice.below(8) },
        10 => Step::Leader { term: dice.below(4), nonce: dice.below(2) },
        11 => Step::History(sizes(dice)),
        _ => rare_step(dice),
    }
}

fn rare_step(dice: &mut Dice) -> Step {
    match dice.weighted([10, 15, 20, 20, 12, 8, 10, 8, 5, 15, 2, 3, 3, 4, 12]) {
        0 => Step::Metadata { held: dice.held(), revision: dice.below(4), bytes: dice.payload() },
        1 => Step::Checkpoint { held: dice.held(), revision: dice.below(4), bytes: dice.payload() },
        2 => Step::Report { held: dice.held(), number: dice.below(4) },
        3 => {
            let (held, stale) = (dice.held(), dice.stale());
            Step::EndOverdue { held, maximum: dice.below(2) == 0, stale, old_report: dice.below(3) == 0 }
        }
        4 => Step::Break { held: dice.held(), lock_delay: dice.admin_lock_delay() },
        5 => Step::EndSession { session: dice.pick(), lock_delay: dice.admin_lock_delay() },
        6 => Step::Capacity { lock: dice.one_of(&[0, 1, 2, 3, 3, 3, 3]), capacity: dice.below(5) as u32 },
        7 => {
            let bounds =
                dice.one_of(&[None, Some((0, 60_000)), Some((2, 4)), Some((1, 1)), Some((4, 60_001))]);
            let prefix = dice.one_of(&["", "a", "a/", "s"]);
            let bounds = bounds.map(|(least, most)| (Millis(least), Millis(most)));
            Step::Rule { prefix, bounds, resources: dice.resources() }
        }
        8 => {
            let mut limits = limits(dice.0);
            limits.checkpoint_bytes_max = dice.one_of(&[limits.checkpoint_bytes_max, 4_095, 4_096, 7_096]);
            limits.delay_rules_max = dice.one_of(&[limits.delay_rules_max, 0, 1, 2]);
            Step::Limits(limits, sizes(dice))
        }
        9 => {
            let (delay, resource) = (dice.pick(), resource(dice.weighted([5, 5, 1]) as Pick));
            Step::Confirm { delay, resource, off: dice.one_of(&[0, 0, 0, 0, 1, -1, i64::MAX]) }
        }
        10 => Step::Version(dice.one_of(&[0, 1, 3, 6])),
        11 => Step::Keepalives((0..dice.below(4)).map(|_| dice.pick()).collect()),
        12 => Step::Tick(dice.stale()),
        13 => Step::Retire { key: dice.below(KEYS) as u8, other_principal: dice.rarely() },
        _ => Step::Duplicate(dice.below(12) as Pick),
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
    Part { lock, mode, capacity, slots, delay, resources: dice.resources() }
}

fn acquire_step(dice: &mut Dice) -> Step {
    let session = dice.pick();
    let part_count = dice.one_of(&[1, 1, 1, 1, 2, 2, 3]);
    let mut parts: Vec<Part> = Vec::new();
    for _ in 0..part_count {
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
    // Valid deadlines range from 1 s to 30 days (2,592,000,000 ms).
    let mut deadline: Vec<Option<u64>> = vec![None; 8];
    deadline.extend([1_000, 1_000, 1_000, 5_000, 2_592_000_000, 999].map(Some));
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
