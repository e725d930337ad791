//! Tests of the command `Release`, including repeated releases and those of stale holders.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, Release};
use crate::ids::{SessionId, Slot};
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request, token};
use crate::token::Token;

#[test]
fn released_lock_is_granted_to_the_first_waiter() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    assert_eq!(test.release(a, 1, "l", held), Reply::Released(EndReason::Released));
    assert_eq!(test.granted(), [(b, 1)]);
    assert_eq!(test.holder("l").map(|holder| holder.2.get()), Some(test.index));
}

#[test]
fn repeated_release_does_not_release_the_next_hold() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let first = test.hold(a, 1, "l");
    test.release(a, 1, "l", first);
    let second = test.hold(a, 2, "l");
    assert_eq!(test.release(a, 1, "l", first), Reply::Released(EndReason::Released));
    assert_eq!(test.holder("l"), Some((a, 2, second)));
    // A wrong combination of number and token has no effect either.
    assert!(matches!(refusal(test.release(a, 2, "l", first)), Refusal::NotHeld { .. }));
    assert!(matches!(refusal(test.release(a, 1, "l", second)), Refusal::NotHeld { .. }));
    assert_eq!(test.holder("l"), Some((a, 2, second)));
}

#[test]
fn late_release_has_no_effect_and_names_the_holder() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let old = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.expire(&[a]);
    let began = test.index;
    let in_delay = Refusal::SessionEnded { ended: EndReason::Expired, superseded: None };
    assert_eq!(refusal(test.release(a, 1, "l", old)), in_delay);
    assert_eq!(test.table.counts().delayed, 1, "a late release doesn't shorten the delay");
    test.end_lock_delay(test.epoch(), "l", began);
    let refused = refusal(test.release(a, 1, "l", old));
    let Refusal::SessionEnded { ended: EndReason::Expired, superseded: Some(holder) } = refused else {
        panic!("{refused:?}")
    };
    assert_eq!((holder.acquisition, holder.client.as_str()), (id(b, 1), "b"));
    assert_eq!(test.holder("l").map(|holder| holder.0), Some(b));
    assert_eq!(test.renewed, None);
}

#[test]
fn late_release_does_not_affect_later_holders() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let old = test.hold(a, 1, "l");
    test.expire(&[a]);
    test.end_lock_delay(test.epoch(), "l", test.index);
    let between = test.hold(b, 1, "l");
    test.release(b, 1, "l", between);
    let last = test.hold(c, 1, "l");
    test.release(a, 1, "l", old);
    assert_eq!(test.holder("l"), Some((c, 1, last)));
    assert!(old < between && between < last);
}

#[test]
fn another_session_cannot_release_even_with_the_right_token() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    let Refusal::NotHeld { superseded: Some(holder) } = refusal(test.release(b, 1, "l", held)) else {
        panic!("a must hold the lock")
    };
    assert_eq!(holder.acquisition, id(a, 1));
    assert_eq!(test.holder("l"), Some((a, 1, held)));
    assert_eq!(refusal(test.release(SessionId(99), 1, "l", held)), Refusal::SessionUnknown);
}

#[test]
fn release_of_another_lock_has_no_effect() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    assert!(matches!(refusal(test.release(a, 1, "m", held)), Refusal::NotHeld { .. }));
    let elsewhere = Release { acquisition: id(a, 1), part: Some((lock("l"), Some(Slot(1)))), token: held };
    assert!(matches!(refusal(test.apply(Command::Release(elsewhere))), Refusal::NotHeld { .. }));
    assert!(test.holder("l").is_some());
}

#[test]
fn waiter_cannot_release() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    assert!(matches!(refusal(test.release(b, 1, "l", held)), Refusal::NotHeld { .. }));
    assert_eq!(test.table.counts().waiting, 1);
}

#[test]
fn release_without_a_lock_releases_everything() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = token(&test.acquire(request(a, 1, "l")));
    let all = Release { acquisition: id(a, 1), part: None, token: held };
    assert_eq!(test.apply(Command::Release(all.clone())), Reply::Released(EndReason::Released));
    assert_eq!(test.apply(Command::Release(all)), Reply::Released(EndReason::Released));
    assert!(test.holder("l").is_none());
}

#[test]
fn release_after_a_cancel_returns_cancelled() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.cancel(a, 1);
    assert_eq!(test.release(a, 1, "l", held), Reply::Released(EndReason::Cancelled));
    let other = Token::new(1).unwrap();
    assert!(matches!(refusal(test.release(a, 1, "l", other)), Refusal::NotHeld { .. }));
    assert!(
        matches!(refusal(test.release(a, 2, "l", held)), Refusal::NotHeld { .. }),
        "the request never arrived"
    );
}

#[test]
fn only_releases_below_first_incomplete_are_forgotten() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.release(a, 1, "l", held);
    test.acquire(request(a, 3, "m").first_incomplete(2));
    assert_eq!(test.release(a, 1, "l", held), Reply::Released(EndReason::Forgotten));
    assert_eq!(refusal(test.release(a, 2, "l", held)), Refusal::NotHeld { superseded: None });
}

#[test]
fn stale_release_of_a_whole_lock_names_only_newer_holders() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let old = test.hold(a, 1, "l");
    test.close(a);
    let new = test.hold(b, 1, "l");
    let names_holder = |token| {
        let release = Release { acquisition: id(a, 1), part: Some((lock("l"), None)), token };
        matches!(test.table.late_release(&release), Refusal::SessionEnded { superseded: Some(_), .. })
    };
    let newer = Token::new(new.get() + 1).unwrap();
    assert_eq!([old, new, newer].map(names_holder), [true, false, false]);
}
