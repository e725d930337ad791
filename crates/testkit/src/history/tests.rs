//! Shows that the checker accepts a correct history, and finds each kind of wrong one.

use std::time::Duration;

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, BreakLock, ClusterVersion, Command, EndLockDelay, Envelope,
    ExpireSessions, Expiry, HoldOptions, LeaderReady, LockDelay, OpenSession, Wait,
};
use palisade_core::ids::{
    ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis, NodeId, Principal,
    RequestNumber, SessionId, Slot, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::reply::Reply;
use palisade_core::table::LockTable;
use palisade_core::token::{Token, TokenBase};

use super::{Call, History, Hold, Told, WatchedEvent};

fn lock() -> LockName {
    LockName::new("a").expect("a valid name")
}

fn hold(token: u64) -> Hold {
    Hold { lock: "a".to_owned(), slot: 0, token }
}

fn open(key: u8) -> Command {
    let (principal, client) = (Principal::anonymous(), ClientName::unnamed());
    Command::OpenSession(OpenSession { key: KeyHash([key; 32]), principal, client, ttl: Millis(2_000) })
}

fn acquire(session: u64) -> Command {
    let delay = LockDelay::Explicit(Millis(1_000));
    let part = AcquirePart {
        lock: lock(),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay,
        fenced_by: Vec::new(),
    };
    Command::Acquire(Acquire {
        session: SessionId(session),
        number: None,
        first_incomplete: RequestNumber(0),
        parts: vec![part],
        wait: Wait::Timeout(Millis(60_000)),
        task: None,
        options: HoldOptions::default(),
    })
}

/// Returns a log with the time of each entry in ms. Token 5 holds the lock from 100 to 3,000 ms, and token 8 from 4,005 ms on.
fn log() -> Vec<(u64, Command)> {
    let bootstrap = Bootstrap {
        cluster: ClusterId([1; 16]),
        name: ClusterName::new("history").expect("a valid name"),
        incarnation: Incarnation([2; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: Vec::new(),
    };
    let (epoch, expiry) =
        (LogIndex(2), Expiry { session: SessionId(3), last_command: LogIndex(5), silence: None });
    vec![
        (1, Command::Bootstrap(bootstrap)),
        (2, Command::LeaderReady(LeaderReady { term: Term(1), node: NodeId(1), nonce: 0 })),
        (10, open(1)),
        (20, open(2)),
        (100, acquire(3)),
        (200, acquire(4)),
        (3_000, Command::ExpireSessions(ExpireSessions { epoch, sessions: vec![expiry] })),
        (
            4_005,
            Command::EndLockDelay(EndLockDelay { epoch, lock: lock(), slot: Slot(0), began: LogIndex(7) }),
        ),
    ]
}

fn history(log: Vec<(u64, Command)>, slowest_clock: f64) -> History {
    let (mut history, mut table) = (History::new(slowest_clock), LockTable::new());
    for (index, (at, command)) in (1..).map(LogIndex).zip(log) {
        let envelope = Envelope { wall: WallTime(at), node: NodeId(1), command, caller: None };
        history.applied("n1", Duration::from_millis(at), index, &envelope, &table.apply(index, &envelope));
    }
    history
}

fn violations(calls: Vec<(u64, u64, Told)>) -> Vec<String> {
    with_calls(history(log(), 1.0), calls).check().violations
}

fn with_calls(mut history: History, calls: Vec<(u64, u64, Told)>) -> History {
    for (start, end, told) in calls {
        let (start, end) = (Duration::from_millis(start), Duration::from_millis(end));
        history.called(Call { client: "c".to_owned(), start, end, told });
    }
    history
}

#[track_caller]
fn assert_finds(violations: &[String], text: &str) {
    assert!(violations.iter().any(|violation| violation.contains(text)), "no {text:?} in {violations:?}");
}

fn granted(token: u64, checkpoint: &str) -> Told {
    Told::Granted { hold: hold(token), shared: false, checkpoint: Some(checkpoint.to_owned()) }
}

fn holders(tokens: &[u64]) -> Told {
    Told::Holders { lock: "a".to_owned(), tokens: tokens.to_vec() }
}

fn used(token: u64) -> Told {
    Told::Used { hold: hold(token), shared: false }
}

fn wrote(token: u64, accepted: bool) -> Told {
    Told::Wrote { hold: hold(token), accepted }
}

#[test]
fn replies_that_were_true_during_their_calls_pass() {
    let events = vec![WatchedEvent { position: 7, hold: hold(5), is_grant: false }];
    let calls = vec![
        (90, 110, granted(5, "")),
        (190, 4_010, granted(8, "")),
        (110, 2_700, used(5)),
        (4_010, 5_000, used(8)),
        (990, 1_010, Told::Renewed { hold: hold(5), ttl_ms: 2_000 }),
        (2_990, 3_010, holders(&[5])),
        (2_990, 3_010, holders(&[])),
        (2_990, 3_010, Told::Checked { hold: hold(5), is_current: true }),
        (2_990, 3_010, Told::Checked { hold: hold(5), is_current: false }),
        (3_500, 3_510, Told::Busy { lock: "a".to_owned() }),
        (0, 3_010, Told::Watched { after: 5, up_to: 7, events }),
        (0, 300, Told::Snapshot { position: 6, holds: vec![hold(5)] }),
        (4_020, 4_020, wrote(8, true)),
        (4_030, 4_030, wrote(5, false)),
    ];
    assert_eq!(with_calls(History::new(1.0), calls.clone()).check_calls(), Vec::<String>::new());
    assert_eq!(violations(calls), Vec::<String>::new());
}

#[test]
fn calls_that_contradict_each_other_are_found_without_a_log() {
    let checked = |token, is_current| Told::Checked { hold: hold(token), is_current };
    let correct = [(90, 110, granted(5, "")), (110, 2_700, used(5)), (190, 4_010, granted(8, ""))];
    let cases = [
        (vec![(4_020, 4_030, granted(8, ""))], "issued twice"),
        (vec![(4_020, 4_030, granted(7, ""))], "lower than one that was granted before"),
        (vec![(190, 2_000, granted(6, ""))], "before its local lease"),
        (vec![(200, 210, checked(5, false))], "before its local lease"),
        (vec![(4_020, 4_030, checked(5, true))], "ended before the check"),
        (vec![(3_000, 3_010, checked(5, false)), (3_020, 3_030, checked(5, true))], "ended before the check"),
        (vec![(4_020, 4_030, holders(&[5]))], "this hold had ended"),
        (vec![(200, 210, holders(&[]))], "a holder is missing"),
        (vec![(2_600, 5_000, used(8))], "two holders overlap"),
        (vec![(4_020, 4_020, wrote(8, true)), (4_030, 4_030, wrote(5, true))], "stale write"),
    ];
    for (wrong, text) in cases {
        assert_finds(&with_calls(History::new(1.0), [&correct, &wrong[..]].concat()).check_calls(), text);
    }
}

#[test]
fn each_wrong_reply_is_found() {
    let cases = [
        (90, 110, granted(6, ""), "lost a confirmed grant"),
        (150, 160, granted(5, ""), "another request"),
        (50, 90, granted(5, ""), "another request"),
        (90, 110, granted(5, "invented"), "wrong checkpoint"),
        (30, 40, Told::Busy { lock: "a".to_owned() }, "was free"),
        (3_010, 3_020, holders(&[5]), "stale read"),
        (3_010, 3_020, holders(&[8]), "stale read"),
        (3_010, 3_020, Told::Checked { hold: hold(5), is_current: true }, "stale read"),
        (150, 2_900, Told::Checked { hold: hold(5), is_current: false }, "current during the whole call"),
        (150, 160, Told::Saved { hold: hold(5), checkpoint: "lost".to_owned() }, "confirmed checkpoint"),
        (2_990, 3_010, Told::Released { hold: hold(5) }, "no such release"),
        (150, 160, Told::Revoked { hold: hold(5), is_confirmed: true }, "outlived"),
        (0, 3_010, Told::Watched { after: 5, up_to: 7, events: Vec::new() }, "missed"),
        (0, 3_010, Told::Watched { after: 7, up_to: 5, events: Vec::new() }, "backward"),
        (0, 3_010, Told::Snapshot { position: 7, holds: vec![hold(5)] }, "differs from the state"),
        (110, 3_001, used(5), "before its local lease"),
        (1_001, 1_010, Told::Renewed { hold: hold(5), ttl_ms: 2_000 }, "less than its TTL"),
        (150, 150, wrote(5, false), "without a newer token"),
    ];
    for (start, end, told, text) in cases {
        assert_finds(&violations(vec![(start, end, told)]), text);
    }
}

#[test]
fn overlapping_holders_and_stale_writes_are_found() {
    assert_finds(&violations(vec![(110, 2_700, used(5)), (2_600, 5_000, used(8))]), "two holders overlap");
    assert_finds(
        &violations(vec![(4_020, 4_020, wrote(8, true)), (4_030, 4_030, wrote(5, true))]),
        "stale write",
    );
}

#[test]
fn lock_delay_must_last_for_the_slowest_clock() {
    assert_finds(&history(log(), 0.99).check().violations, "(invariant 6)");
}

#[test]
fn break_that_no_admin_asked_for_is_found() {
    let (token, by) = (Token::new(8).expect("a token"), Principal::anonymous());
    let mut log = log();
    log.push((
        5_000,
        Command::BreakLock(BreakLock { lock: lock(), slot: Slot(0), token, lock_delay: None, by }),
    ));
    assert_finds(&history(log, 1.0).check().violations, "no admin had asked");
}

#[test]
fn nodes_that_differ_from_each_other_or_the_model_are_found() {
    let mut history = history(log(), 1.0);
    let entry = history.log.get_mut(&LogIndex(5)).expect("the grant");
    let (envelope, applied) = (entry.envelope.clone(), entry.applied.clone());
    entry.applied.reply = Reply::Done;
    history.applied("n2", Duration::from_secs(1), LogIndex(5), &envelope, &applied);
    assert_finds(&history.check().violations, "n2 applied entry 5");
    assert_finds(&history.check().violations, "entry 5: wrong reply");
}
