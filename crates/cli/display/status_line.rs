//! Shows on a terminal what a command is doing, in one line that disappears afterwards.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use crate::output::stderr::{self, Lines};

/// Assumed width if the terminal doesn't report one.
const COLUMNS: usize = 80;
/// Work that ends sooner shows no progress. It is also the time between two updates.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// The line of the terminal with the status. Dropping this value clears it.
pub(crate) struct StatusLine;

impl StatusLine {
    pub(crate) fn replace(&self, text: &str) {
        // A longer text would wrap, and only its last line could be cleared.
        let columns = rustix::termios::tcgetwinsize(io::stderr()).map_or(0, |size| usize::from(size.ws_col));
        let columns = if columns == 0 { COLUMNS } else { columns };
        let text: String = text.chars().take(columns - 1).collect();
        stderr::write(Lines::Messages, format!("\r\x1b[K{text}").as_bytes());
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.replace("");
    }
}

/// Counts the items of long work, if stderr is a terminal.
pub(crate) struct Progress {
    verb: &'static str,
    /// `None` without a terminal.
    next_update: Option<Instant>,
    line: Option<StatusLine>,
}

impl Progress {
    pub(crate) fn new(verb: &'static str) -> Self {
        Self {
            verb,
            next_update: io::stderr().is_terminal().then(|| Instant::now() + PROGRESS_EVERY),
            line: None,
        }
    }

    pub(crate) fn show(&mut self, items: u64) {
        if self.next_update.is_some_and(|at| Instant::now() >= at) {
            self.line
                .get_or_insert_with(|| StatusLine)
                .replace(&format!("palisade: {} {items} items", self.verb));
            self.next_update = Some(Instant::now() + PROGRESS_EVERY);
        }
    }

    /// Clears the line, so that a message can follow. The next call of `show` draws it again.
    pub(crate) fn hide(&mut self) {
        if self.line.take().is_some() {
            self.next_update = Some(Instant::now());
        }
    }
}
