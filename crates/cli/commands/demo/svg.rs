//! Draws the recorded events of `palisade demo` as an SVG picture.
//!
//! Each round (the run without a token check, and the run with it) gets a panel. Time runs from left to right. A panel has
//! four horizontal lanes: the lock server, worker A, the file and worker B. All sizes are in pixels.
//!
//! The same events always give the same bytes, so that a change of the README's picture is easy to review.

mod canvas;

use std::time::Duration;

use self::canvas::{Picture, STYLE, Scale};
use super::render::plural;
use super::story::{Actor, Event, EventKind, Recording, Round, short};
use crate::display::svg::Svg;
use crate::output::span;

const WIDTH: u32 = 880;
/// Horizontal position of the first and the last moment.
const LEFT: f64 = 118.0;
const RIGHT: f64 = 856.0;
const PANEL_HEIGHT: u32 = 240;
const PANEL_GAP: u32 = 14;
/// Height of the time axis below the panels.
const AXIS_HEIGHT: u32 = 34;
/// Middle of each lane, from the top of the panel.
const SERVER_LANE: u32 = 70;
const A_LANE: u32 = 114;
const FILE_LANE: u32 = 162;
const B_LANE: u32 = 210;
/// Half the height of a bar.
const BAR_HALF_HEIGHT: u32 = 11;
/// Half the width of a box that stands for a written line.
const BOX_HALF_WIDTH: f64 = 13.0;

/// Returns the text of the SVG file.
pub(super) fn draw(recording: &Recording) -> String {
    let panels = u32::try_from(recording.rounds.len()).unwrap_or(0);
    let height = panels * (PANEL_HEIGHT + PANEL_GAP) + AXIS_HEIGHT;
    let title = "A lock holder is frozen until its lease has expired, and then continues to write";
    let svg = Svg::begin(WIDTH, height, title, &description(recording), &STYLE);
    let mut out = Picture { svg, scale: Scale::of(recording) };
    out.add(format_args!(
        r#"<defs><pattern id="hatch" width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><path class="stripe" d="M0 0V8" stroke-width="7"/></pattern></defs>"#
    ));
    for (at, round) in (0..).zip(&recording.rounds) {
        panel(&mut out, round, at * (PANEL_HEIGHT + PANEL_GAP));
    }
    axis(&mut out, recording, panels * (PANEL_HEIGHT + PANEL_GAP));
    out.svg.end()
}

