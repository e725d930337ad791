//! Tests token floors. A held slot's floor is its token. Any other slot's floor is the last applied log index plus 1, because
//! the token base is 0 here. The first argument of `Floors::at`, `entry` and `progress` is a log index.

use std::collections::VecDeque;

use super::*;
use crate::command::LockDelay;
use crate::ids::{Millis, SessionId};
use crate::mode::Mode;
use crate::reply::Reply;
use crate::table::tests::test_table::{TestTable, lock, request};

fn token(number: u64) -> Token {
    Token::new(number).expect("a valid token")
}

/// Returns the change that says: slot 0 of this lock is held under this token.
fn held(name: &str, number: u64) -> SlotFloor {
    SlotFloor { lock: lock(name), slot: Slot(0), state: FloorState::Held(token(number)) }
}

/// Returns the change that says: slot 0 of this lock isn't held.
fn open(name: &str) -> SlotFloor {
    SlotFloor { lock: lock(name), slot: Slot(0), state: FloorState::Open }
}

#[test]
fn snapshot_has_a_floor_for_every_lock() {
    let floors = Floors::at(50, [(lock("a"), Slot(0), token(34))]);
    assert_eq!(floors.floor(&lock("a"), Slot(0)), token(34));
    assert_eq!(floors.floor(&lock("a"), Slot(1)), token(51), "another slot isn't held");
    assert_eq!(floors.floor(&lock("never seen"), Slot(0)), token(51));
    assert_eq!(Floors::at(0, []).floor(&lock("a"), Slot(0)), token(1));
    assert_eq!(Floors::at(u64::MAX, []).floor(&lock("a"), Slot(0)).get(), TOKEN_MAX);
}

#[test]
fn end_of_a_hold_raises_its_floor() {
    let mut floors = Floors::at(50, [(lock("a"), Slot(0), token(34))]);
    floors.entry(60, [open("a")]);
    assert_eq!(floors.floor(&lock("a"), Slot(0)), token(61));
    floors.entry(70, [held("a", 70)]);
    assert_eq!(floors.floor(&lock("a"), Slot(0)), token(70));
    // Both are older than entry 70, so they change nothing.
    floors.entry(60, [open("a")]);
    floors.progress(65);
    assert_eq!((floors.floor(&lock("a"), Slot(0)), floors.applied()), (token(70), 70));
    floors.progress(90);
    assert_eq!(
        (floors.floor(&lock("a"), Slot(0)), floors.floor(&lock("b"), Slot(0))),
        (token(70), token(91))
    );
}

#[test]
fn older_snapshot_is_refused() {
    let mut floors = Floors::at(50, [(lock("a"), Slot(0), token(34))]);
    assert_eq!(floors.replace(Floors::at(49, [])), Err(Older { offered: 49, known: 50 }));
    assert_eq!(floors.floor(&lock("a"), Slot(0)), token(34));
    // A cluster that was bootstrapped again has a higher token base, so its snapshot counts as newer.
    assert_eq!(floors.replace(Floors::at(1_800_000_000_000_000, [])), Ok(()));
    assert_eq!(floors.floor(&lock("a"), Slot(0)), token(1_800_000_000_000_001));
}

/// A random number generator that returns the same numbers for the same seed.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

const NAMES: [&str; 4] = ["a", "a/b", "b", "c"];

/// Clients that acquire and lose locks at random, and a floor watch that learns of the changes later.
struct RandomRun {
    test: TestTable,
    random: Random,
    /// The live sessions, each with its last request number.
    sessions: Vec<(SessionId, u64)>,
    /// All tenures so far, each with the entry that ended it. `None` if the slot is still held.
    tenures: BTreeMap<(LockName, Slot, Token), Option<u64>>,
    /// Changes that the floor watch hasn't applied yet.
    pending: VecDeque<(u64, Vec<SlotFloor>)>,
    floors: Floors,
    /// The last floor of each slot. It must never decrease.
    last_floors: BTreeMap<(LockName, Slot), Token>,
}

impl RandomRun {
    fn new(seed: u64) -> Self {
        let test = TestTable::new();
        let floors = Floors::at(test.index, []);
        let (sessions, tenures, last_floors) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        let random = Random(seed);
        Self { test, random, sessions, tenures, pending: VecDeque::new(), floors, last_floors }
    }

    /// Performs one random operation, and checks the floors. Half of the operations are acquire requests.
    fn step(&mut self) {
        match self.random.below(10) {
            0 | 9 => {
                let session = self.test.open("holder");
                self.sessions.push((session, 0));
            }
            1..=5 if !self.sessions.is_empty() => self.acquire(),
            6 if !self.sessions.is_empty() => {
                let at = self.random.below(self.sessions.len());
                let (session, _) = self.sessions.remove(at);
                self.test.close(session);
            }
            7 if !self.sessions.is_empty() => {
                let at = self.random.below(self.sessions.len());
                let (session, _) = self.sessions.remove(at);
                self.test.expire(&[session]);
            }
            8 => self.end_delay(),
            _ => self.release(),
        }
        self.record_entry();
    }

