//! The pipe through which the guard of a command tells `palisade` what happens. Each report is one line of JSON.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use rustix::io::Errno;
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe::Receiver;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The first process of the command has this ID.
    Started(i32),
    /// The first process couldn't become the command. It reports this itself.
    NotExecuted,
    /// This signal has stopped the first process.
    Stopped(i32),
    /// The guard got a signal that asks the command to end.
    Interrupted,
    /// The first process has ended with this status of `wait`.
    Ended(i32),
    /// All processes have ended.
    Empty,
}

/// The writing end of the pipe.
pub(super) struct Reporter(File);

impl Reporter {
    /// Opens an inherited descriptor again. Safe Rust can't use the descriptor itself.
    pub(super) fn open(descriptor: i32) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{descriptor}");
        // With only the right to write, this would block forever if the reader had ended.
        Ok(Self(File::options().read(true).write(true).open(path)?))
    }

    /// Like `open`, but a successful exec leaves no descriptor of the pipe.
    pub(super) fn take(descriptor: i32) -> io::Result<Self> {
        let reporter = Self::open(descriptor)?;
        nix::unistd::close(descriptor)?;
        Ok(reporter)
    }

    /// Sends the reports with one write, so that they arrive together.
    pub(super) fn send(&self, reports: &[Report]) {
        let lines: String =
            reports.iter().map(|report| serde_json::json!(report).to_string() + "\n").collect();
        // If `palisade` has ended, nobody needs the reports.
        let _ = (&self.0).write_all(lines.as_bytes());
    }
}

/// The reading end of the pipe, and what it has said so far.
#[expect(clippy::struct_excessive_bools, reason = "each is a report of its own")]
pub(super) struct Reports {
    pipe: Receiver,
    unfinished: Vec<u8>,
    leader: Option<Pid>,
    pub(super) stop_signal: Option<i32>,
    pub(super) status: Option<ExitStatus>,
    pub(super) has_failed_to_execute: bool,
    pub(super) was_interrupted: bool,
    pub(super) is_empty: bool,
    /// The guard has ended.
    pub(super) is_closed: bool,
}

impl Reports {
    pub(super) fn pipe() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        let reports = Self {
            pipe: Receiver::from_owned_fd(OwnedFd::from(reader))?,
            unfinished: Vec::new(),
            leader: None,
            stop_signal: None,
            status: None,
            has_failed_to_execute: false,
            was_interrupted: false,
            is_empty: false,
            is_closed: false,
        };
        Ok((reports, writer))
    }

    /// Waits until the guard has started the first process.
    pub(super) async fn leader(&mut self) -> io::Result<Pid> {
        loop {
            self.read()?;
            match self.leader {
                Some(leader) => return Ok(leader),
                None if self.is_closed => return Err(io::Error::other("its guard process has ended")),
                None => self.changed().await,
            }
        }
    }

    /// Waits until there is something to read. Cancel safe.
    pub(super) async fn changed(&self) {
        // After an error, `read` fails too.
        if self.pipe.readable().await.is_ok() {
            // `read` bypasses the runtime, which would otherwise take the pipe for readable forever.
            let _ = self.pipe.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }

    /// Takes in all reports that have arrived. It asks the kernel, because the runtime may not have noticed them yet.
    pub(super) fn read(&mut self) -> io::Result<()> {
        let mut buffer = [0; 256];
        while !self.is_closed {
            match rustix::io::read(&self.pipe, &mut buffer) {
                Ok(0) => self.is_closed = true,
                Ok(length) => self.unfinished.extend(&buffer[..length]),
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        while let Some(end) = self.unfinished.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.unfinished.drain(..=end).collect();
            match serde_json::from_slice(&line)? {
                Report::Started(id) => self.leader = Pid::from_raw(id),
                Report::NotExecuted => self.has_failed_to_execute = true,
                Report::Stopped(signal) => self.stop_signal = Some(signal),
                Report::Interrupted => self.was_interrupted = true,
                Report::Ended(status) => self.status = Some(ExitStatus::from_raw(status)),
                Report::Empty => self.is_empty = true,
            }
        }
        Ok(())
    }
}
