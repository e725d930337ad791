//! Tests of the command `SetMetadata`, with which a holder publishes data about itself.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock. `hold` returns the token of the grant.

use crate::command::{Command, SetMetadata};
use crate::event::{Event, LockEvent};
use crate::ids::SessionId;
use crate::payload::Payload;
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, payload, refusal, request};
use crate::token::Token;

/// Sets the metadata of request 1. Revision 0 stands for the next revision.
fn set(test: &mut TestTable, session: SessionId, token: Token, revision: u64, text: &str) -> Reply {
    let metadata = payload(text);
    test.apply(Command::SetMetadata(SetMetadata { acquisition: id(session, 1), token, revision, metadata }))
}

fn metadata(test: &TestTable, session: SessionId) -> Payload {
    let acquisitions = &test.table.session(session).expect("the session is live").acquisitions;
    acquisitions.get(id(session, 1).number).expect("the acquisition waits or holds").options.metadata.clone()
}

#[test]
fn others_can_read_the_latest_metadata() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    assert_eq!(set(&mut test, a, held, 0, "10.0.0.7:80"), Reply::Written { revision: 1 });
    assert_eq!(
        test.events,
        [Event::Lock(LockEvent::MetadataSet {
            acquisition: id(a, 1),
            locks: vec![lock("l")],
            metadata: payload("10.0.0.7:80")
        })]
    );
    assert_eq!(test.renewed, Some(a));
    assert_eq!(set(&mut test, a, held, 5, "10.0.0.8:80"), Reply::Written { revision: 5 });
    assert_eq!(metadata(&test, a), payload("10.0.0.8:80"));
    assert_eq!(set(&mut test, a, held, 0, ""), Reply::Written { revision: 6 });
    assert!(metadata(&test, a).is_empty());
}

#[test]
fn a_copy_that_comes_late_or_twice_changes_nothing() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    set(&mut test, a, held, 2, "second");
    for (revision, text) in [(2, "second"), (1, "first"), (2, "other")] {
        assert_eq!(set(&mut test, a, held, revision, text), Reply::Written { revision: 2 });
        assert!(test.events.is_empty());
    }
    assert_eq!(metadata(&test, a), payload("second"));
}

#[test]
fn repeated_acquire_succeeds_after_metadata_has_changed() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    set(&mut test, a, held, 0, "here");
    assert!(matches!(test.acquire(request(a, 1, "l")), Reply::Granted(_)));
}

#[test]
fn metadata_requires_the_token_of_a_holder() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    let other = Token::new(held.get() - 1).unwrap();
    for (session, token) in [(b, held), (a, other)] {
        let stale = Refusal::NotHeld { superseded: None };
        assert_eq!(refusal(set(&mut test, session, token, 0, "x")), stale);
    }
    assert_eq!(refusal(set(&mut test, SessionId(77), held, 0, "x")), Refusal::SessionUnknown);
    assert!(metadata(&test, a).is_empty() && metadata(&test, b).is_empty());
}

#[test]
fn metadata_of_an_ended_hold_returns_the_end_reason() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.release(a, 1, "l", held);
    let late = refusal(set(&mut test, a, held, 0, "x"));
    let Refusal::AlreadyEnded { ended: EndReason::Released, superseded: Some(holder) } = late else {
        panic!("{late:?}")
    };
    assert_eq!(holder.acquisition, id(b, 1));
    let never = Token::new(1).unwrap();
    assert_eq!(refusal(set(&mut test, a, never, 0, "x")), Refusal::NotHeld { superseded: None });
    // The client declares that it won't retry requests below 5, so the session forgets the result of request 1.
    test.acquire(request(a, 9, "m").first_incomplete(5));
    let late = refusal(set(&mut test, a, held, 0, "x"));
    assert_eq!(late, Refusal::AlreadyEnded { ended: EndReason::Forgotten, superseded: None });
    test.expire(&[a]);
    let late = refusal(set(&mut test, a, held, 0, "x"));
    assert_eq!(late, Refusal::SessionEnded { ended: EndReason::Expired, superseded: None });
    assert_eq!(test.renewed, None);
}
