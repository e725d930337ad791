//! Tests what the metrics count, and the text that a node exposes.

use palisade_core::command::{Cancel, Command, Release};
use palisade_core::event::{Event, LockEvent, SessionEvent};
use palisade_core::ids::{AcquisitionId, LockName, RequestNumber, SessionId, Slot};
use palisade_core::reply::{Applied, Deadlock, EndReason, Grant, Refusal, Reply};
use palisade_core::token::Token;
use palisade_proto::convert::ErrorName;

use super::*;

fn acquisition() -> AcquisitionId {
    AcquisitionId { session: SessionId(7), number: RequestNumber(1) }
}

fn token() -> Token {
    Token::new(34).expect("a valid token")
}

fn applied(reply: Reply, events: Vec<Event>) -> Applied {
    Applied { reply, events, spans: Vec::new(), renewed: None }
}

#[test]
fn all_series_exist_from_the_start_and_times_are_in_seconds() {
    let metrics = Metrics::default();
    metrics.leader_paused(Duration::from_millis(1_500), Duration::from_millis(250));
    let text = metrics.text();
    for line in [
        "palisade_grants_total{reason=\"waited\"} 0",
        "palisade_sequencer_checks_total{result=\"invalid_signature\"} 0",
        "palisade_log_fsync_seconds{quantile=\"0.99\"} 0.0",
        "palisade_leader_pause_seconds_sum 1.5",
        "palisade_leader_pause_seconds_count 1",
        "palisade_lease_extension_seconds_total 0.25",
        concat!("palisade_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1"),
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
    assert!(text.ends_with("# EOF\n"));
}

#[test]
fn releases_are_counted_by_their_result() {
    let metrics = Metrics::default();
    let lock = LockName::new("orders/7").expect("a valid name");
    let release = Command::Release(Release { acquisition: acquisition(), part: None, token: token() });
    let grant = Grant {
        acquisition: acquisition(),
        grant_index: 40,
        parts: Vec::new(),
        hold_max: None,
        progress_timeout: None,
    };
    let ended = EndReason::Released;
    let held = Event::Lock(LockEvent::HoldEnded {
        acquisition: acquisition(),
        lock,
        slot: Slot(0),
        token: token(),
        ended,
    });
    metrics.applied(
        &release,
        &applied(Reply::Released(ended), vec![held, Event::Lock(LockEvent::Granted { grant, waited: true })]),
    );
    // A repeated release gets the same reply, but ends no hold.
    metrics.applied(&release, &applied(Reply::Released(ended), Vec::new()));
    let late = Reply::Refused(Refusal::NotHeld { superseded: None });
    metrics.applied(&release, &applied(late, Vec::new()));
    let releases = ["released", "repeated", "not_held"].map(|result| metrics.releases.count(result));
    assert_eq!(releases, [1, 1, 1]);
    // `unlock` closes the session, and an expiry is no release.
    for ended in [EndReason::Closed, EndReason::Expired] {
        let lock = LockName::new("orders/7").expect("a valid name");
        let held =
            LockEvent::HoldEnded { acquisition: acquisition(), lock, slot: Slot(0), token: token(), ended };
        let other = Command::Cancel(Cancel { acquisition: acquisition() });
        metrics.applied(&other, &applied(Reply::Released(ended), vec![Event::Lock(held)]));
    }
    assert_eq!(metrics.releases.count("released"), 2);
    assert_eq!(["immediate", "waited"].map(|reason| metrics.grants.count(reason)), [0, 1]);
}

#[test]
fn ends_of_holds_and_deadlocks_are_counted_by_cause() {
    let metrics = Metrics::default();
    // Only releases are counted by their command. For all others, the events matter, so this test uses any command.
    let command = Command::Cancel(Cancel { acquisition: acquisition() });
    let lock = || LockName::new("orders/7").expect("a valid name");
    let (acquisition, slot, token) = (acquisition(), Slot(0), token());
    for ended in [EndReason::Overdue, EndReason::Broken, EndReason::Broken] {
        let event = Event::Lock(LockEvent::HoldEnded { acquisition, lock: lock(), slot, token, ended });
        metrics.applied(&command, &applied(Reply::Done, vec![event]));
    }
    let ended = ["overdue", "broken"];
    assert_eq!(ended.map(|reason| metrics.holds_ended.count(reason)), [1, 2]);

    let refusal = Refusal::WouldDeadlock(Deadlock { steps: Vec::new() });
    let (session, ended) = (acquisition.session, EndReason::Deadlocked);
    let events = vec![
        Event::Session(SessionEvent::Refused { session, refusal }),
        Event::Lock(LockEvent::WaitEnded { acquisition, locks: vec![lock()], ended, deadlock: None }),
        Event::Session(SessionEvent::DeadlockSearchAborted { acquisition }),
    ];
    metrics.applied(&command, &applied(Reply::Done, events));
    let deadlocks = ["acquire", "waiter"].map(|by| metrics.deadlocks.count(by));
    assert_eq!(deadlocks, [1, 1]);
    assert_eq!(metrics.deadlock_searches_aborted.get(), 1);
}

#[test]
fn closed_sessions_are_not_counted_as_expired() {
    let metrics = Metrics::default();
    let command = Command::Cancel(Cancel { acquisition: acquisition() });
    for ended in [EndReason::Closed, EndReason::Expired] {
        let event = Event::Session(SessionEvent::Ended { session: SessionId(7), ended });
        metrics.applied(&command, &applied(Reply::Done, vec![event]));
    }
    assert_eq!(metrics.session_expirations.get(), 1);
}

#[test]
fn failed_proposals_are_counted_by_error() {
    let metrics = Metrics::default();
    for name in ErrorName::ALL {
        metrics.proposal_failed(name.as_str());
    }
    // Two errors count as `not_leader`: NOT_LEADER and NO_QUORUM.
    let failed = ["not_leader", "overloaded", "outcome_unknown"];
    assert_eq!(failed.map(|reason| metrics.proposals_failed.count(reason)), [2, 1, 1]);
}
