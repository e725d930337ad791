//! Tests the history of ended holds. It has two lists with separate limits: `expired` for lost holds, and `others` for the rest.

use std::sync::Arc;

use super::ring::CHUNK;
use super::*;
use crate::command::{ClusterVersion, Command, SetLimits, SetVersion};
use crate::limits::OLDER_HOLDS_PER_LOCK_MAX;
use crate::reply::{BadArgument, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, lock, refusal};

fn set_history(test: &mut TestTable, history: HistorySizes) -> Reply {
    let limits = test.table.header().limits.clone();
    test.apply(Command::SetLimits(SetLimits { limits, history }))
}

fn resize(test: &mut TestTable, expired_max: u32, others_max: u32) {
    assert_eq!(set_history(test, HistorySizes { expired_max, others_max }), Reply::Done);
}

/// Returns a table that keeps only the latest holds.
fn of_version_5() -> TestTable {
    TestTable::new().in_version(5)
}

/// Acquires and releases a lock. Returns the log index of the release.
fn hold_and_release(test: &mut TestTable, name: &str) -> u64 {
    let session = test.open("a");
    let token = test.hold(session, 1, name);
    test.release(session, 1, name, token);
    test.index
}

/// Acquires a lock and expires its holder. Returns the log index of the expiry.
fn hold_and_expire(test: &mut TestTable, name: &str) -> u64 {
    let session = test.open("a");
    test.hold(session, 1, name);
    test.expire(&[session]);
    let end = test.index;
    test.end_lock_delay(test.epoch(), name, end);
    end
}

/// Returns how and at which log index the holds of a lock ended. The newest comes first.
fn ends(test: &TestTable, name: &str) -> Vec<(EndReason, u64)> {
    let page = test.table.history().of_lock(&lock(name), None, 100);
    page.holds.iter().map(|hold| (hold.ended, hold.end.0)).collect()
}

#[test]
pub(super) fn ended_hold_is_remembered_with_all_details() {
    let mut test = TestTable::new();
    let a = test.open("billing-3");
    let token = test.hold(a, 1, "l");
    let grant = test.index;
    test.expire(&[a]);
    let page = test.table.history().of_lock(&lock("l"), None, 10);
    let [hold] = &page.holds[..] else { panic!("{page:?}") };
    assert_eq!((hold.token, hold.client.as_str(), hold.ended), (token, "billing-3", EndReason::Expired));
    assert_eq!((hold.grant, hold.end), (LogIndex(grant), LogIndex(test.index)));
    assert!(hold.granted_at < hold.ended_at && !page.more);
    assert!(test.table.history().of_lock(&lock("m"), None, 10).holds.is_empty());
}

#[test]
fn releases_do_not_push_out_expired_holds() {
    let mut test = of_version_5();
    resize(&mut test, 2, 2);
    let expired = hold_and_expire(&mut test, "l");
    let released: Vec<u64> = (0..5).map(|_| hold_and_release(&mut test, "l")).collect();
    let expected = [
        (EndReason::Released, released[4]),
        (EndReason::Released, released[3]),
        (EndReason::Expired, expired),
    ];
    assert_eq!(ends(&test, "l"), expected);
    // Only the last 2 of the 5 releases are remembered. So the list is complete only after the index of the third release.
    assert_eq!(test.table.history().others_known_after(), LogIndex(released[2]));
    assert_eq!(test.table.history().expired_known_after(), LogIndex(0));
}

#[test]
fn smaller_history_forgets_immediately() {
    let mut test = of_version_5();
    let first = hold_and_expire(&mut test, "l");
    let second = hold_and_expire(&mut test, "l");
    resize(&mut test, 1, 0);
    assert_eq!(ends(&test, "l"), [(EndReason::Expired, second)]);
    resize(&mut test, 9, 9);
    assert_eq!(ends(&test, "l"), [(EndReason::Expired, second)]);
    assert_eq!(test.table.history().expired_known_after(), LogIndex(first));
    let too_many = HistorySizes { expired_max: 1, others_max: crate::limits::HISTORY_MAX + 1 };
    let refused = refusal(set_history(&mut test, too_many));
    assert_eq!(refused, Refusal::BadArgument(BadArgument::HistorySize));
    assert_eq!(test.table.history().sizes(), HistorySizes { expired_max: 9, others_max: 9 });
}

