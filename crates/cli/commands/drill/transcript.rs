//! Shows and remembers what a run of `palisade drill` prints.

use std::future::pending;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, Split};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::time::{Instant, sleep_until};

/// Maximum number of bytes that are remembered of each stream.
const BYTES_MAX: usize = 1 << 20;

pub(super) struct Transcript {
    /// The text in front of each line of stdout. `None` hides these lines.
    label: Option<&'static str>,
    stdout: Stream<ChildStdout>,
    stderr: Stream<ChildStderr>,
}

impl Transcript {
    pub(super) fn of(child: &mut Child, label: Option<&'static str>) -> anyhow::Result<Self> {
        let stdout = Stream::new(child.stdout.take().context("the command has no stdout")?);
        let stderr = Stream::new(child.stderr.take().context("the command has no stderr")?);
        Ok(Self { label, stdout, stderr })
    }

    /// Reads one line, but waits at most until `deadline`. Returns whether there was one.
    pub(super) async fn read_line(&mut self, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            line = self.stdout.next_line() => {
                if let Some(label) = self.label {
                    say!("{label:<8} | {line}");
                }
            }
            line = self.stderr.next_line() => say!("{line}"),
            () = sleep_until(deadline) => return false,
        }
        true
    }

    pub(super) fn stdout(&self) -> &str {
        &self.stdout.text
    }

    /// Returns the text of both streams, and forgets it.
    pub(super) fn take(&mut self) -> String {
        std::mem::take(&mut self.stdout.text) + &std::mem::take(&mut self.stderr.text)
    }
}

struct Stream<Pipe> {
    /// `None` after the end of the stream.
    lines: Option<Split<BufReader<Pipe>>>,
    text: String,
}

impl<Pipe: AsyncRead + Unpin> Stream<Pipe> {
    fn new(pipe: Pipe) -> Self {
        Self { lines: Some(BufReader::new(pipe).split(b'\n')), text: String::new() }
    }

    /// Never returns after the end of the stream.
    async fn next_line(&mut self) -> String {
        let Some(lines) = &mut self.lines else { return pending().await };
        let Ok(Some(line)) = lines.next_segment().await else {
            self.lines = None;
            return pending().await;
        };
        // The command may print bytes that aren't UTF-8.
        let line = String::from_utf8_lossy(&line).into_owned();
        if self.text.len() + line.len() < BYTES_MAX {
            self.text.push_str(&line);
            self.text.push('\n');
        }
        line
    }
}