    fn acquire(&mut self) {
        let at = self.random.below(self.sessions.len());
        let shared = self.random.below(3) == 0;
        let delay = LockDelay::Explicit(Millis([0, 5_000][self.random.below(2)]));
        let name = NAMES[self.random.below(NAMES.len())];
        let (session, number) = &mut self.sessions[at];
        *number += 1;
        let acquire = request(*session, *number, name).part(|part| {
            part.delay = delay;
            part.mode = if shared { Mode::Shared } else { Mode::Exclusive };
        });
        self.test.acquire(acquire);
    }

    fn release(&mut self) {
        let name = NAMES[self.random.below(NAMES.len())];
        let Some((session, number, token)) = self.test.holder(name) else { return };
        let reply = self.test.release(session, number, name, token);
        assert!(matches!(reply, Reply::Released(_)), "{reply:?}");
    }

    fn end_delay(&mut self) {
        let name = NAMES[self.random.below(NAMES.len())];
        let began = self.test.table.lock(&lock(name)).and_then(|lock| match lock.slots.get(&Slot(0)) {
            Some(SlotState::Delayed(delay)) => Some(delay.began.0),
            _ => None,
        });
        let epoch = self.test.epoch();
        if let Some(began) = began {
            self.test.end_lock_delay(epoch, name, began);
        }
    }

    /// Records which tenures the last entry started or ended, and queues its changes for the floor watch.
    fn record_entry(&mut self) {
        let changed = changed_slots(&self.test.events, &self.test.table);
        for event in &self.test.events {
            if let Event::Lock(LockEvent::Granted { grant, .. }) = event {
                let tenures = grant.parts.iter().map(|part| (part.lock.clone(), part.slot, part.token));
                self.tenures.extend(tenures.map(|tenure| (tenure, None)));
            }
        }
        for ((name, slot, token), end) in &mut self.tenures {
            let still_held = FloorState::of(&self.test.table, name, *slot) == FloorState::Held(*token);
            if !still_held && end.is_none() {
                *end = Some(self.test.index);
            }
        }
        // Some steps apply no entry, so there is nothing new to queue.
        if self.pending.back().is_none_or(|(index, _)| *index < self.test.index) {
            self.pending.push_back((self.test.index, changed));
        }
        while !self.pending.is_empty() && self.random.below(3) > 0 {
            let Some((index, changed)) = self.pending.pop_front() else { return };
            self.floors.entry(index, changed);
        }
        self.check();
    }

    /// Checks the floors that the floor watch has now.
    fn check(&mut self) {
        for ((name, slot, token), end) in &self.tenures {
            let floor = self.floors.floor(name, *slot);
            match end {
                Some(end) if *end <= self.floors.applied() => {
                    assert!(
                        floor > *token,
                        "token {token} of {name} has ended, but the floor {floor} accepts it"
                    );
                }
                // The floor watch hasn't applied the end yet.
                Some(_) => {}
                None => {
                    assert!(
                        floor <= *token,
                        "the floor {floor} rejects the current holder of {name} with token {token}"
                    );
                }
            }
            if self.pending.is_empty() {
                assert_eq!(floor, floor_of(&self.test.table, name, *slot));
            }
            let previous = self.last_floors.insert((name.clone(), *slot), floor);
            assert!(
                previous.is_none_or(|previous| previous <= floor),
                "the floor of {name} decreased to {floor}"
            );
        }
    }
}

#[test]
fn floors_accept_current_and_reject_ended_tokens() {
    for seed in 0..60 {
        let mut run = RandomRun::new(seed);
        for _ in 0..250 {
            run.step();
        }
        assert!(run.tenures.len() >= 10, "seed {seed}: only {} tenures", run.tenures.len());
    }
}

#[test]
fn lock_delay_lists_unconfirmed_resources() {
    let mut test = TestTable::new();
    let session = test.open("holder");
    let resource = ResourceName::new("orders-db").expect("a valid name");
    test.acquire(request(session, 1, "a").part(|part| part.fenced_by = vec![resource.clone()]));
    test.expire(&[session]);
    let [slot_floor] = &changed_slots(&test.events, &test.table)[..] else {
        panic!("one slot must have changed")
    };
    if let FloorState::AwaitingResources { floor, resources } = &slot_floor.state {
        // The token base is 0 here, so the floor is the index of the entry that started the delay.
        assert_eq!((floor.get(), &resources[..]), (test.index, &[resource][..]));
        assert!(
            *floor < floor_of(&test.table, &lock("a"), Slot(0)),
            "the floor of the slot must be higher than the floor to confirm"
        );
    } else {
        panic!("{slot_floor:?}");
    }
}
