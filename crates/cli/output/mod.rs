//! Prints results to stdout, as tables or as JSON, and messages to stderr.

pub(crate) mod json_log;
pub(crate) mod stderr;
pub(crate) mod watchdog;

use std::fmt::Arguments;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use comfy_table::Table;
use serde::Serialize;
use serde_json::Value;

use crate::args::{Color, Format, Globals};

/// Prints a line to stderr and ignores errors. `eprintln!` would panic if stderr is closed. In `palisade lock`, that would
/// release the lock while the command is still running.
macro_rules! say {
    ($($text:tt)*) => { $crate::output::say(format_args!($($text)*)) };
}

pub(crate) fn say(text: Arguments<'_>) {
    let text = text.to_string();
    stderr::write_line(if json_log::is_selected() { json_log::of_message(&text) } else { text });
}

/// The output settings of this run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: Format,
    color: bool,
    /// The command prints repeatedly. On a terminal, each result replaces the previous one. JSON results have one line each.
    repeated: bool,
}

/// The meaning of a word, which determines its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Bad,
    Doubt,
}

impl Output {
    /// Tables without colors.
    #[cfg(test)]
    pub(crate) const PLAIN: Self = Self { format: Format::Table, color: false, repeated: false };

    pub(crate) fn new(globals: &Globals) -> Self {
        let color = match globals.color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => {
                let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
                let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
                io::stdout().is_terminal() && !plain && !dumb
            }
        };
        Self { format: globals.output, color, repeated: false }
    }

    /// Creates the output of a command that prints repeatedly.
    pub(crate) fn repeated(globals: &Globals) -> Self {
        Self { repeated: true, ..Self::new(globals) }
    }

    /// Prints the text that `to_text` returns or, with `-o json`, prints `document`, which is usually a response of the API.
    pub(crate) fn print(
        self,
        to_text: impl FnOnce(Self) -> String,
        document: &impl Serialize,
    ) -> io::Result<()> {
        let text = match self.format {
            Format::Table => to_text(self),
            Format::Json if self.repeated => json_line(document)?,
            Format::Json => escape_json(&serde_json::to_string_pretty(document)?),
        };
        // Move the cursor to the upper left corner and clear the screen.
        let clear = self.repeated && self.format == Format::Table && io::stdout().is_terminal();
        let prefix = if clear { "\x1b[H\x1b[J" } else { "" };
        // A result follows the messages that led to it.
        stderr::flush();
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "{prefix}{}", text.trim_end())?;
        stdout.flush()
    }

    /// Like `print`, for a result whose JSON format this program defines instead of the API. It adds the field `schema` to the
    /// JSON, which has the form `palisade.<command>/<version>`.
    pub(crate) fn report(
        self,
        schema: &str,
        to_text: impl FnOnce(Self) -> String,
        to_json: impl FnOnce() -> Value,
    ) -> io::Result<()> {
        let mut document = Value::Null;
        if self.format == Format::Json {
            document = to_json();
            document["schema"] = schema.into();
        }
        self.print(to_text, &document)
    }

    /// Returns the word, with its color if colors are enabled.
    pub(crate) fn paint(self, tone: Tone, word: &str) -> String {
        let code = match tone {
            Tone::Good => 32,
            Tone::Bad => 31,
            Tone::Doubt => 33,
        };
        if self.color { format!("\x1b[{code}m{word}\x1b[0m") } else { word.to_owned() }
    }
}

/// Returns a document as one line of JSON.
pub(crate) fn json_line(document: &impl Serialize) -> io::Result<String> {
    Ok(escape_json(&serde_json::to_string(document)?))
}

/// Escapes the characters that JSON allows in strings, but that are invisible or control a terminal. Metadata and
/// checkpoints can contain them. The result is JSON with the same value.
pub(crate) fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character > '~' && character.escape_debug().len() > 1 {
            escaped.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Returns a table without borders.
pub(crate) fn table<R>(header: &[&str], rows: impl IntoIterator<Item = R>) -> String
where
    R: IntoIterator<Item = String>,
{
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(header.iter().copied());
    for row in rows {
        table.add_row(row.into_iter().collect::<Vec<_>>());
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Formats a duration: `12.4s` below a minute, and otherwise in its two largest units, such as `1m 07s`.
pub(crate) fn span(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{:.1}s", time.as_secs_f64()),
        60..3_600 => format!("{}m {:02}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h {:02}m", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{}d {:02}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_has_two_units() {
        let of = |seconds| span(Duration::from_secs(seconds));
        assert_eq!(span(Duration::from_millis(12_400)), "12.4s");
        assert_eq!([of(67), of(3_840), of(273_600)], ["1m 07s", "1h 04m", "3d 04h"]);
    }

    #[test]
    fn table_has_no_trailing_spaces() {
        let text = table(
            &["LOCK", "TOKEN"],
            [["a".to_owned(), "34".to_owned()], ["nightly".to_owned(), "7".to_owned()]],
        );
        assert_eq!(text, "LOCK     TOKEN\na        34\nnightly  7");
    }

    #[test]
    fn json_shows_invisible_characters_as_escapes() {
        let value = Value::from("é\u{9b}\u{202e}\u{e0041}");
        let escaped = escape_json(&value.to_string());
        assert_eq!(escaped, r#""é\u009b\u202e\udb40\udc41""#);
        assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), value);
    }
}
