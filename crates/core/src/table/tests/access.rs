//! Tests of principals, their credentials and their rights (docs/secure/access.md).
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::access::Caller;
use crate::command::{
    AccessChange, BreakLock, ChangeAccess, CloseSession, ClusterVersion, Command, ConfirmFloor, EndSession,
    NewCredential, NewLimits, OpenSession, Release, SetCapacity, SetCheckpoint, SetDelayRule, SetLimits,
    SetVersion,
};
use crate::ids::{KeyId, LockPrefix, Millis, Principal, SessionId, Slot};
use crate::limits::Limits;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::rights::Right;
use crate::table::tests::test_table::{TestTable, id, lock, payload, refusal, request, resource, token};

pub(super) fn rights(right_texts: &[&str]) -> Vec<Right> {
    right_texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// Describes a new access token. A change with the same `request_id` as the last one counts as a repeated request.
pub(super) fn credential(request_id: u64) -> NewCredential {
    NewCredential { key: Some(KeyId::new("k").unwrap()), request_id }
}

/// Returns a caller with an access token of this generation. Without a generation, the caller presents no access token,
/// as with a client certificate.
pub(super) fn caller(name: &str, generation: Option<u64>) -> Caller {
    Caller { principal: Principal::new(name).unwrap(), generation, address: None }
}

impl TestTable {
    pub(super) fn change_access(&mut self, name: &str, change: AccessChange) -> Reply {
        self.apply(Command::ChangeAccess(ChangeAccess { principal: Principal::new(name).unwrap(), change }))
    }

    /// Applies a change that issues a credential, and returns a caller with that credential.
    fn issue(&mut self, name: &str, change: AccessChange) -> Caller {
        match self.change_access(name, change) {
            Reply::Issued { generation } => caller(name, Some(generation)),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn add_principal(&mut self, name: &str, right_texts: &[&str]) -> Caller {
        self.issue(name, AccessChange::Add { credential: credential(1), rights: rights(right_texts) })
    }

    fn send(&mut self, caller: &Caller, command: Command) -> Reply {
        self.apply_from(Some(caller.clone()), command)
    }

    pub(super) fn open_as(&mut self, caller: &Caller) -> Result<SessionId, Refusal> {
        let open = OpenSession { principal: caller.principal.clone(), ..self.open_command("client") };
        match self.send(caller, Command::OpenSession(open)) {
            Reply::SessionOpened { session, .. } => Ok(session),
            other => Err(refusal(other)),
        }
    }

    /// Returns for each caller whether its credential is valid.
    pub(super) fn accepts<const N: usize>(&self, callers: [&Caller; N]) -> [bool; N] {
        callers.map(|caller| self.table.rights_of(caller).is_some())
    }
}

#[test]
fn each_command_needs_its_own_verb() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let (token, slot, by) = (test.hold(a, 1, "l"), Slot(0), Principal::root);
    let history = test.table.history().sizes();
    let commands = [
        ("acquire", Command::OpenSession(test.open_command("b"))),
        (
            "fence",
            Command::ConfirmFloor(ConfirmFloor {
                resource: resource("r"),
                lock: lock("l"),
                slot,
                floor: token,
                by: by(),
            }),
        ),
        ("break", Command::SetCapacity(SetCapacity { lock: lock("l"), capacity: 2 })),
        ("break", Command::EndSession(EndSession { session: a, lock_delay: None, by: by() })),
        ("break", Command::BreakLock(BreakLock { lock: lock("l"), slot, token, lock_delay: None, by: by() })),
        ("admin", Command::SetLimits(SetLimits { limits: Limits::default(), history })),
        ("admin", Command::SetVersion(SetVersion { version: ClusterVersion::CURRENT })),
        ("admin", Command::SetDelayRule(SetDelayRule { prefix: LockPrefix::new("l").unwrap(), rule: None })),
        ("admin", Command::ChangeAccess(ChangeAccess { principal: by(), change: AccessChange::Remove })),
    ];
    let callers = ["observe *", "acquire l", "fence l", "break l", "admin"]
        .map(|right| (right, test.add_principal(right, &[right])));
    for (verb, command) in commands {
        for (right, caller) in &callers {
            let is_denied = matches!(test.send(caller, command.clone()), Reply::Refused(Refusal::Denied(_)));
            assert_eq!(!is_denied, right.starts_with(verb) || *right == "admin", "{command} with {right}");
        }
    }
}

#[test]
fn ending_a_session_needs_break_for_all_its_locks() {
    let mut test = TestTable::new();
    let breaker = test.add_principal("breaker", &["break a/*"]);
    let (matching, mixed, empty) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(matching, 1, "a/1");
    test.hold(mixed, 1, "a/2");
    test.hold(mixed, 2, "b/1");
    // Only the first session may be ended. The second has a lock outside `a/*`, and the third has no lock at all.
    for session in [matching, mixed, empty] {
        test.send(
            &breaker,
            Command::EndSession(EndSession { session, lock_delay: None, by: breaker.principal.clone() }),
        );
        assert_eq!(test.table.session(session).is_none(), session == matching);
    }
}

#[test]
fn entries_after_a_revocation_have_no_effect() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire *"]);
    let (a, w) = (test.open("a"), test.open_as(&worker).unwrap());
    // A principal can't use the session of another one.
    assert_eq!(refusal(test.send(&worker, Command::Acquire(request(a, 1, "l")))), Refusal::KeyInUse);
    test.hold(a, 1, "l");
    test.wait(w, 1, "l");
    test.hold(w, 2, "m");
    // The revocation ends the wait for l. The hold of m stays, but new requests fail and don't renew the lease.
    test.change_access("w", AccessChange::Revoke { end_sessions: false });
    assert_eq!((test.table.counts().waiting, test.holder("m").is_some()), (0, true));
    assert_eq!(refusal(test.send(&worker, Command::Acquire(request(w, 3, "n")))), Refusal::Unauthenticated);
    assert_eq!((test.renewed, test.holder("n")), (None, None));
}

#[test]
fn a_removed_right_refuses_waits_and_new_requests() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire l", "acquire m"]);
    let (a, w) = (test.open("a"), test.open_as(&worker).unwrap());
    let held = test.hold(w, 1, "l");
    // w holds l, and also waits for m and l together. `a` waits for m behind that request.
    test.acquire(request(w, 2, "m").and(request(w, 2, "l")));
    test.wait(a, 1, "m");
    test.change_access(
        "w",
        AccessChange::Update {
            allow: Vec::new(),
            disallow: rights(&["acquire l"]),
            limits: NewLimits::default(),
        },
    );
    // The wait of w has ended, so `a` gets m. The hold of l stays, and a repeated request still returns its grant.
    assert_eq!(test.granted(), [(a, 1)]);
    assert_eq!(token(&test.send(&worker, Command::Acquire(request(w, 1, "l")))), held);
    let both = Command::Acquire(request(w, 3, "m").and(request(w, 3, "l")));
    assert!(matches!(refusal(test.send(&worker, both)), Refusal::Denied(_)));
}

