//! `palisade top` on a terminal: the page is updated in place, and keys scroll and filter it.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Signal as SignalNumber, getpid, kill_process};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::{Snapshot, Source, TopArgs, page};
use crate::args::Globals;
use crate::display::terminal::{self, FullScreen, Key};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, Tone};

/// Signals that end `palisade top`. It catches them, because it must restore the terminal before it exits.
const ENDING_SIGNALS: [SignalNumber; 4] =
    [SignalNumber::TERM, SignalNumber::INT, SignalNumber::HUP, SignalNumber::QUIT];
/// Columns and rows of a terminal that doesn't report its size.
const DEFAULT_SIZE: (usize, usize) = (80, 24);
/// Lines of the screen that are always reserved: the header of the table, two blank lines, the number of hidden locks, up to
/// two for the hidden columns, and the last line, which explains the keys.
const OTHER_LINES: usize = 7;

/// What the user has chosen to see, and the latest state.
struct View {
    output: Output,
    /// Maximum number of locks to show at a time (`--limit`).
    limit: usize,
    snapshot: Option<Snapshot>,
    /// The reason why the latest request failed.
    problem: Option<String>,
    /// Only locks with this prefix are shown.
    prefix: String,
    /// Whether the user is typing the prefix, after pressing `/`.
    is_typing: bool,
    /// Number of locks above the first visible one.
    skipped: usize,
    /// Number of locks that fit on the screen.
    page_size: usize,
}

/// What to do after a key was pressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Draw,
    /// Request the locks with the new prefix.
    Reload,
    Quit,
}

pub(super) async fn run(
    globals: &Globals,
    mut source: Source<'_>,
    arguments: &TopArgs,
) -> Result<Exit, Failure> {
    let mut ending = ENDING_SIGNALS
        .into_iter()
        .map(|number| signal(SignalKind::from_raw(number.as_raw())))
        .collect::<Result<Vec<_>, _>>()?;
    let mut suspended = signal(SignalKind::from_raw(SignalNumber::TSTP.as_raw()))?;
    let mut resized = signal(SignalKind::window_change())?;
    crate::output::watchdog::start()?;
    let mut screen = FullScreen::enter()?;
    let mut keys = terminal::keys()?;
    let mut view = View::new(Output::new(globals), arguments.limit);
    let mut wait = Duration::ZERO;
    loop {
        let (delay, prefix, source) = (wait, view.prefix.clone(), &mut source);
        let mut next = Box::pin(async move {
            sleep(delay).await;
            source.snapshot(&prefix).await
        });
        // Keep the same `next` future while keys and signals are handled. If each key restarted it, scrolling would postpone the
        // next update. The inner loop ends with the time to wait before the next request.
        wait = loop {
            tokio::select! {
                snapshot = &mut next => {
                    view.update(snapshot)?;
                    break arguments.every;
                }
                key = keys.recv() => match key.map(|key| view.press(key)) {
                    Some(Action::Draw) => {}
                    Some(Action::Reload) => break Duration::ZERO,
                    Some(Action::Quit) | None => return Ok(Exit::OK),
                },
                () = any(&mut ending) => return Ok(Exit::OK),
                _ = suspended.recv() => {
                    drop(screen);
                    // Ctrl-Z: the terminal is restored, so stop this process. The call returns after `fg`.
                    kill_process(getpid(), SignalNumber::STOP).map_err(std::io::Error::from)?;
                    screen = FullScreen::enter()?;
                }
                _ = resized.recv() => {}
            }
            screen.draw(&view.text(terminal::size().unwrap_or(DEFAULT_SIZE)))?;
        };
        screen.draw(&view.text(terminal::size().unwrap_or(DEFAULT_SIZE)))?;
    }
}

/// Waits for one of several signals.
async fn any(signals: &mut [Signal]) {
    poll_fn(|context| {
        let arrived = signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
        if arrived { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl View {
    fn new(output: Output, limit: usize) -> Self {
        Self {
            output,
            limit,
            snapshot: None,
            problem: None,
            prefix: String::new(),
            is_typing: false,
            skipped: 0,
            page_size: 0,
        }
    }

    /// Stores a new snapshot. If no node responds, keeps the old one and shows the error.
    fn update(&mut self, snapshot: Result<Snapshot, Failure>) -> Result<(), Failure> {
        match snapshot {
            Ok(snapshot) => (self.snapshot, self.problem) = (Some(snapshot), None),
            Err(failure) if failure.exit == Exit::UNAVAILABLE => self.problem = Some(failure.to_string()),
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    fn press(&mut self, key: Key) -> Action {
        match key {
            Key::Up => self.skipped = self.skipped.saturating_sub(1),
            Key::Down => self.skipped = self.skipped.saturating_add(1),
            Key::PageUp => self.skipped = self.skipped.saturating_sub(self.page_size),
            Key::PageDown => self.skipped = self.skipped.saturating_add(self.page_size),
            Key::Home => self.skipped = 0,
            // `View::text` lowers this number so that the last page is shown.
            Key::End => self.skipped = usize::MAX,
            Key::Enter => self.is_typing = false,
            Key::Escape => {
                self.is_typing = false;
                return self.filter(|prefix| prefix.clear());
            }
            Key::Backspace if self.is_typing => {
                return self.filter(|prefix| {
                    prefix.truncate(prefix.floor_char_boundary(prefix.len().saturating_sub(1)))
                });
            }
            Key::Char(letter) if self.is_typing => return self.filter(|prefix| prefix.push(letter)),
            Key::Char('q') => return Action::Quit,
            Key::Char('/') => self.is_typing = true,
            Key::Backspace | Key::Char(_) => {}
        }
        Action::Draw
    }

    /// Changes the prefix and scrolls back to the top.
    fn filter(&mut self, change: impl FnOnce(&mut String)) -> Action {
        change(&mut self.prefix);
        self.skipped = 0;
        Action::Reload
    }

    /// Returns the page for a terminal of this size.
    fn text(&mut self, (_, rows): (usize, usize)) -> String {
        let Some(snapshot) = &self.snapshot else {
            return format!("Connecting …\n\n{}", self.last_line());
        };
        let summary = page::summary(self.output, snapshot);
        let rejected = page::rejected(&snapshot.rejections.rejections);
        let others = summary.lines().count() + rejected.lines().count() + OTHER_LINES;
        self.page_size = rows.saturating_sub(others).clamp(1, self.limit.max(1));
        let (locks, skipped) = page::locks(snapshot, self.skipped, self.page_size);
        self.skipped = skipped;
        format!("{summary}\n\n{locks}{rejected}\n\n{}", self.last_line())
    }

    fn last_line(&self) -> String {
        match &self.problem {
            Some(problem) => self.output.paint(Tone::Bad, problem),
            None if self.is_typing => format!("Prefix: {}_   (Enter: done, Esc: all locks)", self.prefix),
            None if self.prefix.is_empty() => "q: quit   /: filter by prefix   arrows: scroll".to_owned(),
            None => format!("q: quit   /: change the prefix {:?}   Esc: all locks", self.prefix),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_letters_change_the_prefix_until_enter() {
        let mut view = View::new(Output::PLAIN, 30);
        assert_eq!(view.press(Key::Char('/')), Action::Draw);
        assert_eq!(view.press(Key::Char('q')), Action::Reload);
        assert_eq!(view.press(Key::Char('x')), Action::Reload);
        assert_eq!(view.press(Key::Backspace), Action::Reload);
        assert_eq!(view.press(Key::Enter), Action::Draw);
        assert_eq!(view.prefix, "q");
        assert_eq!(view.press(Key::Char('q')), Action::Quit);
    }
}
