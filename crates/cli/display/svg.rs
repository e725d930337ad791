//! Writes SVG pictures with one element on each line, so that changes are easy to review.

use std::fmt::{Arguments, Write};

/// Styles that all pictures share, for light mode.
const LIGHT: &str = "
text { font: 12px ui-sans-serif, system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 } .lane { fill: #59636e } .small { font-size: 11px; fill: #59636e }
.mono { font-family: ui-monospace, SFMono-Regular, Menlo, Consolas, monospace; font-weight: 600 }
.panel { fill: #ffffff; stroke: #d1d9e0 } .rail { stroke: #d1d9e0 }
";
/// Styles for dark mode.
const DARK: &str = "
text { fill: #e6edf3 } .lane, .small { fill: #9198a1 } .panel { fill: #0d1117; stroke: #3d444d }
.rail { stroke: #3d444d }
";

/// Additional styles of a picture.
pub(crate) struct Style {
    pub(crate) light: &'static str,
    pub(crate) dark: &'static str,
}

/// A picture that is being written.
pub(crate) struct Svg {
    content: String,
}

impl Svg {
    /// Starts a picture. Screen readers use `title` and `description`.
    pub(crate) fn begin(width: u32, height: u32, title: &str, description: &str, style: &Style) -> Self {
        let mut svg = Self { content: String::new() };
        svg.add(format_args!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img" aria-labelledby="title desc">"#
        ));
        svg.add(format_args!(r#"<title id="title">{}</title>"#, escaped(title)));
        svg.add(format_args!(r#"<desc id="desc">{}</desc>"#, escaped(description)));
        let Style { light, dark } = style;
        svg.add(format_args!(
            "<style>{LIGHT}{light}@media (prefers-color-scheme: dark) {{{DARK}{dark}}}\n</style>"
        ));
        svg
    }

    pub(crate) fn add(&mut self, element: Arguments<'_>) {
        // Writing to a string never fails.
        let _ = writeln!(self.content, "{element}");
    }

    /// Adds a text. `anchor` says which end of it is at `x`: `start`, `middle` or `end`.
    pub(crate) fn text(&mut self, class: &str, anchor: &str, x: f64, y: u32, text: &str) {
        let text = escaped(text);
        self.add(format_args!(
            r#"<text class="{class}" x="{x:.1}" y="{y}" text-anchor="{anchor}">{text}</text>"#
        ));
    }

    pub(crate) fn end(mut self) -> String {
        self.add(format_args!("</svg>"));
        self.content
    }
}

/// Escapes text for an element or an attribute.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
