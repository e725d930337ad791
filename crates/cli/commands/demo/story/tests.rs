//! Tests how a round of the demo is judged, and provides example recordings for the tests of the text and the picture.

use super::*;

fn event(ms: u64, who: Actor, what: EventKind) -> Event {
    Event { at: Duration::from_millis(ms), who, what }
}

fn wrote(text: &str, token: u64, fenced: bool, stale: bool) -> EventKind {
    EventKind::Wrote { text: text.to_owned(), token, lowest_accepted: fenced.then_some(token), stale }
}

/// Returns a round with the events of a typical run: A writes "A1" and is frozen, B writes "B1", and A tries to write "A2".
pub(in super::super) fn round(fencing: Fencing) -> Round {
    let fenced = fencing == Fencing::Fenced;
    let (a, b) = if fenced { (35, 36) } else { (33, 34) };
    let line = |text: &str, token| Line { text: text.to_owned(), token };
    let mut lines = vec![line("A1", a), line("B1", b)];
    let late = if fenced {
        EventKind::Refused { text: "A2".to_owned(), token: a, lowest_accepted: b }
    } else {
        lines.push(line("A2", a));
        wrote("A2", a, false, true)
    };
    let claim = if fenced { EventKind::Claimed { lowest_accepted: b } } else { EventKind::NothingToClaim };
    let refused = EventKind::ReleaseRefused { reason: "session expired".to_owned(), superseded_by: Some(b) };
    let events = vec![
        event(0, Actor::A, EventKind::Acquired { token: a }),
        event(200, Actor::A, wrote("A1", a, fenced, false)),
        event(400, Actor::A, EventKind::Stopped),
        event(610, Actor::B, EventKind::Queued),
        event(2_030, Actor::Server, EventKind::Expired { token: a }),
        event(2_040, Actor::B, EventKind::Acquired { token: b }),
        event(2_050, Actor::B, claim),
        event(2_260, Actor::B, wrote("B1", b, fenced, false)),
        event(4_400, Actor::A, EventKind::Continued),
        event(4_410, Actor::A, late),
        event(4_420, Actor::A, refused),
        event(4_430, Actor::Server, EventKind::StillHeld { by: Actor::B, token: b }),
    ];
    Round { fencing, events, lines }
}

pub(in super::super) fn recording() -> Recording {
    Recording {
        lock: "shard-7".to_owned(),
        leader: "n2".to_owned(),
        term: 1,
        ttl: Duration::from_secs(2),
        pause: Duration::from_secs(4),
        rounds: vec![round(Fencing::Unfenced), round(Fencing::Fenced)],
    }
}

#[test]
fn a_file_with_an_older_token_after_a_newer_one_is_corrupt() {
    assert!(round(Fencing::Unfenced).is_corrupt());
    assert!(!round(Fencing::Fenced).is_corrupt());
    assert_eq!(recording().check(), Ok(()));
}

#[test]
fn a_fenced_round_with_an_accepted_stale_write_fails() {
    let mut broken = round(Fencing::Fenced);
    broken.lines.push(Line { text: "A2".to_owned(), token: 35 });
    assert!(broken.check().is_err_and(|reason| reason.contains("accepted a stale write")));
}

#[test]
fn a_round_without_a_late_write_fails() {
    let mut without_late_write = round(Fencing::Unfenced);
    without_late_write.lines.pop();
    assert!(without_late_write.check().is_err());
    let mut without_late_write = round(Fencing::Fenced);
    without_late_write.events.retain(|event| !matches!(event.what, EventKind::Refused { .. }));
    assert!(without_late_write.check().is_err());
}

#[test]
fn a_decoded_line_equals_the_encoded_one() {
    let line = Line { text: "A1".to_owned(), token: 33 };
    assert_eq!(Line::decode(&Line::encode("A1", 33)), Some(line));
    assert_eq!(Line::decode("A1"), None);
}

#[test]
fn json_output_has_verdicts_tokens_and_times() {
    let value = recording().json();
    assert_eq!(value["ok"], true);
    assert_eq!(value["rounds"][0]["verdict"], "corrupt");
    assert_eq!(value["rounds"][1]["stale_write"], "refused");
    // Event 9 is the late write.
    assert_eq!(value["rounds"][1]["events"][9]["lowest_accepted"], 36);
    assert_eq!(value["rounds"][1]["events"][9]["at_ms"], 4410);
}
