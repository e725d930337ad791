//! The shapes and colors of the picture that `palisade demo --svg` draws, and the conversion of times to positions.

use std::fmt::Arguments;
use std::time::Duration;

use super::super::story::Recording;
use super::{BAR_HALF_HEIGHT, BOX_HALF_WIDTH, LEFT, RIGHT};
use crate::display::svg::{Style, Svg};

/// The CSS for light and dark mode.
///
/// `a` and `b` are the colors of the two workers. `pause` and `stripe` hatch the time in which A is frozen, and `wait` is B's
/// time in the queue. The `-way` classes are the lines from a worker to the file. `stale` is the box of an accepted late write,
/// and `tick` is the stroke at which a rejected write ends. `halo` outlines text, so that it is readable on the hatching.
pub(super) const STYLE: Style = Style {
    light: "\
.a { fill: #b6d7fb; stroke: #0969da } .b { fill: #f8dda7; stroke: #9a6700 }
.pause { fill: url(#hatch); stroke: #0969da; stroke-dasharray: 4 3 } .stripe { stroke: #0969da; opacity: .3 }
.halo { stroke: #ffffff; stroke-width: 5px; stroke-linejoin: round; paint-order: stroke }
.wait { stroke: #9a6700; stroke-width: 2; stroke-dasharray: 2 4 } .a-way { stroke: #0969da } .b-way { stroke: #9a6700 }
.bad-way { stroke: #cf222e; stroke-width: 2 } .bad { fill: #cf222e } .good { fill: #1a7f37 } .stale { fill: #ffd7d5; stroke: #cf222e; stroke-width: 2 }
.tick { stroke: #cf222e; stroke-width: 4; stroke-linecap: round } .claim { stroke: #1a7f37; stroke-width: 2 }
",
    dark: "\
.a { fill: #123a6b; stroke: #4493f8 } .b { fill: #5a3f0a; stroke: #d29922 }
.pause { stroke: #4493f8 } .stripe { stroke: #4493f8 } .halo { stroke: #0d1117 }
.wait { stroke: #d29922 } .a-way { stroke: #4493f8 } .b-way { stroke: #d29922 }
.bad-way, .tick { stroke: #f85149 } .bad { fill: #f85149 } .good { fill: #3fb950 } .stale { fill: #67151a; stroke: #f85149 } .claim { stroke: #3fb950 }
",
};

/// Converts times to horizontal positions.
pub(super) struct Scale {
    /// The time at the right end of the axis.
    pub(super) seconds: f64,
}

impl Scale {
    /// Returns one scale for all rounds of the demo (with and without a token check), with some space after the last event.
    pub(super) fn of(recording: &Recording) -> Self {
        let ends = recording.rounds.iter().filter_map(|round| round.events.last());
        let end = ends.map(|event| event.at).max().unwrap_or_default();
        Self { seconds: end.as_secs_f64().max(0.001) * 1.06 }
    }

    pub(super) fn x(&self, at: Duration) -> f64 {
        LEFT + (RIGHT - LEFT) * (at.as_secs_f64() / self.seconds).min(1.0)
    }
}

pub(super) struct Picture {
    pub(super) svg: Svg,
    pub(super) scale: Scale,
}

impl Picture {
    pub(super) fn add(&mut self, element: Arguments<'_>) {
        self.svg.add(element);
    }

    pub(super) fn text(&mut self, class: &str, anchor: &str, x: f64, y: u32, text: &str) {
        self.svg.text(class, anchor, x, y, text);
    }

    /// Draws a horizontal bar between the x positions `from` and `to`, centered on the y position `middle`.
    pub(super) fn bar(&mut self, class: &str, from: f64, to: f64, middle: u32) {
        let (y, width, height) = (middle - BAR_HALF_HEIGHT, (to - from).max(1.0), 2 * BAR_HALF_HEIGHT);
        self.add(format_args!(
            r#"<rect class="{class}" x="{from:.1}" y="{y}" width="{width:.1}" height="{height}" rx="3"/>"#
        ));
    }

    /// Draws a vertical line.
    pub(super) fn vertical(&mut self, class: &str, x: f64, from: u32, to: u32) {
        self.add(format_args!(r#"<path class="{class}" d="M{x:.1} {from}V{to}"/>"#));
    }

    /// Draws a labeled box that stands for a line that was written to the file.
    pub(super) fn write_box(&mut self, class: &str, x: f64, middle: u32, text: &str) {
        let (left, size) = (x - BOX_HALF_WIDTH, 2.0 * BOX_HALF_WIDTH);
        let y = middle - BAR_HALF_HEIGHT;
        self.add(format_args!(
            r#"<rect class="{class}" x="{left:.1}" y="{y}" width="{size:.1}" height="{}" rx="3"/>"#,
            2 * BAR_HALF_HEIGHT
        ));
        self.text("mono", "middle", x, middle + 4, text);
    }
}
