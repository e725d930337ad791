//! Tests of lock-delay rules, which set the shortest and longest lock-delay for all locks with a prefix.
//!
//! `test_table.rs` has the helpers. In calls like `request(a, 1, "l")`, the arguments are a session, a request number
//! and a lock.

use crate::command::{Command, LockDelay, SetDelayRule};
use crate::ids::{LockPrefix, Millis, ResourceName, SessionId};
use crate::limits::{LOCK_DELAY_MAX, RESOURCES_MAX};
use crate::lock::{DelayRule, SlotState};
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, lock, refusal, request, resource};

fn prefix(text: &str) -> LockPrefix {
    LockPrefix::new(text).unwrap()
}

fn rule(least: u64, most: u64) -> DelayRule {
    DelayRule { least: Millis(least), most: Millis(most), fenced_by: Vec::new() }
}

fn set(test: &mut TestTable, text: &str, rule: Option<DelayRule>) -> Reply {
    test.apply(Command::SetDelayRule(SetDelayRule { prefix: prefix(text), rule }))
}

/// Acquires a lock with this delay. Returns the hold's lock-delay, and the resources that can end it early (`fenced_by`).
fn granted(
    test: &mut TestTable,
    session: SessionId,
    number: u64,
    name: &str,
    delay: LockDelay,
) -> (Millis, Vec<ResourceName>) {
    test.acquire(request(session, number, name).delay(delay));
    let state = &test.table.lock(&lock(name)).expect("the slot is held").slots[&crate::ids::Slot(0)];
    let holder = state.tenure().expect("the slot is held").holders.values().next().expect("one holder");
    (holder.delay, holder.fenced_by.clone())
}

#[test]
fn delay_out_of_range_is_refused_unless_it_is_a_default() {
    let mut test = TestTable::new();
    let a = test.open("a");
    assert_eq!(set(&mut test, "db/", Some(rule(2_000, 10_000))), Reply::Done);
    let out_of_range =
        Refusal::LockDelayOutOfRange { prefix: prefix("db/"), least: Millis(2_000), most: Millis(10_000) };
    for (number, delay) in [(1, 0), (2, 1_999), (3, 10_001)] {
        let explicit = request(a, number, "db/7").delay(LockDelay::Explicit(Millis(delay)));
        assert_eq!(refusal(test.acquire(explicit.clone())), out_of_range);
        // A rule for other locks makes no difference.
        set(&mut test, "x", Some(rule(0, 1)));
        assert_eq!(refusal(test.acquire(explicit)), out_of_range, "a repeated request gets the same error");
    }
    for (number, delay) in [(4, 2_000), (5, 10_000)] {
        let name = format!("db/{number}");
        let explicit = LockDelay::Explicit(Millis(delay));
        assert_eq!(granted(&mut test, a, number, &name, explicit).0, Millis(delay));
    }
    for (number, default, expected) in [(6, 0, 2_000), (7, 5_000, 5_000), (8, 15_000, 10_000)] {
        let name = format!("db/{number}");
        let default = LockDelay::Default(Millis(default));
        assert_eq!(granted(&mut test, a, number, &name, default).0, Millis(expected));
    }
    assert_eq!(granted(&mut test, a, 9, "other", LockDelay::Explicit(Millis(0))).0, Millis(0));
}

#[test]
fn longest_matching_prefix_counts() {
    let mut test = TestTable::new();
    let prefixes = ["", "a", "a/b", "a/b/c", "a/bz", "a0", "é", "éa", "b", "z"];
    for (at, text) in (1..).zip(prefixes) {
        set(&mut test, text, Some(rule(at, at)));
    }
    let naive = |name: &str| {
        let fits = prefixes.iter().filter(|text| name.starts_with(**text));
        fits.max_by_key(|text| text.len()).map(|text| prefix(text))
    };
    for name in
        ["a", "a/", "a/b", "a/b/", "a/b/c", "a/b/d", "a/ba", "a/bzz", "a1", "0", "é", "ée", "éa/", "zz"]
    {
        let found = test.table.delay_rule_of(&lock(name)).map(|(text, _)| text.clone());
        assert_eq!(found, naive(name), "{name}");
    }
    set(&mut test, "", None);
    assert_eq!(test.table.delay_rule_of(&lock("0")), None);
    assert_eq!(
        test.table.delay_rule_of(&lock("è")),
        None,
        "è and é have the first byte in common, but no character"
    );
}

#[test]
fn holder_without_resources_gets_those_of_the_rule() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let fenced_by = vec![resource("db"), resource("store")];
    set(&mut test, "db/", Some(DelayRule { fenced_by: fenced_by.clone(), ..rule(0, 60_000) }));
    let default = LockDelay::Default(Millis(1));
    assert_eq!(granted(&mut test, a, 1, "db/1", default).1, fenced_by);
    test.acquire(request(a, 2, "db/2").part(|part| part.fenced_by = vec![resource("own")]));
    let lock = test.table.lock(&lock("db/2")).unwrap();
    let SlotState::Held(tenure) = &lock.slots[&crate::ids::Slot(0)] else { panic!("the lock must be held") };
    assert_eq!(tenure.holders.values().next().unwrap().fenced_by, [resource("own")]);
    // The resources of the rule don't count as part of the request, so a repeated request still matches the first one.
    assert!(matches!(test.acquire(request(a, 1, "db/1").delay(default)), Reply::Granted(_)));
}

#[test]
fn new_rule_does_not_affect_earlier_requests() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let default = LockDelay::Default(Millis(15_000));
    let first = request(a, 1, "l").delay(default);
    test.acquire(first.clone());
    test.acquire(request(b, 1, "l").delay(default));
    set(&mut test, "l", Some(rule(1, 2)));
    assert!(matches!(test.acquire(first), Reply::Granted(_)));
    // Cancelling a granted request releases the lock, so `b` gets it.
    test.cancel(a, 1);
    let Some((session, ..)) = test.holder("l") else { panic!("b must hold the lock") };
    let tenure = test.table.lock(&lock("l")).unwrap().slots[&crate::ids::Slot(0)].tenure().unwrap();
    assert_eq!((session, tenure.holders.values().next().unwrap().delay), (b, Millis(15_000)));
}

#[test]
fn invalid_or_too_many_rules_are_refused() {
    let mut test = TestTable::new();
    test.change_limits(|limits| limits.delay_rules_max = 1);
    let bad = Refusal::BadArgument(BadArgument::DelayRule);
    for invalid in [rule(2, 1), rule(0, LOCK_DELAY_MAX.0 + 1)] {
        assert_eq!(refusal(set(&mut test, "", Some(invalid))), bad);
    }
    let many = DelayRule { fenced_by: vec![resource("g"); RESOURCES_MAX + 1], ..rule(0, 1) };
    assert_eq!(refusal(set(&mut test, "", Some(many))), Refusal::BadArgument(BadArgument::Resources));
    assert_eq!(set(&mut test, "a", None), Reply::Done);
    set(&mut test, "a", Some(rule(0, 0)));
    let full = Refusal::LimitReached { limit: LimitName::DelayRules, max: 1 };
    assert_eq!(refusal(set(&mut test, "b", Some(rule(0, 0)))), full);
    assert_eq!(set(&mut test, "a", Some(rule(0, 60_000))), Reply::Done);
    set(&mut test, "a", None);
    assert_eq!(set(&mut test, "b", Some(rule(0, 0))), Reply::Done);
}
