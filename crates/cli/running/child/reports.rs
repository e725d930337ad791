//! The two pipes between `palisade` and the guard of a command. Each request and each report is one line of JSON.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::io::{Errno, ioctl_fionbio};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe::Receiver;

/// What `palisade` asks of the stopper. Each duration is `--kill-after`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// From now on, send the signals that ask the command to end only to its first process, for as long as that runs.
    SignalFirstOnly,
    /// Pass on this signal, which asks the command to end. The command decides whether and when it does.
    Forward(i32),
    /// The first process has ended by itself. Give the others time to finish, and then stop them.
    Finish(Duration, Detached),
    /// The first process has ended. Stop the others.
    StopRest(Duration),
    /// Stop all processes.
    Stop(Duration),
    Kill,
    /// End the guard, and leave the detached processes running.
    Leave,
}

/// What happens to the processes that have left the session with `setsid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Detached {
    Stay,
    /// They get the same time to finish as the others, and then stay.
    StayLater,
    End,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The first process of the command has this ID.
    Started(i32),
    /// The first process couldn't become the command. It reports this itself.
    NotExecuted,
    /// This signal has stopped the first process.
    Stopped(i32),
    /// The guard got a signal that asks the command to end.
    Interrupted,
    /// A terminal has sent SIGINT to the process group of the command.
    CtrlC,
    /// The first process has ended with this status of `wait`.
    Ended(i32),
    /// The processes with these names have outlived the first one, and get SIGTERM now.
    Unfinished(String),
    /// The detached processes with these names have had their time, and stay.
    Staying(String),
    /// All processes have ended, except for detached ones that may stay.
    OnlyDetached,
    /// This number of processes has survived SIGKILL.
    Survivors(usize),
    /// All processes have ended.
    Empty,
}

/// Opens an inherited pipe again. Safe Rust can't use the descriptor itself.
pub(super) fn reopen(descriptor: i32) -> io::Result<File> {
    // With only one of the rights, this would block forever if the other end were closed.
    File::options().read(true).write(true).open(format!("/proc/self/fd/{descriptor}"))
}

/// Like `reopen`, but a successful exec leaves no descriptor of the pipe.
pub(super) fn take(descriptor: i32) -> io::Result<File> {
    let pipe = reopen(descriptor)?;
    nix::unistd::close(descriptor)?;
    Ok(pipe)
}

/// Sends the messages with one write, so that they arrive together.
pub(super) fn send(pipe: impl AsFd, messages: &[impl Serialize]) {
    let lines: String =
        messages.iter().map(|message| serde_json::json!(message).to_string() + "\n").collect();
    // Each side notices in another way that the other one has ended.
    let _ = rustix::io::write(pipe, lines.as_bytes());
}

/// Reads messages from a pipe that doesn't block.
#[derive(Default)]
pub(super) struct Inbox {
    unfinished: Vec<u8>,
    is_closed: bool,
}

impl Inbox {
    pub(super) fn read<T: DeserializeOwned>(&mut self, pipe: impl AsFd) -> io::Result<Vec<T>> {
        let mut buffer = [0; 256];
        while !self.is_closed {
            match rustix::io::read(&pipe, &mut buffer) {
                Ok(0) => self.is_closed = true,
                Ok(length) => self.unfinished.extend(&buffer[..length]),
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut messages = Vec::new();
        while let Some(end) = self.unfinished.iter().position(|byte| *byte == b'\n') {
            messages.push(serde_json::from_slice(self.unfinished.drain(..=end).as_slice())?);
        }
        Ok(messages)
    }
}

/// The ends of the pipes that the guard inherits.
pub(super) struct GuardEnds {
    pub(super) reports: PipeWriter,
    pub(super) requests: PipeReader,
}

/// The ends of the pipes in `palisade`.
pub(super) struct GuardLink {
    reports: Receiver,
    requests: PipeWriter,
    inbox: Inbox,
}

impl GuardLink {
    pub(super) fn new() -> io::Result<(Self, GuardEnds)> {
        let (report_reader, report_writer) = io::pipe()?;
        let (request_reader, request_writer) = io::pipe()?;
        // A guard that hangs must not block the renewal of the lease.
        ioctl_fionbio(&request_writer, true)?;
        let reports = Receiver::from_owned_fd(OwnedFd::from(report_reader))?;
        let link = Self { reports, requests: request_writer, inbox: Inbox::default() };
        Ok((link, GuardEnds { reports: report_writer, requests: request_reader }))
    }

    pub(super) fn request(&self, request: Request) {
        send(&self.requests, &[request]);
    }

    /// Returns the new reports. It asks the kernel, because the runtime may not have noticed them yet.
    pub(super) fn read(&mut self) -> io::Result<Vec<Report>> {
        self.inbox.read(&self.reports)
    }

    /// Returns whether `read` has found that the guard is ending.
    pub(super) fn is_closed(&self) -> bool {
        self.inbox.is_closed
    }

    /// Waits until there is something to read. Cancel safe.
    pub(super) async fn changed(&self) {
        // After an error, `read` fails too.
        if self.reports.readable().await.is_ok() {
            // `read` bypasses the runtime, which would otherwise take the pipe for readable forever.
            let _ = self.reports.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }
}