#[test]
fn next_page_continues_after_the_last_hold() {
    let mut test = TestTable::new();
    let all: Vec<u64> = (0..4).map(|_| hold_and_release(&mut test, "l")).collect();
    let first = test.table.history().of_lock(&lock("l"), None, 3);
    assert!(first.more && first.holds.len() == 3);
    let rest = test.table.history().of_lock(&lock("l"), Some(first.holds[2].number), 3);
    assert!(!rest.more && rest.holds[0].end == LogIndex(all[0]) && rest.holds.len() == 1);
}

#[test]
fn busy_locks_push_out_only_their_own_holds() {
    let mut test = TestTable::new();
    resize(&mut test, 30, 30);
    let released = hold_and_release(&mut test, "quiet");
    let expired = hold_and_expire(&mut test, "quiet");
    for round in 0..120 {
        hold_and_release(&mut test, ["bench/1", "bench/2"][round % 2]);
        hold_and_expire(&mut test, "crashing");
    }
    assert_eq!(ends(&test, "quiet"), [(EndReason::Expired, expired), (EndReason::Released, released)]);
    let history = test.table.history();
    assert_eq!(history.gaps_of(&lock("quiet")), [Gap::default(); 2]);
    assert_eq!(history.others().count(), 30 + 30);
    assert_eq!(ends(&test, "crashing").len(), 30 + OLDER_HOLDS_PER_LOCK_MAX);
    let [lost, others] = history.gaps_of(&lock("crashing"));
    assert!(lost.end.0 > expired && others == Gap::default(), "{lost:?} {others:?}");
}

#[test]
fn a_family_of_names_pushes_out_only_its_own_holds() {
    let mut test = TestTable::new();
    resize(&mut test, 9, 9);
    for name in ["quiet", "quiet", "quiet", "jobs/nightly"] {
        hold_and_release(&mut test, name);
    }
    for task in 0..60 {
        hold_and_release(&mut test, &format!("bench/4711/{}", task % 40));
    }
    assert_eq!((ends(&test, "quiet").len(), ends(&test, "jobs/nightly").len()), (3, 1));
    assert_eq!(test.table.history().others().count(), 9 + 9);
}

#[test]
fn many_names_leave_a_gap_and_no_more_holds() {
    let mut test = TestTable::new();
    resize(&mut test, 3, 3);
    let first = hold_and_release(&mut test, "quiet");
    for user in 0..20 {
        hold_and_release(&mut test, &format!("user-{user}"));
    }
    assert_eq!((ends(&test, "quiet"), test.table.history().others().count()), (vec![], 6));
    // The lock gets older holds again, which must not hide what it has lost before.
    for _ in 0..4 {
        hold_and_release(&mut test, "quiet");
    }
    assert!(test.table.history().gaps_of(&lock("quiet"))[1].end.0 >= first);
}

/// Lets a holder lose a lock, and `second` hold it next.
fn incident(test: &mut TestTable, name: &str) {
    hold_and_expire(test, name);
    let second = test.open("second");
    let token = test.hold(second, 1, name);
    test.release(second, 1, name, token);
}

fn forget_released_holds(test: &mut TestTable) {
    resize(test, 9, 0);
    resize(test, 9, 9);
}

/// Returns the next holder of each incident, the oldest first.
fn next_holders(test: &TestTable) -> Vec<String> {
    let lost: Vec<_> = test.table.history().expired().collect();
    let name = |successor| match successor {
        Successor::Ended(next) => next.client.as_str().to_owned(),
        other => format!("{other:?}"),
    };
    test.table.history().successors_of(&lost).into_iter().map(name).collect()
}

#[test]
fn incident_keeps_its_next_holder() {
    let mut test = TestTable::new();
    incident(&mut test, "l");
    forget_released_holds(&mut test);
    hold_and_expire(&mut test, "l");
    assert_eq!(next_holders(&test), ["second", "NotEnded"]);
}

