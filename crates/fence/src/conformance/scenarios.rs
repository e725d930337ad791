//! The scenarios that every adapter must pass.
//!
//! In most of them, token 34 belongs to the first holder of the lock, and 41 to the next one. The tokens 33 and 40 test the
//! boundary: 33 must be rejected once 34 was accepted, and 40 once 41 was. Each scenario gets `make`, which creates an empty
//! resource.

use std::sync::Barrier;
use std::thread;

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::LockName;
use palisade_core::limits::TOKEN_MAX;
use palisade_core::mode::Mode;

use super::{SigningCluster, Subject};
use crate::admit::HighWaterMark;
use crate::error::FenceError;
use crate::fence::Scope;
use crate::verifier::SignedFloor;

pub(super) const LOCK: &str = "orders/shard-7";
const OTHER: &str = "orders/shard-8";

pub(super) fn cluster() -> SigningCluster {
    SigningCluster::new(1)
}

pub(super) fn scope(cluster: &SigningCluster) -> Scope {
    Scope::new(cluster.id(), name(LOCK))
}

pub(super) fn name(lock: &str) -> LockName {
    LockName::new(lock).expect("a scenario's lock has a valid name")
}

#[track_caller]
pub(super) fn assert_accepted(outcome: Result<(), FenceError>) {
    if let Err(error) = outcome {
        panic!("a valid claim or write was rejected: {error}");
    }
}

#[track_caller]
pub(super) fn assert_stale(result: Result<(), FenceError>, presented: u64, mark: u64) {
    match result {
        Err(FenceError::Stale { presented: actual, lowest_accepted, .. }) => {
            assert_eq!(
                (actual.get(), lowest_accepted.get()),
                (presented, mark),
                "the error must contain both tokens"
            );
        }
        Err(error) => panic!(
            "expected token {presented} to be stale, because it is below {mark}, but got another error: {error}"
        ),
        Ok(()) => panic!("token {presented} was accepted although it is below {mark}"),
    }
}

#[track_caller]
pub(super) fn assert_lines<S: Subject>(subject: &S, lines: &[&str]) {
    assert_eq!(subject.lines(), lines, "the resource must contain exactly the accepted writes, in order");
}

/// A paused holder wakes up and writes after the next holder has written.
pub fn stale_after_newer<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let (old, new) = (cluster.exclusive(LOCK, 34), cluster.exclusive(LOCK, 41));
    assert_accepted(subject.append(&old, "old"));
    assert_accepted(subject.append(&new, "new"));
    assert_stale(subject.append(&old, "stale"), 34, 41);
    assert_lines(&subject, &["old", "new"]);
}

/// A holder claims and writes several times with the same token.
pub fn equal_token<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let holder = cluster.exclusive(LOCK, 34);
    assert_accepted(subject.claim(&holder));
    assert_accepted(subject.append(&holder, "one"));
    assert_accepted(subject.append(&holder, "two"));
    assert_accepted(subject.claim(&holder));
    assert_lines(&subject, &["one", "two"]);
}

/// After a claim, writes of earlier holders are rejected. The claim changes no data.
pub fn claim_then_stale<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let (old, new) = (cluster.exclusive(LOCK, 34), cluster.exclusive(LOCK, 41));
    assert_accepted(subject.append(&old, "old"));
    assert_accepted(subject.claim(&new));
    assert_lines(&subject, &["old"]);
    assert_stale(subject.append(&old, "stale"), 34, 41);
    assert_stale(subject.claim(&cluster.exclusive(LOCK, 40)), 40, 41);
    assert_lines(&subject, &["old"]);
}

/// Each lock of a resource has its own high-water mark, even if the name of one lock is a prefix of another.
pub fn several_locks<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject =
        make(scope(&cluster).with_lock(name(OTHER)).with_lock(name("orders/shard-70")).with_capacity(2));
    assert_accepted(subject.append(&cluster.exclusive(OTHER, 90), "other"));
    assert_accepted(subject.append(&cluster.exclusive("orders/shard-70", 80), "longer"));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "lower token of another lock"));
    assert_stale(subject.append(&cluster.exclusive(OTHER, 89), "stale"), 89, 90);
    assert_stale(subject.append(&cluster.exclusive(LOCK, 33), "stale"), 33, 34);
    assert_lines(&subject, &["other", "longer", "lower token of another lock"]);
}

