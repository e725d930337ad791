//! Tests the history of ended holds. It has two lists with separate limits: `expired` for lost holds, and `others` for the rest.

use super::*;
use crate::command::{Command, SetLimits};
use crate::reply::{BadArgument, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, lock, refusal};

fn set_history(test: &mut TestTable, history: HistorySizes) -> Reply {
    let limits = test.table.header().limits.clone();
    test.apply(Command::SetLimits(SetLimits { limits, history }))
}

fn resize(test: &mut TestTable, expired_max: u32, others_max: u32) {
    assert_eq!(set_history(test, HistorySizes { expired_max, others_max }), Reply::Done);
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
fn ended_hold_is_remembered_with_all_details() {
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
    let mut test = TestTable::new();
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
    let mut test = TestTable::new();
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

fn ended_hold(end: u64, ended: EndReason) -> EndedHold {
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
