//! Tests of the command `OpenSession`.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::Command;
use crate::ids::{Millis, Principal, SessionId};
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, refusal};
use crate::token::TokenBase;

fn opened(reply: &Reply) -> SessionId {
    match reply {
        Reply::SessionOpened { session, .. } => *session,
        other => panic!("{other:?}"),
    }
}

#[test]
fn session_id_is_token_base_plus_log_index() {
    let mut test = TestTable::new();
    let a = test.open("a");
    assert_eq!((a.0, test.renewed), (test.index, Some(a)));
    let base = TokenBase::new(1_000_000).unwrap();
    let mut with_base = TestTable::bootstrapped_at(0, base, crate::limits::Limits::default());
    let b = with_base.open("b");
    assert_eq!(b.0, 1_000_000 + with_base.index);
    assert_eq!(with_base.hold(b, 1, "l").get(), 1_000_000 + with_base.index);
}

#[test]
fn repeated_open_returns_the_same_session() {
    let mut test = TestTable::new();
    let opening = test.open_command("a");
    let first = opened(&test.apply(Command::OpenSession(opening.clone())));
    let mut again = opening.clone();
    again.ttl = Millis(60_000);
    assert_eq!(
        test.apply(Command::OpenSession(again)),
        Reply::SessionOpened { session: first, ttl: opening.ttl },
        "the TTL doesn't change"
    );
    assert_eq!(test.table.session_count(), 1);
    assert_eq!(test.table.session(first).unwrap().last_command.0, test.index);
    test.close(first);
    // The key of a session that has held a lock can't be used again. This session held none, so its key can open a
    // new session.
    assert!(opened(&test.apply(Command::OpenSession(opening))) > first);
}

#[test]
fn key_of_another_principal_is_refused() {
    let mut test = TestTable::new();
    let mut opening = test.open_command("a");
    test.apply(Command::OpenSession(opening.clone()));
    let before = test.index;
    opening.principal = Principal::new("mallory").unwrap();
    assert_eq!(refusal(test.apply(Command::OpenSession(opening))), Refusal::KeyInUse);
    assert_eq!((test.renewed, test.table.session_count()), (None, 1));
    assert_eq!(test.table.sessions().next().unwrap().1.last_command.0, before);
}

#[test]
fn ttl_is_between_2_s_and_24_h() {
    let mut test = TestTable::new();
    for (ttl, is_valid) in [(0, false), (1_999, false), (2_000, true), (86_400_000, true), (u64::MAX, false)]
    {
        let mut opening = test.open_command("a");
        opening.ttl = Millis(ttl);
        let reply = test.apply(Command::OpenSession(opening));
        assert_eq!(matches!(reply, Reply::SessionOpened { .. }), is_valid, "{ttl}: {reply:?}");
    }
    let mut opening = test.open_command("a");
    opening.ttl = Millis(86_400_001);
    let bad = Refusal::BadArgument(BadArgument::Ttl);
    assert_eq!(refusal(test.apply(Command::OpenSession(opening))), bad);
}

#[test]
fn session_beyond_the_limit_is_refused() {
    let mut test = TestTable::with_limits(|limits| limits.sessions_max = 1);
    let opening = test.open_command("a");
    let first = opened(&test.apply(Command::OpenSession(opening.clone())));
    let more = test.open_command("b");
    let full = Refusal::LimitReached { limit: LimitName::Sessions, max: 1 };
    assert_eq!(refusal(test.apply(Command::OpenSession(more.clone()))), full);
    assert_eq!(opened(&test.apply(Command::OpenSession(opening))), first);
    test.close(first);
    opened(&test.apply(Command::OpenSession(more)));
}