/// The holder of a lock that doesn't protect the resource is rejected.
pub fn wrong_lock<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let wrong = cluster.exclusive(OTHER, 90);
    assert!(matches!(subject.append(&wrong, "wrong"), Err(FenceError::WrongLock { .. })));
    assert!(matches!(subject.claim(&wrong), Err(FenceError::WrongLock { .. })));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "right"));
    assert_lines(&subject, &["right"]);
}

/// Each slot of a semaphore has its own high-water mark. Slot numbers at or above the configured capacity are rejected.
pub fn semaphore<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let slot = |slot, token| cluster.sequencer(LOCK, slot, Mode::Exclusive, token);
    let single = make(scope(&cluster));
    assert!(matches!(single.append(&slot(1, 34), "above the capacity"), Err(FenceError::WrongSlot { .. })));
    assert_lines(&single, &[]);

    let subject = make(scope(&cluster).with_capacity(3));
    assert_accepted(subject.append(&slot(2, 90), "last"));
    assert_accepted(subject.append(&slot(0, 34), "first"));
    assert_stale(subject.append(&slot(2, 89), "stale"), 89, 90);
    assert!(matches!(subject.append(&slot(3, 99), "above the capacity"), Err(FenceError::WrongSlot { .. })));
    assert!(matches!(subject.claim(&slot(u32::MAX, 99)), Err(FenceError::WrongSlot { .. })));
    assert_lines(&subject, &["last", "first"]);
}

/// Shared holders can claim, but they can write only if the resource allows it. After their claim, earlier writers are rejected.
pub fn shared_claim_and_write<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let reader = || cluster.sequencer(LOCK, 0, Mode::Shared, 41);
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "writer"));
    assert_accepted(subject.claim(&reader()));
    assert_accepted(subject.claim(&reader()));
    assert!(matches!(subject.append(&reader(), "shared"), Err(FenceError::WrongMode { .. })));
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), "stale"), 34, 41);
    assert_lines(&subject, &["writer"]);

    let open = make(scope(&cluster).shared_writers());
    assert_accepted(open.append(&reader(), "one"));
    assert_accepted(open.append(&reader(), "two"));
    assert_lines(&open, &["one", "two"]);
}

/// A holder of a lock with the same name in another cluster is rejected, and changes no high-water mark.
pub fn other_cluster<S: Subject>(make: &impl Fn(Scope) -> S) {
    let (ours, theirs) = (cluster(), SigningCluster::new(2));
    let subject = make(scope(&ours));
    let foreign = theirs.exclusive(LOCK, TOKEN_MAX);
    assert!(matches!(subject.append(&foreign, "foreign"), Err(FenceError::WrongCluster { .. })));
    assert!(matches!(subject.claim(&foreign), Err(FenceError::WrongCluster { .. })));
    assert_accepted(subject.append(&ours.exclusive(LOCK, 34), "ours"));
    assert_lines(&subject, &["ours"]);
}

/// A restored cluster keeps its ID and has higher tokens, so holders from before the restore are rejected.
pub fn restored_cluster<S: Subject>(make: &impl Fn(Scope) -> S) {
    let before = cluster();
    let after = cluster().restored();
    let subject = make(scope(&before));
    // The token base of the restored cluster: its creation time in microseconds.
    let base = 1_800_000_000_000_000;
    assert_accepted(subject.append(&before.exclusive(LOCK, 34), "before"));
    assert_accepted(subject.append(&after.exclusive(LOCK, base + 3), "after"));
    assert_stale(subject.append(&before.exclusive(LOCK, 35), "stale"), 35, base + 3);
    assert_lines(&subject, &["before", "after"]);
}

/// The high-water marks are as durable as the data.
pub fn marks_survive_reopening<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "written"));
    assert_accepted(subject.claim(&cluster.exclusive(LOCK, 41)));
    let subject = subject.reopen();
    assert_stale(subject.append(&cluster.exclusive(LOCK, 40), "stale"), 40, 41);
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 41), "claimed"));
    assert_lines(&subject, &["written", "claimed"]);
}

