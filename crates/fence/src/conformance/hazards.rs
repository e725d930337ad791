//! Scenarios with crashes, lost high-water marks, wrong clocks, and without a fence. The tokens have the same meaning
//! as in `scenarios.rs`: 34 belongs to the first holder, and 41 to the next one.

use std::panic::{AssertUnwindSafe, catch_unwind};

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::WallTime;
use palisade_core::mode::Mode;

use super::scenarios::{LOCK, assert_accepted, assert_lines, assert_stale, cluster, scope};
use super::{Subject, scenarios};
use crate::admit::HighWaterMark;
use crate::error::FenceError;
use crate::fence::Scope;
use crate::verifier::SignedFloor;

/// A write without a token is rejected. It changes neither the data nor the high-water mark.
pub fn missing_token<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "before"));
    let Some(result) = subject.append_without_token("no token") else { return };
    assert!(result.is_err(), "a write without a token was accepted");
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "after"));
    assert_lines(&subject, &["before", "after"]);
}

/// A process crashes after its token was accepted and before the commit. Its write has no effect, and tokens that were stale
/// before that write are still rejected.
pub fn crash_before_commit<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "before"));
    let Some(subject) = subject.crash_before_commit(&cluster.exclusive(LOCK, 41), "lost") else {
        return;
    };
    assert_lines(&subject, &["before"]);
    rejects_after_the_crash(&subject, &cluster.exclusive(LOCK, 33));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 41), "again"));
    assert_stale(subject.append(&cluster.exclusive(LOCK, 40), "stale"), 40, 41);
    assert_lines(&subject, &["before", "again"]);
}

/// Checks that a token below 34 is rejected. The high-water mark may be 41 or 34: a store may keep the mark that the crashed
/// write had raised, or roll it back.
fn rejects_after_the_crash<S: Subject>(subject: &S, older: &dyn HeldLock) {
    match subject.append(older, "stale") {
        Err(FenceError::Stale { lowest_accepted, .. }) => {
            assert!(
                [34, 41].contains(&lowest_accepted.get()),
                "the lowest accepted token is {lowest_accepted}"
            )
        }
        other => panic!("an older token was not rejected after a crash: {other:?}"),
    }
}

/// After the high-water marks are lost, the store rejects every token, because it can't know which ones are stale.
pub fn lost_marks<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 41), "before"));
    let Some(subject) = subject.lose_marks() else { return };
    for token in [34, 41, 90] {
        let result = subject.append(&cluster.exclusive(LOCK, token), "unchecked");
        assert!(result.is_err(), "token {token} could write although the high-water marks are lost");
        assert!(
            subject.claim(&cluster.exclusive(LOCK, token)).is_err(),
            "token {token} could claim although the high-water marks are lost"
        );
    }
    assert_lines(&subject, &["before"]);
}

/// The time in a sequencer has no influence, even if the clock of the node was wrong by a year.
pub fn wrong_clock<S: Subject>(make: &impl Fn(Scope) -> S) {
    const YEAR_US: u64 = 365 * 24 * 3_600 * 1_000_000;
    const NOW_US: u64 = 1_800_000_000_000_000;
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let at = |granted_at, token| {
        let mut statement = cluster.statement(LOCK, 0, Mode::Exclusive, token);
        statement.granted_at = WallTime(granted_at);
        cluster.issue(&statement)
    };
    assert_accepted(subject.append(&at(NOW_US + YEAR_US, 34), "a year ahead"));
    assert_accepted(subject.append(&at(NOW_US - YEAR_US, 41), "a year behind"));
    assert_stale(subject.append(&at(NOW_US + YEAR_US, 34), "stale"), 34, 41);
    assert_stale(subject.append(&at(u64::MAX, 40), "stale"), 40, 41);
    assert_accepted(subject.append(&at(0, 41), "no time"));
    assert_lines(&subject, &["a year ahead", "a year behind", "no time"]);
}

/// The same store, but all writes skip the fence.
struct WithoutFence<S>(S);

impl<S: Subject> Subject for WithoutFence<S> {
    fn claim(&self, _: &dyn HeldLock) -> Result<(), FenceError> {
        Ok(())
    }

    fn append(&self, _: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.0.append_without_fence(line);
        Ok(())
    }

    // The mark isn't stored.
    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        Ok(HighWaterMark(floor.statement().floor))
    }

    fn lines(&self) -> Vec<String> {
        self.0.lines()
    }

    fn reopen(self) -> Self {
        Self(self.0.reopen())
    }

    fn append_without_fence(&self, line: &str) {
        self.0.append_without_fence(line);
    }

    fn append_without_token(&self, line: &str) -> Option<Result<(), FenceError>> {
        self.append_without_fence(line);
        Some(Ok(()))
    }

    fn crash_before_commit(self, _: &dyn HeldLock, _: &str) -> Option<Self> {
        Some(self.reopen())
    }

    // It has no marks to lose.
    fn lose_marks(self) -> Option<Self> {
        Some(self)
    }
}

/// Number of threads when `concurrent_writers` runs without a fence.
const WRITERS: u64 = 32;
/// Maximum number of attempts to make `concurrent_writers` fail without a fence. One attempt can pass by chance, if the threads
/// happen to write in the order of their tokens.
const RACES_MAX: usize = 20;

/// Shows that the scenarios can fail: without a fence, the same store accepts the write of a paused holder.
///
/// Two scenarios are left out because they pass even without a fence. `equal_token` expects no rejection, and in
/// `forged_sequencer` it is the verifier that rejects.
pub fn without_fence<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = WithoutFence(make(scope(&cluster)));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "first write of the paused holder"));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 41), "next holder"));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "late write of the paused holder"));
    assert_lines(
        &subject,
        &["first write of the paused holder", "next holder", "late write of the paused holder"],
    );

    let make = |scope| WithoutFence(make(scope));
    let scenarios: [(&str, &dyn Fn()); 17] = [
        ("stale_after_newer", &|| scenarios::stale_after_newer(&make)),
        ("claim_then_stale", &|| scenarios::claim_then_stale(&make)),
        ("several_locks", &|| scenarios::several_locks(&make)),
        ("wrong_lock", &|| scenarios::wrong_lock(&make)),
        ("semaphore", &|| scenarios::semaphore(&make)),
        ("shared_claim_and_write", &|| scenarios::shared_claim_and_write(&make)),
        ("other_cluster", &|| scenarios::other_cluster(&make)),
        ("restored_cluster", &|| scenarios::restored_cluster(&make)),
        ("lost_marks", &|| lost_marks(&make)),
        ("missing_token", &|| missing_token(&make)),
        ("impossible_tokens", &|| scenarios::impossible_tokens(&make)),
        ("crash_before_commit", &|| crash_before_commit(&make)),
        ("marks_survive_reopening", &|| scenarios::marks_survive_reopening(&make)),
        ("signed_floor", &|| scenarios::signed_floor(&make)),
        ("rejected_holder_stays_rejected", &|| scenarios::rejected_holder_stays_rejected(&make)),
        ("wrong_clock", &|| wrong_clock(&make)),
        ("identical_bytes", &|| scenarios::identical_bytes(&make)),
    ];
    for (name, scenario) in scenarios {
        assert!(fails(scenario), "{name} passes without a fence, so it tests nothing");
    }
    let race = || scenarios::concurrent_writers(&make, WRITERS);
    assert!(
        (0..RACES_MAX).any(|_| fails(race)),
        "concurrent_writers passes without a fence, so it tests nothing"
    );
}

fn fails(scenario: impl Fn()) -> bool {
    catch_unwind(AssertUnwindSafe(scenario)).is_err()
}
