//! Starts, freezes and ends the worker processes of `palisade demo`.
//!
//! A worker is another instance of the `palisade` program. On Linux, the kernel kills it when the demo's process dies.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::running::child::own_path;

/// Interval between two checks of the state of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Time that a process has to stop after SIGSTOP.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of bytes at the end of a log that an error message shows.
const LOG_TAIL_BYTES: u64 = 1_200;

/// A worker process. Dropping it kills the process.
pub(crate) struct Process {
    name: String,
    child: Child,
    pid: Pid,
    log: PathBuf,
}

impl Process {
    /// Starts this program with `arguments`. Its stderr goes to `NAME.log` in `folder`.
    ///
    /// This must be called on the main thread, because the process is killed when the thread that started it ends.
    pub(crate) fn start(name: &str, arguments: &[String], folder: &Path) -> anyhow::Result<Self> {
        let log = folder.join(format!("{name}.log"));
        let stderr = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .context("could not create the log of a worker")?;
        let program = own_path()?;
        let mut command = Command::new(&program);
        // Start the worker through `palisade exec-child`, so that the kernel kills it when this process dies.
        command.arg("exec-child").arg("--parent").arg(std::process::id().to_string()).arg("--");
        command.arg(&program).args(arguments);
        // The user's variables can contain the addresses of another cluster.
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("PALISADE_") {
                command.env_remove(variable);
            }
        }
        command
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("could not start {name}"))?;
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let pid = pid.context("the worker has no process ID")?;
        Ok(Self { name: name.to_owned(), child, pid, log })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn pipes(&mut self) -> anyhow::Result<(ChildStdin, ChildStdout)> {
        self.child.stdin.take().zip(self.child.stdout.take()).context("the worker has no pipes")
    }

    /// Fails if the process has exited. The error includes the last lines of its log.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => {
                bail!("{} ended ({status}). The last lines of its log:\n{}", self.name, self.log_tail())
            }
        }
    }

    /// Sends SIGSTOP and waits until the process has stopped.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let seen = waitid(WaitId::Pid(self.pid), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
            if seen.with_context(|| format!("could not get the state of {}", self.name))?.is_some() {
                return Ok(());
            }
            self.check()?;
            if Instant::now() >= deadline {
                bail!("{} didn't stop within {STOP_TIMEOUT:?} after SIGSTOP", self.name);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Continues a stopped process.
    pub(crate) fn resume(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    /// Waits for the end of the process, and kills it after `limit`.
    pub(crate) async fn end(mut self, limit: Duration) -> io::Result<ExitStatus> {
        if let Ok(status) = timeout(limit, self.child.wait()).await {
            return status;
        }
        self.child.kill().await?;
        self.child.wait().await
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid, signal).with_context(|| format!("could not send a signal to {}", self.name))
    }

    fn log_tail(&self) -> String {
        let read = || -> io::Result<String> {
            let mut file = File::open(&self.log)?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            // Leave out the first line if only a part of it was read.
            let cut = if length > LOG_TAIL_BYTES { text.find('\n').map_or(0, |at| at + 1) } else { 0 };
            Ok(text[cut..].trim_end().to_owned())
        };
        read().unwrap_or_else(|error| format!("({}: {error})", self.log.display()))
    }
}
