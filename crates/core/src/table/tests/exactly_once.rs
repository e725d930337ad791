//! Tests of repeated, late and reused requests (docs/internals/spec.md, section 6).
//!
//! A session remembers the result of each request number. With `first_incomplete(5)`, the client promises not to repeat
//! requests below 5, so the session forgets their results.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::LockDelay;
use crate::ids::{Millis, RequestNumber};
use crate::reply::{BadArgument, EndReason, LimitName, Refusal, Reply, StateBeforeCancel};
use crate::table::tests::test_table::{TestTable, id, refusal, request, token};

#[test]
fn repeated_request_of_a_holder_returns_the_grant() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let first = test.acquire(request(a, 1, "l"));
    test.wait(b, 1, "l");
    assert_eq!(test.acquire(request(a, 1, "l")), first);
    assert_eq!(test.granted(), []);
    assert_eq!((test.table.counts().held, test.table.counts().waiting), (1, 1));
}

#[test]
fn repeated_request_of_a_waiter_keeps_its_position() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    assert_eq!(test.acquire(request(b, 1, "l")), Reply::Queued { acquisition: id(b, 1), queue_position: 1 });
    assert_eq!(test.acquire(request(c, 1, "l")), Reply::Queued { acquisition: id(c, 1), queue_position: 2 });
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(b, 1)]);
}

#[test]
fn repeated_request_after_the_release_gets_nothing() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.release(a, 1, "l", held);
    let ended = |superseded| Refusal::AlreadyEnded { ended: EndReason::Released, superseded };
    assert_eq!(refusal(test.acquire(request(a, 1, "l"))), ended(None));
    assert!(test.holder("l").is_none());
    test.hold(b, 1, "l");
    let Refusal::AlreadyEnded { superseded: Some(holder), .. } = refusal(test.acquire(request(a, 1, "l")))
    else {
        panic!("b must hold the lock")
    };
    assert_eq!(holder.acquisition, id(b, 1));
}

#[test]
fn repeated_try_is_refused_even_if_the_lock_is_free() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    let first = test.acquire(request(b, 1, "l").no_wait());
    test.release(a, 1, "l", held);
    assert_eq!(test.acquire(request(b, 1, "l").no_wait()), first);
    assert!(test.holder("l").is_none());
    // A request with a new number succeeds. `token` panics unless the reply is a grant.
    token(&test.acquire(request(b, 2, "l").no_wait()));
}

#[test]
fn reused_number_with_other_content_is_refused() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let reused = Refusal::BadArgument(BadArgument::NumberReused);
    let held = test.hold(a, 1, "l");
    assert_eq!(refusal(test.acquire(request(a, 1, "m"))), reused);
    assert_eq!(refusal(test.acquire(request(a, 1, "l").no_wait())), reused);
    test.wait(b, 1, "l");
    assert_eq!(refusal(test.acquire(request(b, 1, "l").timeout(5))), reused);
    test.release(a, 1, "l", held);
    assert_eq!(refusal(test.acquire(request(a, 1, "m"))), reused);
    assert!(test.holder("m").is_none());
}

/// The node fills in the cluster's default lock-delay, which can change before the client repeats its request. So two
/// requests that differ only in this default count as the same request.
#[test]
fn repeated_request_may_have_another_default_delay() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let first = test.acquire(request(a, 1, "l").delay(LockDelay::Default(Millis(15_000))));
    assert_eq!(test.acquire(request(a, 1, "l").delay(LockDelay::Default(Millis(9_000)))), first);
    let explicit = refusal(test.acquire(request(a, 1, "l").delay(LockDelay::Explicit(Millis(15_000)))));
    assert_eq!(explicit, Refusal::BadArgument(BadArgument::NumberReused));
}

#[test]
fn request_numbers_can_arrive_in_any_order() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 9, "l");
    test.hold(a, 3, "m");
    test.hold(a, 5, "n");
}

