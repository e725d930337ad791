//! Shows what a run of `palisade drill` prints, and looks for texts in it.
//!
//! A text counts on either stream, also without a line end, in several writes, in color, or after any amount of output.

use std::collections::BTreeSet;
use std::future::pending;

use anyhow::Context;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::time::{Instant, sleep_until};

/// The size of one read. A longer line is shown in parts.
const PIECE_BYTES: usize = 64 << 10;
/// The room for color codes inside a text.
const COLOR_BYTES_MAX: usize = 256;

pub(super) struct Transcript {
    /// The text in front of each line of stdout. `None` hides these lines.
    label: Option<&'static str>,
    wanted: Vec<String>,
    found: BTreeSet<String>,
    stdout: Stream<ChildStdout>,
    stderr: Stream<ChildStderr>,
}

impl Transcript {
    pub(super) fn of(
        child: &mut Child,
        label: Option<&'static str>,
        wanted: Vec<String>,
    ) -> anyhow::Result<Self> {
        let stdout = Stream::new(child.stdout.take().context("the command has no stdout")?);
        let stderr = Stream::new(child.stderr.take().context("the command has no stderr")?);
        Ok(Self { label, wanted, found: BTreeSet::new(), stdout, stderr })
    }

    /// Reads what has arrived, but waits at most until `deadline`. Returns whether there was anything. Cancel safe.
    pub(super) async fn read(&mut self, deadline: Instant) -> bool {
        let piece = async {
            tokio::select! {
                () = self.stdout.read() => {}
                () = self.stderr.read() => {}
            }
        };
        tokio::select! {
            biased;
            () = piece => {}
            () = sleep_until(deadline) => return false,
        }
        self.found.extend(self.stdout.search(&self.wanted));
        self.found.extend(self.stderr.search(&self.wanted));
        self.show(false);
        true
    }

    fn show(&mut self, with_rest: bool) {
        for line in self.stdout.take_lines(with_rest).lines() {
            if let Some(label) = self.label {
                say!("{label:<8} | {line}");
            }
        }
        for line in self.stderr.take_lines(with_rest).lines() {
            say!("{line}");
        }
    }

    pub(super) fn has_found(&self, text: &str) -> bool {
        self.found.contains(text)
    }

    /// Shows the unfinished lines. Returns the wanted texts that were printed, and begins a new search.
    pub(super) fn take(&mut self) -> BTreeSet<String> {
        self.show(true);
        self.stdout.recent.clear();
        self.stderr.recent.clear();
        std::mem::take(&mut self.found)
    }
}

struct Stream<Pipe> {
    /// `None` after the end of the stream.
    pipe: Option<Pipe>,
    /// The bytes in which a wanted text can still begin.
    recent: Vec<u8>,
    unshown: Vec<u8>,
}

impl<Pipe: AsyncRead + Unpin> Stream<Pipe> {
    fn new(pipe: Pipe) -> Self {
        Self { pipe: Some(pipe), recent: Vec::new(), unshown: Vec::new() }
    }

    /// Never returns after the end of the stream.
    async fn read(&mut self) {
        let Some(pipe) = &mut self.pipe else { return pending().await };
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        if !matches!(pipe.read_buf(&mut piece).await, Ok(1..)) {
            self.pipe = None;
            return pending().await;
        }
        self.recent.extend(&piece);
        self.unshown.extend(&piece);
    }

    fn search(&mut self, wanted: &[String]) -> Vec<String> {
        // The command may print bytes that aren't UTF-8.
        let text = String::from_utf8_lossy(&self.recent);
        let plain = without_colors(&text);
        let found = wanted
            .iter()
            .filter(|wanted| text.contains(*wanted) || plain.contains(*wanted))
            .cloned()
            .collect();
        let kept = wanted.iter().map(String::len).max().unwrap_or_default() + COLOR_BYTES_MAX;
        self.recent.drain(..self.recent.len().saturating_sub(kept));
        found
    }

    fn take_lines(&mut self, with_rest: bool) -> String {
        let end = match self.unshown.iter().rposition(|byte| *byte == b'\n') {
            Some(last) if !with_rest => last + 1,
            None if !with_rest && self.unshown.len() < PIECE_BYTES => 0,
            _ => self.unshown.len(),
        };
        String::from_utf8_lossy(self.unshown.drain(..end).as_slice()).into_owned()
    }
}

/// Removes sequences such as `ESC [ 1 ; 31 m`, which end at their first letter.
fn without_colors(text: &str) -> String {
    let mut pieces = text.split("\x1b[");
    let start = pieces.next();
    let rest = pieces.filter_map(|piece| Some(piece.split_once(|c: char| c.is_ascii_alphabetic())?.1));
    start.into_iter().chain(rest).collect()
}
