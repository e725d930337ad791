//! The benchmark's link to the person who runs it: shows progress, and notices Ctrl-C.

use std::io::{self, IsTerminal};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::args::Globals;
use crate::display::status_line::StatusLine;
use crate::exit::Exit;
use crate::running::child::Signals;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
/// Without a terminal, each update is a line in a log, so they are rarer.
const LOG_DELAY: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Operator {
    signals: Signals,
    /// The exit code for the signal that has ended the benchmark, if any.
    interrupted: Option<Exit>,
    /// `None` unless progress goes to a terminal.
    line: Option<StatusLine>,
    /// `None` with `--quiet`.
    next_update: Option<Instant>,
}

impl Operator {
    pub(super) fn new(globals: &Globals) -> io::Result<Self> {
        let line = (!globals.quiet && io::stderr().is_terminal()).then(|| StatusLine);
        let delay = if line.is_some() { TERMINAL_INTERVAL } else { LOG_DELAY };
        let next_update = (!globals.quiet).then(|| Instant::now() + delay);
        Ok(Self { signals: Signals::catch()?, interrupted: None, line, next_update })
    }

    /// Waits for `work`, and shows `progress` meanwhile. Returns `None` if a signal asks the process to end first.
    pub(super) async fn watch<T>(
        &mut self,
        work: impl Future<Output = T>,
        progress: impl Fn() -> String,
    ) -> Option<T> {
        tokio::pin!(work);
        loop {
            if self.next_update.is_some_and(|at| Instant::now() >= at) {
                self.show(&format!("palisade: {}", progress()));
            }
            tokio::select! {
                biased;
                signal = self.signals.next_ending() => {
                    self.interrupted = Some(Exit::signalled(signal.as_raw()));
                    return None;
                }
                result = &mut work => return Some(result),
                () = sleep(TERMINAL_INTERVAL) => {}
            }
        }
    }

    fn show(&mut self, text: &str) {
        match &self.line {
            Some(line) => line.replace(text),
            None => say!("{text}"),
        }
        let interval = if self.line.is_some() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        self.next_update = Some(Instant::now() + interval);
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.interrupted.is_some()
    }

    /// Clears the progress, and returns the exit code for an interruption.
    pub(super) fn finish(self) -> Option<Exit> {
        self.interrupted
    }
}