/// After a renewal, the previous access token stays valid until the overlap ends. A repeated renewal must not issue a
/// third access token, because that would invalidate the first one.
#[test]
fn a_repeated_renewal_keeps_the_overlap() {
    let mut test = TestTable::new();
    let first = test.add_principal("w", &[]);
    assert_eq!(test.add_principal("w", &[]), first);
    let other = test.change_access("w", AccessChange::Add { credential: credential(9), rights: Vec::new() });
    assert_eq!(refusal(other), Refusal::PrincipalExists(first.principal.clone()));
    let renew = |request_id| AccessChange::Renew { credential: credential(request_id), overlap: Millis(1) };
    let end = |of: &Caller| AccessChange::EndOverlap { generation: of.generation.unwrap() };
    let second = test.issue("w", renew(2));
    assert_eq!(test.issue("w", renew(2)), second);
    assert_eq!(test.accepts([&first, &second]), [true, true]);
    let third = test.issue("w", renew(3));
    test.change_access("w", end(&first));
    assert_eq!(test.accepts([&first, &second, &third]), [false, true, true]);
    test.change_access("w", end(&second));
    assert_eq!(test.accepts([&second, &third]), [false, true]);
}

#[test]
fn only_principals_without_a_key_can_use_certificates() {
    let mut test = TestTable::new();
    test.add_principal("w", &[]);
    let add =
        AccessChange::Add { credential: NewCredential { key: None, request_id: 0 }, rights: Vec::new() };
    // `urn:c` has a credential without a key, so it uses client certificates. `w` and `root` don't.
    let (with_token, with_certificate) = (test.issue("urn:c", add.clone()), caller("urn:c", None));
    assert_eq!(
        test.accepts([&with_certificate, &with_token, &caller("w", None), &caller("root", None)]),
        [true, false, false, false]
    );
    test.change_access("urn:c", AccessChange::Revoke { end_sessions: false });
    assert_eq!(test.accepts([&with_certificate]), [false]);
    for name in ["root", "anonymous"] {
        assert_eq!(
            refusal(test.change_access(name, add.clone())),
            Refusal::BadArgument(BadArgument::BuiltInPrincipal)
        );
    }
}