/// After the mark was raised to a signed floor, earlier holders are rejected, even before the next holder writes.
///
/// A lower floor changes nothing. Floors of other locks, slots and clusters are rejected.
pub fn signed_floor<S: Subject>(make: &impl Fn(Scope) -> S) {
    let (cluster, theirs) = (cluster(), SigningCluster::new(2));
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "before"));
    assert_mark(subject.raise_to_floor(&floor(&cluster, LOCK, 0, 41)), 41);
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), "stale"), 34, 41);
    let subject = subject.reopen();
    assert_stale(subject.append(&cluster.exclusive(LOCK, 40), "stale"), 40, 41);
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 52), "after"));
    assert_mark(subject.raise_to_floor(&floor(&cluster, LOCK, 0, 50)), 52);
    assert_stale(subject.append(&cluster.exclusive(LOCK, 51), "stale"), 51, 52);

    let other_lock = subject.raise_to_floor(&floor(&cluster, OTHER, 0, 90));
    assert!(matches!(other_lock, Err(FenceError::WrongLock { .. })), "{other_lock:?}");
    let other_slot = subject.raise_to_floor(&floor(&cluster, LOCK, 1, 90));
    assert!(matches!(other_slot, Err(FenceError::WrongSlot { .. })), "{other_slot:?}");
    let other_cluster_floor = subject.raise_to_floor(&floor(&theirs, LOCK, 0, 90));
    assert!(matches!(other_cluster_floor, Err(FenceError::WrongCluster { .. })), "{other_cluster_floor:?}");
    sequencer_and_floor_are_distinguished(&cluster, &subject);
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 52), "last"));
    assert_lines(&subject, &["before", "after", "last"]);
}

fn floor(cluster: &SigningCluster, lock: &str, slot: u32, floor: u64) -> SignedFloor {
    let text = cluster.floor(lock, slot, floor);
    cluster.verifier().floor(&text).expect("a cluster verifies its own floors")
}

#[track_caller]
fn assert_mark(outcome: Result<HighWaterMark, FenceError>, to: u64) {
    match outcome {
        Ok(HighWaterMark(mark)) => assert_eq!(mark.get(), to, "wrong high-water mark after a floor"),
        Err(error) => panic!("a valid floor was rejected: {error}"),
    }
}

/// Checks that a sequencer isn't accepted as a floor, and that a floor isn't accepted as a sequencer.
///
/// If the verifier wrongly accepts one, this function passes it on to the resource. That raises the high-water mark from 52 to
/// 90, which fails the scenario.
fn sequencer_and_floor_are_distinguished<S: Subject>(cluster: &SigningCluster, subject: &S) {
    let sequencer = cluster.sign(&cluster.header(), &cluster.statement(LOCK, 0, Mode::Exclusive, 90));
    match cluster.verifier().floor(&sequencer) {
        Err(FenceError::WrongPurpose { .. }) => (),
        Err(error) => panic!("a sequencer that was sent as a floor caused the wrong error: {error}"),
        Ok(floor) => assert_mark(subject.raise_to_floor(&floor), 52),
    }
    match cluster.verifier().verify(&cluster.floor(LOCK, 0, 90)) {
        Err(FenceError::WrongPurpose { .. }) => (),
        Err(error) => panic!("a floor that was sent as a sequencer caused the wrong error: {error}"),
        Ok(held) => assert!(subject.claim(&held).is_err(), "a floor was accepted as a sequencer"),
    }
}

/// The verifier rejects invalid tokens. The highest valid token works.
pub fn impossible_tokens<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "before"));
    // The fourth value is 2^53, one more than the highest token. The empty one leaves the token out.
    for value in ["", "0", "-1", "9007199254740992", "18446744073709551615", "1e3", "34.5", "\"35\"", "null"]
    {
        let text = cluster.sign_altered(&cluster.statement(LOCK, 0, Mode::Exclusive, 35), |claims| {
            if value.is_empty() {
                return claims.replacen(r#""token":35,"#, "", 1);
            }
            claims.replacen(r#""token":35"#, &format!(r#""token":{value}"#), 1)
        });
        let outcome = cluster.verifier().verify(&text);
        assert!(
            matches!(outcome, Err(FenceError::Malformed(_))),
            "{value:?} is not a token, but the result is {outcome:?}"
        );
    }
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "after"));
    // This finds adapters that store tokens in 32 bits.
    for edge in [i64::from(i32::MAX).unsigned_abs() + 1, u64::from(u32::MAX) + 1, TOKEN_MAX] {
        assert_accepted(subject.append(&cluster.exclusive(LOCK, edge), "edge"));
        assert_stale(subject.append(&cluster.exclusive(LOCK, edge - 1), "stale"), edge - 1, edge);
    }
    assert_lines(&subject, &["before", "after", "edge", "edge", "edge"]);
}

