//! Formats the recorded events of `palisade demo` as text.
//!
//! The demo runs its scenario in up to two *rounds*: without and with a token check. They are shown side by side, or one
//! below the other on a narrow terminal.

use super::story::{Actor, EventKind, Fencing, Recording, Round, short};
use crate::output::{Tone, span};

/// Minimum width for two rounds side by side.
const SIDE_BY_SIDE_WIDTH_MIN: usize = 100;
/// Width of one round's column, in characters.
const ROUND_WIDTH: usize = 48;
/// Width of the action in an event's line, for example `wrote "A1"`. The result of the action follows it.
const ACTION_WIDTH: usize = 20;

/// Colors a word, if colors are enabled.
pub(super) type Paint<'a> = &'a dyn Fn(Tone, &str) -> String;

/// A piece of a line. The color is kept apart from the text, so that escape sequences don't count toward the width.
struct Cell {
    plain: String,
    tone: Option<Tone>,
}

impl Cell {
    fn new(plain: impl Into<String>) -> Self {
        Self { plain: plain.into(), tone: None }
    }

    fn toned(tone: Tone, plain: impl Into<String>) -> Self {
        Self { plain: plain.into(), tone: Some(tone) }
    }
}

type Line = Vec<Cell>;

/// Returns the whole output.
pub(super) fn page(recording: &Recording, width: usize, paint: Paint<'_>) -> String {
    let mut lines = vec![
        format!(
            "palisade demo · 3 nodes, 2 worker processes · leader {} (term {})",
            recording.leader, recording.term
        ),
        format!(
            "lease {} · A is frozen for {} · lock-delay 0, to keep this short",
            span(recording.ttl),
            span(recording.pause)
        ),
        String::new(),
    ];
    let rounds: Vec<Vec<Line>> =
        recording.rounds.iter().enumerate().map(|(at, round)| round_lines(recording, at, round)).collect();
    match rounds.as_slice() {
        [left, right] if width >= SIDE_BY_SIDE_WIDTH_MIN => lines.extend(side_by_side(left, right, paint)),
        _ => {
            for round in &rounds {
                lines.extend(
                    round.iter().map(|line| format!(" {}", painted(line, paint)).trim_end().to_owned()),
                );
                lines.push(String::new());
            }
            lines.pop();
        }
    }
    lines.push(String::new());
    lines.extend(conclusion(recording).iter().map(|line| format!(" {line}")));
    lines.push(" Next: palisade dev · palisade lock nightly -- ./job.sh".to_owned());
    lines.join("\n")
}

/// Returns the closing lines that compare the rounds. There are none unless both rounds ran, with the same numbers of grants
/// and expiries.
fn conclusion(recording: &Recording) -> &'static [&'static str] {
    let [first, second] = recording.rounds.as_slice() else { return &[] };
    let counts = |round: &Round| (round.grants(), round.expiries());
    if counts(first) != counts(second) {
        return &[];
    }
    &[
        "The lock server did the same in both rounds.",
        "The only difference is whether the file checks tokens.",
    ]
}

/// Returns the lines of a round, which are at most `ROUND_WIDTH` characters wide. `at` is the index of the round.
fn round_lines(recording: &Recording, at: usize, round: &Round) -> Vec<Line> {
    let mut lines = vec![
        vec![Cell::new(format!("ROUND {}  {}", at + 1, round.fencing.title()))],
        vec![Cell::new("─".repeat(ROUND_WIDTH))],
    ];
    lines.extend(round.events.iter().map(|event| {
        let who = match event.who {
            Actor::A => "A",
            Actor::B => "B",
            Actor::Server => " ",
        };
        let (action, result) = action_and_result(recording, round.fencing, &event.what);
        let mut line =
            vec![Cell::new(format!("{:>5.2}s  {who}  {action:<ACTION_WIDTH$}", event.at.as_secs_f64()))];
        line.extend(result);
        line
    }));
    lines.push(Vec::new());
    lines.push(verdict(round));
    lines.push(vec![server_summary(round)]);
    lines
}

fn action_and_result(recording: &Recording, fencing: Fencing, what: &EventKind) -> (String, Line) {
    match what {
        EventKind::Acquired { token } => {
            (format!("acquired {}", recording.lock), vec![Cell::new(format!("token {}", short(*token)))])
        }
        EventKind::Queued => (format!("waits for {}", recording.lock), Vec::new()),
        EventKind::Stopped => (bar("SIGSTOP"), vec![Cell::toned(Tone::Doubt, "A is frozen")]),
        EventKind::Continued => (bar("SIGCONT"), vec![Cell::toned(Tone::Doubt, "A noticed nothing")]),
        EventKind::Expired { token } => {
            ("lease of A expired".to_owned(), vec![Cell::new(format!("token {} ended", short(*token)))])
        }
        EventKind::Claimed { lowest_accepted } => {
            let result = format!("highest token {}", short(*lowest_accepted));
            ("claimed the file".to_owned(), vec![Cell::new(result)])
        }
        EventKind::NothingToClaim => ("(nothing to claim)".to_owned(), Vec::new()),
        EventKind::Wrote { text, stale: true, .. } => {
            // With token checks, an accepted stale write would be a defect of Palisade, so it gets capital letters.
            let result = if fencing == Fencing::Unfenced { "accepted ✗" } else { "ACCEPTED ✗" };
            (format!("wrote \"{text}\""), vec![Cell::toned(Tone::Bad, result)])
        }
        EventKind::Wrote { text, stale: false, .. } => (format!("wrote \"{text}\""), vec![Cell::new("ok")]),
        EventKind::Refused { text, token, lowest_accepted } => {
            let result = format!("REJECTED {}<{}", short(*token), short(*lowest_accepted));
            (format!("tried to write \"{text}\""), vec![Cell::toned(Tone::Good, result)])
        }
        EventKind::ReleaseRefused { reason, superseded_by } => {
            let result =
                superseded_by.map_or_else(|| reason.clone(), |token| format!("{} holds it", short(token)));
            ("could not release".to_owned(), vec![Cell::new(result)])
        }
        EventKind::StillHeld { by, token } => {
            (format!("{} holds the lock", by.word()), vec![Cell::new(format!("token {}", short(*token)))])
        }
    }
}