#[test]
fn a_deadlock_hides_locks_that_the_caller_may_not_see() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire l", "acquire m"]);
    let (a, b, w) = (test.open("a"), test.open("b"), test.open_as(&worker).unwrap());
    // w holds l. `a` holds m and waits for `secret`. b holds `secret` and waits for l. So w's request for m completes a
    // cycle.
    for (session, number, name) in [(w, 1, "l"), (a, 1, "m"), (b, 1, "secret"), (a, 2, "secret"), (b, 2, "l")]
    {
        test.acquire(request(session, number, name).task("t"));
    }
    let text = format!("{:?}", test.send(&worker, Command::Acquire(request(w, 2, "m").task("t"))));
    assert!(text.contains("(hidden)") && !text.contains("secret"), "{text}");
}

#[test]
fn an_ended_session_is_reported_before_a_missing_right() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire l"]);
    let w = test.open_as(&worker).unwrap();
    test.close(w);
    let ended = Refusal::SessionEnded { ended: EndReason::Closed, superseded: None };
    assert_eq!(refusal(test.send(&worker, Command::Acquire(request(w, 1, "secret")))), ended);
}

#[test]
fn a_principal_can_close_its_session_twice() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire l"]);
    let session = test.open_as(&worker).unwrap();
    for _ in 0..2 {
        let close = Command::CloseSession(CloseSession { session, if_unused: false });
        assert_eq!(test.send(&worker, close), Reply::SessionClosed);
    }
}

#[test]
fn a_refusal_names_only_holders_of_observable_locks() {
    let mut test = TestTable::new();
    let worker = test.add_principal("w", &["acquire l"]);
    let (a, w) = (test.open("a"), test.open_as(&worker).unwrap());
    let token = token(&test.acquire(request(a, 1, "l").and(request(a, 1, "secret"))));
    for (name, expected) in [("l", Some(id(a, 1))), ("secret", None)] {
        let (acquisition, lock, slot) = (id(w, 1), lock(name), Slot(0));
        let release = Release { acquisition, part: Some((lock.clone(), Some(slot))), token };
        let save = SetCheckpoint { acquisition, lock, slot, token, revision: 0, checkpoint: payload("x") };
        for command in [Command::Release(release), Command::SetCheckpoint(save)] {
            let refused = refusal(test.send(&worker, command));
            let Refusal::NotHeld { superseded } = &refused else { panic!("{refused:?}") };
            assert_eq!(superseded.as_ref().map(|holder| holder.acquisition), expected, "{name}");
        }
    }
}