/// After a rejection, the holder's own check fails as well, and all later writes are rejected.
pub fn rejected_holder_stays_rejected<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let (old, new) = (cluster.exclusive(LOCK, 34), cluster.exclusive(LOCK, 41));
    assert_accepted(subject.claim(&new));
    assert_accepted(old.check().map_err(FenceError::from));
    assert_stale(subject.append(&old, "stale"), 34, 41);
    assert!(old.check().is_err(), "the holder's own check must fail after a rejection");
    assert!(subject.append(&old, "again").is_err(), "a holder could write after it was rejected");
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), "same token, sent again"), 34, 41);
    assert_accepted(subject.append(&new, "new"));
    assert_lines(&subject, &["new"]);
}

/// Forged sequencers are rejected and change no high-water mark. Otherwise, a very high token would lock out all real holders.
pub fn forged_sequencer<S: Subject>(make: &impl Fn(Scope) -> S) {
    let (ours, forger) = (cluster(), SigningCluster::new(3));
    let subject = make(scope(&ours));
    let statement = ours.statement(LOCK, 0, Mode::Exclusive, TOKEN_MAX);
    let forged = forger.sign(&ours.header(), &statement);
    let unknown = forger.sign(&forger.header(), &statement);
    for (text, is_forged) in [(&forged, true), (&unknown, false)] {
        match ours.verifier().verify(text) {
            Err(FenceError::Forged) => assert!(is_forged),
            Err(FenceError::UnknownKey { .. }) => assert!(!is_forged),
            Err(error) => panic!("a forged sequencer caused the wrong error: {error}"),
            // The verifier has wrongly accepted it. The claim raises the high-water mark, so the valid write below fails.
            Ok(held) => drop(subject.claim(&held)),
        }
    }
    assert_accepted(subject.append(&ours.exclusive(LOCK, 34), "valid"));
    assert_lines(&subject, &["valid"]);
}

/// An earlier holder is rejected even if the next one writes exactly the same data. This finds adapters whose conditional write
/// only compares the content, and so doesn't notice the newer holder.
pub fn identical_bytes<S: Subject>(make: &impl Fn(Scope) -> S) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let (old, new) = (cluster.exclusive(LOCK, 34), cluster.exclusive(LOCK, 41));
    assert_accepted(subject.append(&old, "same"));
    assert_accepted(subject.append(&new, "same"));
    assert_stale(subject.append(&old, "same"), 34, 41);
    assert_lines(&subject, &["same", "same"]);
}

/// Holders with different tokens write at the same time. Once a token is accepted, no lower one may be accepted.
pub fn concurrent_writers<S: Subject>(make: &impl Fn(Scope) -> S, writers: u64) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let holders: Vec<_> = (1..=writers).map(|token| cluster.exclusive(LOCK, token)).collect();
    let start = Barrier::new(holders.len());
    thread::scope(|threads| {
        for holder in &holders {
            threads.spawn(|| {
                start.wait();
                for _ in 0..2 {
                    match subject.append(holder, &holder.token().to_string()) {
                        Ok(()) | Err(FenceError::Stale { .. } | FenceError::NotHolding(_)) => (),
                        Err(error) => panic!("a concurrent write failed: {error}"),
                    }
                }
            });
        }
    });
    let tokens: Vec<u64> = subject.lines().iter().filter_map(|line| line.parse().ok()).collect();
    assert!(tokens.is_sorted(), "a lower token was accepted after a higher one: {tokens:?}");
    let newest = tokens.iter().filter(|token| **token == writers).count();
    assert_eq!(newest, 2, "the newest holder must never be rejected");
    assert_eq!(tokens.last().copied(), Some(writers), "the last write must be from the newest holder");
}