fn panel(out: &mut Picture, round: &Round, top: u32) {
    out.add(format_args!(r#"<g class="{}">"#, round.fencing.word()));
    let width = WIDTH - 1;
    out.add(format_args!(
        r#"<rect class="panel" x="0.5" y="{top}.5" width="{width}" height="{PANEL_HEIGHT}" rx="8"/>"#
    ));
    out.text("title", "start", 16.0, top + 26, &capitalize(round.fencing.title()));
    let texts: Vec<&str> = round.lines.iter().map(|line| line.text.as_str()).collect();
    let (class, verdict) =
        if round.is_corrupt() { ("title bad", "✗ CORRUPT") } else { ("title good", "✓ CORRECT") };
    out.text(class, "end", RIGHT, top + 26, &format!("file: {}  {verdict}", texts.join(" ")));
    let lanes =
        [("lock server", SERVER_LANE), ("worker A", A_LANE), ("the file", FILE_LANE), ("worker B", B_LANE)];
    for (name, middle) in lanes {
        out.text("lane", "start", 16.0, top + middle + 4, name);
    }
    out.add(format_args!(r#"<path class="rail" d="M{LEFT} {y}H{RIGHT}"/>"#, y = top + FILE_LANE));
    server(out, round, top);
    worker_a(out, round, top);
    worker_b(out, round, top);
    for event in &round.events {
        file_access(out, event, top);
    }
    out.add(format_args!("</g>"));
}

/// Draws who holds the lock according to the cluster.
fn server(out: &mut Picture, round: &Round, top: u32) {
    for (class, who) in [("a", Actor::A), ("b", Actor::B)] {
        let Some((from, token)) = round.granted(who) else { continue };
        let until = match who {
            Actor::A => round.when(|what| matches!(what, EventKind::Expired { .. })),
            // B still holds the lock at the end.
            Actor::B | Actor::Server => None,
        };
        let (from, to) = (out.scale.x(from), until.map_or(RIGHT, |until| out.scale.x(until)));
        out.bar(class, from, to, top + SERVER_LANE);
        out.text(
            "mono",
            "middle",
            from.midpoint(to),
            top + SERVER_LANE + 4,
            &format!("{} holds, token {}", who.word(), short(token)),
        );
        if until.is_some() {
            out.text("small", "end", to - 4.0, top + SERVER_LANE - 16, "A's lease expires");
            out.vertical("rail", to, top + SERVER_LANE - 24, top + SERVER_LANE - BAR_HALF_HEIGHT);
        }
    }
}

/// Draws worker A, which believes throughout the round that it holds the lock.
fn worker_a(out: &mut Picture, round: &Round, top: u32) {
    let Some((from, _)) = round.granted(Actor::A) else { return };
    let stopped = round.when(|what| matches!(what, EventKind::Stopped));
    let continued = round.when(|what| matches!(what, EventKind::Continued));
    let end = round.events.last().map_or(from, |event| event.at);
    let (from, end) = (out.scale.x(from), (out.scale.x(end) + BOX_HALF_WIDTH).min(RIGHT));
    let stopped = stopped.map_or(end, |at| out.scale.x(at));
    let continued = continued.map_or(end, |at| out.scale.x(at));
    let y = top + A_LANE;
    out.bar("a", from, stopped, y);
    out.bar("pause", stopped, continued, y);
    out.bar("a", continued, end, y);
    out.text("mono halo", "start", stopped + 8.0, y + 4, "SIGSTOP");
    out.text(
        "halo",
        "middle",
        stopped.midpoint(continued),
        y + 4,
        "frozen; still thinks that it holds the lock",
    );
    out.text("mono halo", "end", continued - 8.0, y + 4, "SIGCONT");
}

fn worker_b(out: &mut Picture, round: &Round, top: u32) {
    let y = top + B_LANE;
    let Some((granted, _)) = round.granted(Actor::B) else { return };
    let granted = out.scale.x(granted);
    if let Some(queued) = round.when(|what| matches!(what, EventKind::Queued)) {
        let queued = out.scale.x(queued);
        out.add(format_args!(r#"<path class="wait" d="M{queued:.1} {y}H{granted:.1}"/>"#));
        out.text("small", "start", queued, y - 8, "waits in the queue");
    }
    out.bar("b", granted, RIGHT, y);
    out.text("", "middle", granted.midpoint(RIGHT), y + 4, "holds the lock");
}

/// Draws a write or a claim as a vertical line from the worker's lane to the file's lane. Ignores all other events.
fn file_access(out: &mut Picture, event: &Event, top: u32) {
    let x = out.scale.x(event.at);
    let (file, a, b) = (top + FILE_LANE, top + A_LANE + BAR_HALF_HEIGHT, top + B_LANE - BAR_HALF_HEIGHT);
    let box_top = file - BAR_HALF_HEIGHT;
    match &event.what {
        EventKind::Wrote { text, stale: true, .. } => {
            out.vertical("bad-way", x, a, box_top);
            out.write_box("stale", x, file, text);
            out.text(
                "mono bad",
                "end",
                x - BOX_HALF_WIDTH - 8.0,
                file - 6,
                &format!("late write {text} is accepted"),
            );
        }
        EventKind::Wrote { text, stale: false, lowest_accepted, .. } => {
            let (class, line_class) = if event.who == Actor::A { ("a", "a-way") } else { ("b", "b-way") };
            let (from, to) = if event.who == Actor::A { (a, box_top) } else { (b, file + BAR_HALF_HEIGHT) };
            out.vertical(line_class, x, from, to);
            out.write_box(class, x, file, text);
            // Label only the write of A with the high-water mark. For B, the label of its claim already shows the mark.
            if let Some(highest) = lowest_accepted.filter(|_| event.who == Actor::A) {
                let text = format!("highest token {}", short(highest));
                out.text("small", "start", x + BOX_HALF_WIDTH + 8.0, file - 6, &text);
            }
        }
        EventKind::Claimed { lowest_accepted } => {
            out.vertical("b-way", x, b, file + 1);
            out.vertical("claim", x, file - BAR_HALF_HEIGHT, file + BAR_HALF_HEIGHT);
            let text = format!("B claims; highest token {}", short(*lowest_accepted));
            out.text("small", "end", x - 6.0, file - 6, &text);
        }
        EventKind::Refused { text, token, lowest_accepted } => {
            out.vertical("bad-way", x, a, box_top);
            let (left, right) = (x - BOX_HALF_WIDTH, x + BOX_HALF_WIDTH);
            out.add(format_args!(r#"<path class="tick" d="M{left:.1} {box_top}H{right:.1}"/>"#));
            let words = format!("{text} is REJECTED: {} < {}", short(*token), short(*lowest_accepted));
            out.text("mono bad", "end", x - BOX_HALF_WIDTH - 8.0, file - 6, &words);
        }
        EventKind::Acquired { .. }
        | EventKind::Queued
        | EventKind::Stopped
        | EventKind::Continued
        | EventKind::Expired { .. }
        | EventKind::NothingToClaim
        | EventKind::ReleaseRefused { .. }
        | EventKind::StillHeld { .. } => {}
    }
}

fn axis(out: &mut Picture, recording: &Recording, top: u32) {
    out.add(format_args!(r#"<g class="axis">"#));
    let seconds = out.scale.seconds as u32;
    let step = (seconds / 8).max(1);
    for second in (0..=seconds).step_by(step as usize) {
        let x = out.scale.x(Duration::from_secs(second.into()));
        out.text("small", "middle", x, top + 6, &format!("{second}s"));
    }
    let words = format!(
        "Recorded by `palisade demo` with a three-node cluster and two worker processes. Lease: {}, no lock-delay.",
        span(recording.ttl)
    );
    out.text("small", "start", 16.0, top + 26, &words);
    out.add(format_args!("</g>"));
}

fn description(recording: &Recording) -> String {
    let rounds = recording.rounds.iter().map(|round| {
        let verdict = if round.is_corrupt() { "corrupt" } else { "correct" };
        let texts: Vec<&str> = round.lines.iter().map(|line| line.text.as_str()).collect();
        format!(
            "When {}, the file contains {} and is {verdict}; {}, {}.",
            round.fencing.title(),
            texts.join(" "),
            plural(round.grants(), "grant", "grants"),
            plural(round.expiries(), "expiry", "expiries"),
        )
    });
    rounds.collect::<Vec<_>>().join(" ")
}

fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

#[cfg(test)]
mod tests;