#[test]
fn requests_below_first_incomplete_are_too_old() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let released = test.hold(a, 1, "l");
    test.hold(a, 2, "m");
    test.wait(a, 3, "m");
    test.release(a, 1, "l", released);
    test.acquire(request(a, 5, "n").first_incomplete(5));
    let too_old = Refusal::RequestTooOld { first_incomplete: RequestNumber(5) };
    assert_eq!(refusal(test.acquire(request(a, 1, "l"))), too_old);
    assert_eq!(
        refusal(test.acquire(request(a, 4, "o"))),
        too_old,
        "a request that never arrived can't take effect later"
    );
    assert!(test.holder("l").is_none() && test.holder("o").is_none());
    // Requests 2 and 3 still hold or wait, so the session still knows them.
    assert!(matches!(test.acquire(request(a, 2, "m")), Reply::Granted(_)));
    assert!(matches!(test.acquire(request(a, 3, "m")), Reply::Queued { .. }));
    assert_eq!(test.release(a, 1, "l", released), Reply::Released(EndReason::Forgotten));
    assert_eq!(test.cancel(a, 4), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Forgotten)));
}

#[test]
fn result_of_the_first_incomplete_request_is_kept() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.release(a, 1, "l", held);
    test.acquire(request(a, 2, "m").first_incomplete(1));
    let ended = Refusal::AlreadyEnded { ended: EndReason::Released, superseded: None };
    assert_eq!(refusal(test.acquire(request(a, 1, "l"))), ended);
}

#[test]
fn first_incomplete_never_decreases() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.acquire(request(a, 9, "l").first_incomplete(9));
    test.acquire(request(a, 10, "m").first_incomplete(2));
    assert_eq!(
        refusal(test.acquire(request(a, 3, "n"))),
        Refusal::RequestTooOld { first_incomplete: RequestNumber(9) }
    );
}

#[test]
fn release_below_first_incomplete_is_not_remembered() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.acquire(request(a, 5, "m").first_incomplete(5));
    test.release(a, 1, "l", held);
    assert_eq!(test.table.session(a).unwrap().outcomes.len(), 0);
    assert_eq!(
        refusal(test.acquire(request(a, 1, "l"))),
        Refusal::RequestTooOld { first_incomplete: RequestNumber(5) }
    );
}

#[test]
fn too_many_remembered_results_refuse_new_requests() {
    let mut test = TestTable::with_limits(|limits| limits.outcomes_per_session_max = 3);
    let a = test.open("a");
    let first = test.hold(a, 1, "l");
    test.release(a, 1, "l", first);
    // Request 2 never arrived. The session remembers that it was canceled, which counts as a result.
    test.cancel(a, 2);
    test.hold(a, 3, "l");
    let full = Refusal::LimitReached { limit: LimitName::OutcomesPerSession, max: 3 };
    assert_eq!(refusal(test.acquire(request(a, 4, "m"))), full);
    assert_eq!(refusal(test.cancel(a, 4)), full);
    // Neither request was remembered. Repeated requests still get their results.
    assert!(matches!(test.acquire(request(a, 3, "l")), Reply::Granted(_)));
    assert_eq!(test.cancel(a, 2), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Cancelled)));
    // A higher `first_incomplete` drops the results of requests 1 and 2, which makes room.
    token(&test.acquire(request(a, 4, "m").first_incomplete(3)));
}

#[test]
fn repeated_release_and_cancel_keep_a_single_result() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    for _ in 0..3 {
        test.release(a, 1, "l", held);
        test.cancel(a, 1);
    }
    assert_eq!(test.table.session(a).unwrap().outcomes.len(), 1);
}

#[test]
fn later_commands_do_not_change_a_snapshot() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    let snapshot = test.table.clone();
    let same = snapshot.clone();
    test.release(a, 1, "l", held);
    test.close(b);
    test.expire(&[a]);
    assert!(snapshot == same && snapshot != test.table);
    assert_eq!((snapshot.session_count(), snapshot.lock_count()), (2, 1));
    assert_eq!((snapshot.counts().held, snapshot.counts().waiting), (1, 1));
    assert_eq!(snapshot.check_invariants(), Ok(()));
}
