//! Tests the conformance tests themselves. `Faulty` is a resource with one deliberate bug, and the scenarios must detect each
//! bug.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Barrier, Mutex};

use palisade_core::ids::Slot;
use palisade_core::signed_floor::FloorStatement;
use palisade_core::token::Token;

use super::*;
use crate::fence::Fence;

#[test]
fn random_runs_detect_faulty_resources() {
    for fault in [Fault::Unfenced, Fault::IgnoresClaims] {
        let stats = runs::play(faulty(fault), runs::Path::Fenced, 1..=100);
        assert!(stats.stale_accepted + stats.lost_updates > 0, "{fault:?}: {stats:?}");
    }
}

/// A fault of a resource that the scenarios must detect.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Accepts every token.
    Unfenced,
    /// A claim doesn't raise the high-water mark.
    IgnoresClaims,
    ForgetsMarksOnReopen,
    RejectsEqualToken,
    OneMarkForAllLocks,
    /// Checks the tokens of all writers first, and then stores their writes in the wrong order.
    ChecksThenWrites,
    ComparesTokensAsText,
    /// Doesn't notify the holder of a rejection.
    SkipsNotification,
    AcceptsMissingToken,
    /// A write takes effect even if the process crashes before the commit.
    WritesBeforeCommit,
    /// Treats lost high-water marks as if no token had been accepted yet.
    AcceptsLostMarks,
    /// Drops the writes of `append_without_fence`. The test `without_fence` needs these writes to show that the store accepts
    /// a stale write if it has no fence.
    IgnoresUnfencedWrites,
    IgnoresFloors,
    FloorLowersMark,
    AcceptsForeignFloors,
}

struct Faulty {
    fault: Fault,
    /// A fence without a store. It only checks that a signed floor is for this resource's cluster, lock and slot.
    fence: Fence<()>,
    marks: Mutex<BTreeMap<(String, Slot), u64>>,
    lines: Mutex<Vec<String>>,
    /// Writes that were checked but not stored yet.
    delayed: Mutex<Vec<u64>>,
    all_checked: Barrier,
}

/// Number of writers in `concurrent_writers`. With `ChecksThenWrites`, each write waits for those of all others.
const WRITERS: u64 = 64;

impl Faulty {
    fn admit(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        if !matches!(self.fault, Fault::Unfenced) {
            held.check()?;
        }
        let key = match self.fault {
            Fault::OneMarkForAllLocks => (String::new(), Slot(0)),
            _ => (held.lock().to_string(), held.slot()),
        };
        let mut marks = self.marks.lock().unwrap();
        let mark = marks.entry(key).or_insert(0);
        let token = held.token().get();
        let stale = match self.fault {
            Fault::Unfenced => false,
            Fault::RejectsEqualToken => token <= *mark,
            Fault::ComparesTokensAsText => *mark > 0 && token.to_string() < mark.to_string(),
            Fault::IgnoresClaims
            | Fault::ForgetsMarksOnReopen
            | Fault::OneMarkForAllLocks
            | Fault::ChecksThenWrites
            | Fault::AcceptsMissingToken
            | Fault::WritesBeforeCommit
            | Fault::AcceptsLostMarks
            | Fault::IgnoresUnfencedWrites
            | Fault::IgnoresFloors
            | Fault::FloorLowersMark
            | Fault::AcceptsForeignFloors
            | Fault::SkipsNotification => token < *mark,
        };
        if stale {
            let mark = Token::new(*mark).unwrap();
            if !matches!(self.fault, Fault::SkipsNotification) {
                held.rejected(mark);
            }
            return Err(FenceError::Stale {
                lock: held.lock().clone(),
                slot: held.slot(),
                presented: held.token(),
                lowest_accepted: mark,
            });
        }
        // `ChecksThenWrites` must accept all writers, because each of them waits for the others.
        if !matches!(self.fault, Fault::ChecksThenWrites) {
            *mark = token;
        }
        Ok(())
    }

    /// Waits until all tokens have been accepted, then stores the writes with the newest first.
    fn write_delayed(&self, line: &str) -> Result<(), FenceError> {
        self.delayed.lock().unwrap().push(line.parse::<u64>().unwrap());
        if self.all_checked.wait().is_leader() {
            let mut delayed = std::mem::take(&mut *self.delayed.lock().unwrap());
            delayed.sort_unstable();
            self.lines.lock().unwrap().extend(delayed.iter().rev().map(u64::to_string));
        }
        Ok(())
    }
}