/// Returns the shaded bar that marks where A was frozen or resumed.
fn bar(signal: &str) -> String {
    format!("░░░░░ {signal} ░░░░░")
}

fn verdict(round: &Round) -> Line {
    let texts: Vec<&str> = round.lines.iter().map(|line| line.text.as_str()).collect();
    let verdict = if round.is_corrupt() {
        Cell::toned(Tone::Bad, "✗ CORRUPT")
    } else {
        Cell::toned(Tone::Good, "✓ CORRECT")
    };
    vec![Cell::new(format!("file contains  {:<16}", texts.join(" "))), verdict]
}

/// Returns a number with the singular or plural of its noun.
pub(super) fn plural(count: usize, one: &str, many: &str) -> String {
    match count {
        0 => format!("no {one}"),
        1 => format!("1 {one}"),
        more => format!("{more} {many}"),
    }
}

fn server_summary(round: &Round) -> Cell {
    Cell::new(format!(
        "lock server    {}, {}",
        plural(round.grants(), "grant", "grants"),
        plural(round.expiries(), "expiry", "expiries"),
    ))
}

fn width(line: &Line) -> usize {
    line.iter().map(|cell| cell.plain.chars().count()).sum()
}

fn painted(line: &Line, paint: Paint<'_>) -> String {
    let paint = |cell: &Cell| cell.tone.map_or_else(|| cell.plain.clone(), |tone| paint(tone, &cell.plain));
    line.iter().map(paint).collect()
}

/// Puts two rounds side by side.
fn side_by_side(left: &[Line], right: &[Line], paint: Paint<'_>) -> Vec<String> {
    let nothing = Line::new();
    // Each round ends with 3 lines: an empty one, the verdict and the summary of the lock server. If one round has fewer
    // events, it is padded before these lines, so that they are aligned.
    let tail = 3;
    let height = left.len().max(right.len());
    // Returns the index of the round's line that belongs in this row of the output, or `None` for padding.
    let at = |round: &[Line], row: usize| {
        let body = round.len() - tail;
        match row {
            row if row < body => Some(row),
            row if row < height - tail => None,
            row => Some(row - (height - tail) + body),
        }
    };
    let rows = (0..height).map(|row| {
        let left = at(left, row).map_or(&nothing, |row| &left[row]);
        let right = at(right, row).map_or(&nothing, |row| &right[row]);
        let gap = " ".repeat((ROUND_WIDTH + 2).saturating_sub(width(left)));
        format!(" {}{gap}{}", painted(left, paint), painted(right, paint)).trim_end().to_owned()
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::super::story::tests::{recording, round};
    use super::*;

    fn plain(_: Tone, word: &str) -> String {
        word.to_owned()
    }

    #[test]
    fn a_wide_terminal_shows_rounds_side_by_side() {
        let page = page(&recording(), 100, &plain);
        let lines: Vec<&str> = page.lines().collect();
        assert!(lines.iter().all(|line| line.chars().count() <= 100), "{page}");
        let both = |line: &&&str| line.contains("accepted ✗") && line.contains("REJECTED …35<…36");
        assert_eq!(lines.iter().filter(both).count(), 1, "{page}");
        let verdicts = |line: &&&str| {
            line.contains("A1 B1 A2") && line.contains("✗ CORRUPT") && line.contains("✓ CORRECT")
        };
        assert_eq!(lines.iter().filter(verdicts).count(), 1, "{page}");
        assert!(page.ends_with("Next: palisade dev · palisade lock nightly -- ./job.sh"));
    }

    #[test]
    fn a_narrow_terminal_shows_one_round_after_the_other() {
        let page = page(&recording(), 99, &plain);
        // The header is the widest part. With at most 72 characters, it fits a terminal of 80 columns.
        assert!(page.lines().all(|line| line.chars().count() <= 72), "{page}");
        let at = |text: &str| page.find(text).expect(text);
        assert!(at("✗ CORRUPT") < at("ROUND 2"));
        assert!(at("ROUND 2") < at("✓ CORRECT"));
    }

    #[test]
    fn a_single_round_has_no_comparison() {
        let mut recording = recording();
        recording.rounds = vec![round(Fencing::Fenced)];
        let page = page(&recording, 120, &plain);
        assert!(!page.contains("both rounds"), "{page}");
        assert!(page.contains("lock server    2 grants, 1 expiry"), "{page}");
    }

    #[test]
    fn rounds_with_different_expiries_have_no_comparison() {
        let mut recording = recording();
        recording.rounds[0].events.retain(|event| !matches!(event.what, EventKind::Expired { .. }));
        assert!(!page(&recording, 100, &plain).contains("did the same"));
    }

    #[test]
    fn colors_do_not_change_the_layout() {
        let marked = page(&recording(), 100, &|_, word| format!("\u{1}{word}\u{2}"));
        assert!(marked.contains('\u{1}'));
        assert_eq!(marked.replace(['\u{1}', '\u{2}'], ""), page(&recording(), 100, &plain));
    }
}
