//! Writes all messages, log lines and audit lines to stderr.
//!
//! A write can block forever, for example on a full pipe or on a terminal after Ctrl-S. That must not delay a signal, a renewal, a
//! release or a response. So commands that hold locks or run nodes call [`start_queue`], and a thread then does the writing. When the
//! queue is full, new lines are dropped, and a later line says how many are missing.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;

use crate::output::json_log;

/// Maximum number and total size of the waiting lines of each kind. So a flood of audit lines can't displace an error.
const WAITING_LINES_MAX: usize = 16_384;
const WAITING_BYTES_MAX: usize = 16 << 20;
/// If one write takes this long, the reader counts as stuck, and nobody waits for it any longer.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// Maximum time to wait for a reader that is slow, but not stuck.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// Time between two checks of the queue, and between two attempts to write to a non-blocking stderr.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// The kind of a line. It is also a writer, to which `tracing` passes each line in a single call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lines {
    Messages,
    Audit,
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write(*self, line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes or queues the text. Errors are ignored, because there is nobody to report them to.
pub(crate) fn write(kind: Lines, text: &[u8]) {
    match QUEUE.get() {
        Some(queue) => queue.push(kind, text),
        None => write_all(io::stderr(), text),
    }
}

/// Writes or queues a message with one write, so that the lines of several processes don't mix.
pub(crate) fn write_line(line: String) {
    write(Lines::Messages, (line + "\n").as_bytes());
}

/// Makes all later writes return at once, also the message of a panic. Call [`flush`] before the process ends.
pub(crate) fn start_queue() {
    std::panic::set_hook(Box::new(|panic| write_line(describe_panic(panic))));
    // A process that can't start a thread still prints its messages.
    if let Ok(queue) = Queue::start(io::stderr()) {
        let _ = QUEUE.set(queue);
    }
}

fn describe_panic(panic: &PanicHookInfo<'_>) -> String {
    let (thread, backtrace) = (thread::current(), Backtrace::capture());
    let thread = thread.name().unwrap_or("<unnamed>");
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    if !json_log::is_selected() {
        return format!(
            "thread '{thread}' {panic}{}",
            backtrace.map(|text| format!("\n{text}")).unwrap_or_default()
        );
    }
    let fields = serde_json::json!({
        "message": "a thread panicked",
        "thread": thread,
        "panic": panic.payload_as_str(),
        "location": panic.location().map(ToString::to_string),
        "backtrace": backtrace,
    });
    json_log::line(tracing::Level::ERROR, fields)
}

/// Blocks until the queued lines are written, or until the reader is stuck.
pub(crate) fn flush() {
    let started = Instant::now();
    while is_worth_waiting(started) {
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Like [`flush`], but other tasks keep running. Call it before another process prints, to keep the lines in order.
pub(crate) async fn flushed() {
    let started = Instant::now();
    while is_worth_waiting(started) {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn is_worth_waiting(started: Instant) -> bool {
    let Some(state) = QUEUE.get().map(|queue| queue.state()) else { return false };
    let is_moving =
        state.writing_since.map_or(!state.lines.is_empty(), |since| since.elapsed() < STUCK_AFTER);
    is_moving && started.elapsed() < FLUSH_MAX
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<(Lines, Vec<u8>)>,
    /// The index is the kind.
    backlogs: [Backlog; 2],
    /// Start of the write that is in progress.
    writing_since: Option<Instant>,
}

#[derive(Default)]
struct Backlog {
    lines: usize,
    bytes: usize,
    /// Number of lines that were dropped since the last notice about that.
    dropped: u64,
}

impl Queue {
    fn start(output: impl AsFd + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        thread::Builder::new().name("stderr".to_owned()).spawn(move || {
            // A write could otherwise stop the whole process (`stty tostop`), or kill it (`ulimit -f`).
            let _ = SigSet::from_iter([Signal::SIGTTOU, Signal::SIGXFSZ]).thread_block();
            loop {
                write_all(&output, &shared.pop());
            }
        })?;
        Ok(queue)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, kind: Lines, line: &[u8]) {
        let mut state = self.state();
        let backlog = &mut state.backlogs[kind as usize];
        if backlog.lines >= WAITING_LINES_MAX || backlog.bytes >= WAITING_BYTES_MAX {
            backlog.dropped += 1;
            return;
        }
        (backlog.lines, backlog.bytes) = (backlog.lines + 1, backlog.bytes + line.len());
        state.lines.push_back((kind, line.to_vec()));
        self.has_lines.notify_one();
    }

    /// Waits for the next line. If lines of its kind were dropped, a notice follows it.
    fn pop(&self) -> Vec<u8> {
        let mut state = self.state();
        state.writing_since = None;
        let (kind, mut line) = loop {
            match state.lines.pop_front() {
                Some(next) => break next,
                None => state = self.has_lines.wait(state).unwrap_or_else(PoisonError::into_inner),
            }
        };
        state.writing_since = Some(Instant::now());
        let backlog = &mut state.backlogs[kind as usize];
        (backlog.lines, backlog.bytes) = (backlog.lines - 1, backlog.bytes - line.len());
        let notice = match (std::mem::take(&mut backlog.dropped), kind) {
            (0, _) => return line,
            (count, Lines::Messages) => {
                let text = format!("palisade: dropped {count} lines, because stderr was read too slowly");
                json_log::count_or(text, "dropped lines, because stderr was read too slowly", count)
            }
            (count, Lines::Audit) => {
                serde_json::json!({ "message": "lines dropped", "count": count, "target": "audit" })
                    .to_string()
            }
        };
        line.extend(notice.bytes().chain(*b"\n"));
        line
    }
}

/// Writes without the lock of `io::stderr`, so that a blocked write can't block another thread.
fn write_all(output: impl AsFd, mut text: &[u8]) {
    while !text.is_empty() {
        match rustix::io::write(&output, text) {
            Ok(written @ 1..) => text = &text[written..],
            // The command of `palisade lock` shares stderr, and can make it non-blocking.
            Err(Errno::AGAIN | Errno::INTR) => thread::sleep(RETRY_INTERVAL),
            Ok(0) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    /// Runs itself in another process, because the panic hook and the format are global.
    #[test]
    fn a_panic_is_one_line_of_json() {
        const TEXT: &str = "two\n\"lines\"";
        if std::env::var_os("PANIC_NOW").is_some() {
            json_log::select(&["--log-format=json".into()]);
            start_queue();
            thread::spawn(|| panic!("{TEXT}")).join().unwrap_err();
            return flush();
        }
        let mut own = std::process::Command::new(std::env::current_exe().unwrap());
        let output = own
            .arg("a_panic_is_one_line_of_json")
            .envs([("PANIC_NOW", "1"), ("RUST_BACKTRACE", "1")])
            .output()
            .unwrap();
        let line: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
        assert!(line["panic"] == TEXT && line["level"] == "ERROR" && line["backtrace"].is_string(), "{line}");
        assert_eq!(output.stderr.lines().count(), 1);
    }

    #[test]
    fn lines_are_dropped_while_nobody_reads_the_output() {
        let (reader, pipe) = io::pipe().unwrap();
        let queue = Queue::start(pipe).unwrap();
        for _ in 0..3 * WAITING_LINES_MAX {
            queue.push(Lines::Audit, format!("{:200}\n", "x").as_bytes());
        }
        queue.push(Lines::Messages, b"an error\n");
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        assert!(lines.take_while(|line| line != "an error").any(|line| line.contains("lines dropped")));
    }
}