impl Subject for Faulty {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        if matches!(self.fault, Fault::IgnoresClaims) { Ok(()) } else { self.admit(held) }
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.admit(held)?;
        if matches!(self.fault, Fault::ChecksThenWrites) {
            return self.write_delayed(line);
        }
        self.lines.lock().unwrap().push(line.to_owned());
        Ok(())
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        if !matches!(self.fault, Fault::AcceptsForeignFloors) {
            self.fence.check_floor(floor)?;
        }
        let FloorStatement { lock, slot, floor, .. } = floor.statement();
        let mut marks = self.marks.lock().unwrap();
        let mark = marks.entry((lock.to_string(), *slot)).or_insert(0);
        *mark = match self.fault {
            Fault::IgnoresFloors => return Ok(HighWaterMark(*floor)),
            Fault::FloorLowersMark => floor.get(),
            _ => floor.get().max(*mark),
        };
        Ok(HighWaterMark(Token::new(*mark).unwrap()))
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }

    fn reopen(self) -> Self {
        if matches!(self.fault, Fault::ForgetsMarksOnReopen) {
            self.marks.lock().unwrap().clear();
        }
        self
    }

    fn append_without_fence(&self, line: &str) {
        if !matches!(self.fault, Fault::IgnoresUnfencedWrites) {
            self.lines.lock().unwrap().push(line.to_owned());
        }
    }

    fn append_without_token(&self, line: &str) -> Option<Result<(), FenceError>> {
        matches!(self.fault, Fault::AcceptsMissingToken).then(|| {
            self.append_without_fence(line);
            Ok(())
        })
    }

    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        match self.fault {
            Fault::WritesBeforeCommit => self.append(held, line).ok().map(|()| self),
            Fault::ForgetsMarksOnReopen => Some(self.reopen()),
            _ => None,
        }
    }

    fn lose_marks(self) -> Option<Self> {
        matches!(self.fault, Fault::AcceptsLostMarks).then(|| {
            self.marks.lock().unwrap().clear();
            self
        })
    }
}

fn faulty(fault: Fault) -> impl Fn(Scope) -> Faulty {
    move |scope| Faulty {
        fault,
        fence: Fence::new((), scope),
        marks: Mutex::default(),
        lines: Mutex::default(),
        delayed: Mutex::default(),
        all_checked: Barrier::new(WRITERS as usize),
    }
}

fn fails(scenario: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(scenario)).is_err()
}

#[test]
fn scenarios_detect_each_fault() {
    assert!(fails(|| check(faulty(Fault::Unfenced))));
    assert!(fails(|| stale_after_newer(&faulty(Fault::Unfenced))));
    assert!(fails(|| identical_bytes(&faulty(Fault::Unfenced))));
    assert!(fails(|| claim_then_stale(&faulty(Fault::IgnoresClaims))));
    assert!(fails(|| shared_claim_and_write(&faulty(Fault::IgnoresClaims))));
    assert!(fails(|| marks_survive_reopening(&faulty(Fault::ForgetsMarksOnReopen))));
    assert!(fails(|| equal_token(&faulty(Fault::RejectsEqualToken))));
    assert!(fails(|| semaphore(&faulty(Fault::OneMarkForAllLocks))));
    assert!(fails(|| several_locks(&faulty(Fault::OneMarkForAllLocks))));
    assert!(fails(|| concurrent_writers(&faulty(Fault::ChecksThenWrites), WRITERS)));
    assert!(fails(|| restored_cluster(&faulty(Fault::ComparesTokensAsText))));
    assert!(fails(|| rejected_holder_stays_rejected(&faulty(Fault::SkipsNotification))));
    assert!(fails(|| missing_token(&faulty(Fault::AcceptsMissingToken))));
    assert!(fails(|| crash_before_commit(&faulty(Fault::WritesBeforeCommit))));
    assert!(fails(|| crash_before_commit(&faulty(Fault::ForgetsMarksOnReopen))));
    assert!(fails(|| lost_marks(&faulty(Fault::AcceptsLostMarks))));
    assert!(fails(|| without_fence(&faulty(Fault::IgnoresUnfencedWrites))));
    assert!(fails(|| wrong_clock(&faulty(Fault::Unfenced))));
    for fault in [
        Fault::IgnoresFloors,
        Fault::FloorLowersMark,
        Fault::AcceptsForeignFloors,
        Fault::ForgetsMarksOnReopen,
        Fault::Unfenced,
    ] {
        assert!(fails(|| signed_floor(&faulty(fault))), "{fault:?}");
    }
    assert!(
        !fails(|| signed_floor(&faulty(Fault::AcceptsMissingToken))),
        "signed_floor must ignore unrelated faults"
    );
    // `Faulty` doesn't check lock and cluster of a holder, whatever its fault is.
    assert!(fails(|| wrong_lock(&faulty(Fault::ForgetsMarksOnReopen))));
    assert!(fails(|| other_cluster(&faulty(Fault::ForgetsMarksOnReopen))));
}
