//! What commands need to know about the terminal: its size, pressed keys, and whether somebody still reads stdout.

use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::sync::mpsc;

/// Escape sequences of the keys that aren't characters.
const SEQUENCES: [(&str, Key); 12] = [
    ("\x1b[A", Key::Up),
    ("\x1bOA", Key::Up),
    ("\x1b[B", Key::Down),
    ("\x1bOB", Key::Down),
    ("\x1b[5~", Key::PageUp),
    ("\x1b[6~", Key::PageDown),
    ("\x1b[H", Key::Home),
    ("\x1bOH", Key::Home),
    ("\x1b[1~", Key::Home),
    ("\x1b[F", Key::End),
    ("\x1bOF", Key::End),
    ("\x1b[4~", Key::End),
];

/// Returns the columns and rows of the terminal. Returns `None` if stdout isn't a terminal or the size is unknown.
pub(crate) fn size() -> Option<(usize, usize)> {
    let stdout = io::stdout();
    let size = stdout.is_terminal().then(|| tcgetwinsize(&stdout).ok()).flatten()?;
    (size.ws_col > 0 && size.ws_row > 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}

/// Returns the columns of the terminal. Returns `None` if there is no limit, because stdout isn't a terminal.
pub(crate) fn width() -> Option<usize> {
    size().map(|(width, _)| width)
}

/// Waits until nobody reads stdout any longer, for example because `head` has ended.
///
/// Without this function, a command such as `palisade watch` would notice the closed pipe only when it has something to print.
/// If stdout is a file, the function never returns.
pub(crate) async fn stdout_closed() {
    // `from_owned_fd_unchecked` neither checks that stdout is a pipe nor makes it non-blocking. Both are unnecessary, because
    // this function only waits for an error and never writes.
    let stdout = io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked);
    if let Ok(stdout) = stdout
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// A pressed key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Char(char),
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
    Enter,
    Escape,
    Backspace,
}

/// Reads keys from stdin. The channel closes when stdin does.
///
/// The thread that reads ends with the process, because a read from a terminal can't be canceled.
pub(crate) fn keys() -> io::Result<mpsc::Receiver<Key>> {
    let (sender, keys) = mpsc::channel(16);
    let read = move || {
        let mut buffer = [0; 64];
        while let Ok(count @ 1..) = io::stdin().lock().read(&mut buffer) {
            for key in parse(&String::from_utf8_lossy(&buffer[..count])) {
                if sender.blocking_send(key).is_err() {
                    return;
                }
            }
        }
    };
    std::thread::Builder::new().name("keys".to_owned()).spawn(read)?;
    Ok(keys)
}

fn parse(mut text: &str) -> Vec<Key> {
    let mut keys = Vec::new();
    while let Some(first) = text.chars().next() {
        if let Some((sequence, key)) = SEQUENCES.iter().find(|(sequence, _)| text.starts_with(sequence)) {
            keys.push(*key);
            text = &text[sequence.len()..];
            continue;
        }
        // An escape character with more text behind it starts a sequence that isn't in `SEQUENCES`. Its length is unknown, so
        // drop the remaining text. The Escape key itself arrives alone.
        if first == '\x1b' && text.len() > 1 {
            break;
        }
        text = &text[first.len_utf8()..];
        match first {
            '\x1b' => keys.push(Key::Escape),
            '\r' | '\n' => keys.push(Key::Enter),
            '\x7f' | '\x08' => keys.push(Key::Backspace),
            other if other.is_control() => {}
            other => keys.push(Key::Char(other)),
        }
    }
    keys
}

/// The whole screen of the terminal, in a mode that reports each key immediately. Dropping it restores the terminal.
pub(crate) struct FullScreen {
    /// The settings of the terminal to restore.
    before: Termios,
}

impl FullScreen {
    /// Switches to the alternate screen, so that the earlier output comes back afterwards.
    pub(crate) fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut modes = before.clone();
        // Signals stay enabled, so Ctrl-C and Ctrl-Z work as everywhere.
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        let screen = Self { before };
        // Alternate screen, hidden cursor, no line wrapping.
        write("\x1b[?1049h\x1b[?25l\x1b[?7l")?;
        Ok(screen)
    }

    /// Replaces the content of the screen.
    pub(crate) fn draw(&self, text: &str) -> io::Result<()> {
        // Each line erases only what is left of the old one. Erasing the whole screen first would flicker.
        write(&format!("\x1b[H{}\x1b[K\x1b[J", text.replace('\n', "\x1b[K\n")))
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _ = write("\x1b[?7h\x1b[?25h\x1b[?1049l");
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_characters_and_escape_sequences() {
        assert_eq!(parse("/é"), [Key::Char('/'), Key::Char('é')]);
        assert_eq!(parse("\x1b[A\x1b[Bq"), [Key::Up, Key::Down, Key::Char('q')]);
        assert_eq!(parse("\x7f\r\x01"), [Key::Backspace, Key::Enter]);
        assert_eq!(parse("\x1b"), [Key::Escape]);
        assert_eq!(parse("\x1b[1;5C"), [], "an unknown sequence isn't text");
    }
}
