//! Tests of the limits of a single principal: sessions, locks and bytes. The principal in these tests is `w`.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{AccessChange, Command, NewLimits, SetCheckpoint, SetDelayRule, SetMetadata};
use crate::ids::{LockPrefix, Millis, SessionId, Slot};
use crate::lock::DelayRule;
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, payload, refusal, request, resource};

fn set_limits(test: &mut TestTable, limits: NewLimits) -> Reply {
    test.change_access("w", AccessChange::Update { allow: Vec::new(), disallow: Vec::new(), limits })
}

fn reached(limit: LimitName, max: u64) -> Refusal {
    Refusal::LimitReached { limit, max }
}

/// Acquires a lock, and saves a checkpoint of 4,000 bytes.
fn save(test: &mut TestTable, session: SessionId, number: u64, name: &str) -> Reply {
    let (token, checkpoint) = (test.hold(session, number, name), payload(&"x".repeat(4_000)));
    test.apply(Command::SetCheckpoint(SetCheckpoint {
        acquisition: id(session, number),
        lock: lock(name),
        slot: Slot(0),
        token,
        revision: 0,
        checkpoint,
    }))
}

#[test]
fn a_principal_gets_at_most_half_of_all_sessions() {
    let mut test = TestTable::with_limits(|limits| limits.sessions_max = 3);
    let worker = test.add_principal("w", &["acquire *"]);
    let first = test.open_as(&worker).unwrap();
    assert_eq!(test.open_as(&worker), Err(reached(LimitName::PrincipalSessions, 1)));
    let raised = set_limits(&mut test, NewLimits { sessions: Some(2), ..NewLimits::default() });
    assert_eq!(refusal(raised), Refusal::BadArgument(BadArgument::PrincipalLimits));
    test.close(first);
    test.open_as(&worker).unwrap();
}

#[test]
fn lock_delays_count_after_their_session_has_ended() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire *"]);
    set_limits(&mut test, NewLimits { locks: Some(1), ..NewLimits::default() });
    let (a, b) = (test.open_as(&worker).unwrap(), test.open_as(&worker).unwrap());
    test.hold(a, 1, "l");
    test.expire(&[a]);
    let began = test.index;
    assert_eq!(refusal(test.acquire(request(b, 1, "m"))), reached(LimitName::PrincipalLocks, 1));
    test.end_lock_delay(test.epoch(), "l", began);
    test.hold(b, 2, "m");
}

#[test]
fn metadata_slots_and_results_count_as_bytes() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire *"]);
    set_limits(&mut test, NewLimits { bytes: Some(4_000), ..NewLimits::default() });
    let (w, full) = (test.open_as(&worker).unwrap(), reached(LimitName::PrincipalBytes, 4_000));
    let (token, metadata) = (test.hold(w, 1, "l"), payload(&"x".repeat(4_000)));
    let set = SetMetadata { acquisition: id(w, 1), token, revision: 0, metadata };
    assert_eq!(refusal(test.apply(Command::SetMetadata(set))), full);
    assert_eq!(refusal(save(&mut test, w, 2, "m")), full);
    // 100 slots need too many bytes. The refusals are remembered as results, until these have used up the limit.
    for number in 3..50 {
        assert_eq!(refusal(test.acquire(request(w, number, "n").semaphore(100, 100))), full);
    }
    assert!(test.table.usage_of(&worker.principal).bytes <= 4_000);
    // Cancel requests may exceed the limit by an eighth, which is enough for a few of them.
    let cancelled = (50..100).filter(|number| matches!(test.cancel(w, *number), Reply::Cancelled(_))).count();
    assert!((1..10).contains(&cancelled), "{cancelled}");
    // A higher `first_incomplete` drops all remembered results, which makes room again.
    assert!(matches!(test.acquire(request(w, 100, "n").first_incomplete(100)), Reply::Granted(_)));
}

#[test]
fn checkpoints_count_until_another_holder_replaces_them() {
    let mut test = TestTable::with_limits(|limits| limits.checkpoint_bytes_max = 10_000);
    let worker = test.add_principal("w", &["acquire *"]);
    let (a, first, second) = (test.open("a"), test.open_as(&worker).unwrap(), test.open_as(&worker).unwrap());
    save(&mut test, first, 1, "l");
    test.close(first);
    assert_eq!(refusal(save(&mut test, second, 1, "m")), reached(LimitName::PrincipalCheckpointBytes, 5_000));
    // Another principal replaces the checkpoint of l, so it no longer counts for w.
    save(&mut test, a, 1, "l");
    assert_eq!(save(&mut test, second, 2, "n"), Reply::Written { revision: 1 });
}

#[test]
fn a_checkpoint_above_a_lowered_limit_can_be_replaced() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire *"]);
    let w = test.open_as(&worker).unwrap();
    save(&mut test, w, 1, "l");
    test.cancel(w, 1);
    // The principal's half is now 3,000 bytes, but a checkpoint of the same size needs no more space.
    test.change_limits(|limits| limits.checkpoint_bytes_max = 6_000);
    assert_eq!(save(&mut test, w, 2, "l"), Reply::Written { revision: 1 });
}

/// While `a` keeps a shared lock, five other shared holders expire. Each has named 16 resources in `fenced_by`. All of these
/// must confirm before the later lock-delay can end early, so the table keeps their names, which count as bytes of `w`.
/// The fifth holder exceeds the limit of 64 resources. Then the list is dropped, and the delay can't end early.
#[test]
fn lost_shared_holders_leave_a_counted_and_limited_delay() {
    let mut test = TestTable::new();
    let (a, worker) = (test.open("a"), test.add_principal("w", &["acquire *"]));
    test.acquire(request(a, 1, "l").shared());
    let used = [0, 1, 2, 3, 4].map(|round| {
        let (w, names) =
            (test.open_as(&worker).unwrap(), (0..16).map(|at| resource(&format!("{round}/{at}"))));
        test.acquire(request(w, 1, "l").shared().part(|part| part.fenced_by = names.collect()));
        test.expire(&[w]);
        test.table.usage_of(&worker.principal).bytes
    });
    assert!(used[0] < used[3] && used[4] < used[0], "{used:?}");
}

#[test]
fn a_principal_gets_at_most_half_of_the_slots_for_checkpoints() {
    let mut test = TestTable::with_limits(|limits| limits.slot_memories_max = 2);
    let worker = test.add_principal("w", &["acquire *"]);
    let (w, root) = (test.open_as(&worker).unwrap(), test.open("root"));
    assert_eq!(save(&mut test, w, 1, "l"), Reply::Written { revision: 1 });
    assert_eq!(refusal(save(&mut test, w, 2, "m")), reached(LimitName::SlotMemories, 1));
    assert_eq!(save(&mut test, root, 1, "n"), Reply::Written { revision: 1 });
}

#[test]
fn the_resources_of_a_rule_count_as_bytes_after_version_1() {
    for (mut test, is_granted) in [(TestTable::new(), false), (TestTable::new().in_version(1), true)] {
        let fenced_by = (0..16).map(|number| resource(&format!("{number:0100}"))).collect();
        let rule = Some(DelayRule { least: Millis(0), most: Millis(60_000), fenced_by });
        test.apply(Command::SetDelayRule(SetDelayRule { prefix: LockPrefix::new("l").unwrap(), rule }));
        let worker = test.add_principal("w", &["acquire *"]);
        set_limits(&mut test, NewLimits { bytes: Some(2_000), ..NewLimits::default() });
        let w = test.open_as(&worker).unwrap();
        assert_eq!(matches!(test.acquire(request(w, 1, "l")), Reply::Granted(_)), is_granted);
    }
}