#[test]
fn upgrade_keeps_the_next_holders_that_are_still_known() {
    let mut test = of_version_5();
    incident(&mut test, "early");
    forget_released_holds(&mut test);
    hold_and_release(&mut test, "early");
    incident(&mut test, "late");
    assert_eq!(next_holders(&test), ["Forgotten", "second"]);
    let gaps = test.table.history().gaps_of(&lock("early"));

    test.apply(Command::SetVersion(SetVersion { version: ClusterVersion(6) }));
    assert_eq!(test.table.history().gaps_of(&lock("early")), gaps);
    forget_released_holds(&mut test);
    assert_eq!(next_holders(&test), ["Forgotten", "second"]);
}

pub(super) fn ended_hold(end: u64, ended: EndReason) -> EndedHold {
    EndedHold {
        number: 0,
        lock: lock("l"),
        slot: Slot(0),
        mode: Mode::Exclusive,
        acquisition: crate::table::tests::test_table::id(crate::ids::SessionId(1), end),
        client: ClientName::unnamed(),
        token: Token::new(end).expect("a valid token"),
        grant: LogIndex(end - 1),
        granted_at: WallTime(0),
        ended,
        end: LogIndex(end),
        ended_at: WallTime(0),
        requested_at: WallTime(0),
        loss: None,
    }
}

#[test]
fn clone_of_history_copies_only_changed_chunks() {
    // The list has room for 3 chunks and gets 4, so it forgets the first. After the clone, one more hold is added,
    // which removes a hold from the oldest chunk and starts a new chunk. The other 2 chunks must stay shared with the
    // clone.
    let mut history = History::default();
    let chunk = u32::try_from(CHUNK).expect("CHUNK fits into a u32");
    history.resize(HistorySizes { expired_max: 1, others_max: 3 * chunk });
    for end in 1..=4 * u64::from(chunk) {
        history.remember(ended_hold(end, EndReason::Released));
    }
    let before = history.clone();
    history.remember(ended_hold(5_000, EndReason::Released));
    let ends = |history: &History| {
        let mut ends = history.others().map(|hold| hold.end.0);
        (ends.next(), ends.next_back(), history.others().count())
    };
    assert_eq!(ends(&before), (Some(u64::from(chunk) + 1), Some(4 * u64::from(chunk)), 3 * CHUNK));
    assert_eq!(ends(&history), (Some(u64::from(chunk) + 2), Some(5_000), 3 * CHUNK));
    let shared = |at: usize| Arc::ptr_eq(&before.others.chunks[at], &history.others.chunks[at]);
    assert!(!shared(0) && shared(1) && shared(2), "only the oldest chunk is copied");
    assert_eq!(history.check(LogIndex(5_000)), Ok(()));
    assert!(history.check(LogIndex(4_999)).is_err(), "a hold ended after the last applied entry");
    // The hold that was added last has a chunk of its own, so the remaining holds are in two chunks.
    history.resize(HistorySizes { expired_max: 1, others_max: chunk });
    assert_eq!(history.others.chunks.len(), 2, "empty chunks are removed");
}

#[test]
fn large_history_moves_many_holds_together_and_stays_limited() {
    let mut history = History::default();
    history.make_lasting(WallTime(0));
    history.resize(HistorySizes { expired_max: 1, others_max: MOVED_TOGETHER });
    let step = u64::from(MOVED_TOGETHER);
    for end in 1..=2 * step {
        history.remember(ended_hold(end, EndReason::Released));
    }
    assert_eq!((history.others().count() as u64, history.others_known_after()), (2 * step, LogIndex(0)));
    assert_eq!(history.check(LogIndex(2 * step)), Ok(()));
    history.remember(ended_hold(2 * step + 1, EndReason::Released));
    let kept = step + OLDER_HOLDS_PER_LOCK_MAX as u64;
    assert_eq!(
        (history.others().count() as u64, history.others_known_after().0),
        (kept, 2 * step + 1 - kept)
    );
}
