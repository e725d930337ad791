//! Starts a command below a guard, if it can have one.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};

use rustix::io::{FdFlags, fcntl_setfd};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::signal::unix::{SignalKind, signal};

use super::ProcessGroup;
use super::group::Group;
use super::processes::is_listed;
use super::reports::{GuardEnds, GuardLink};

/// `Launch::output` keeps this much of each stream.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// A command that hasn't started yet.
pub(crate) struct Launch {
    /// Runs `palisade exec-child`. The command inherits its variables and its standard streams.
    pub(crate) command: Command,
    words: Vec<OsString>,
    process_group: ProcessGroup,
    /// The pipes of the guard. A guard needs `/proc`, and `--foreground` asks to leave the processes of the command alone.
    pipe: Option<(GuardLink, GuardEnds)>,
}

impl Launch {
    pub(crate) fn new(words: &[OsString], process_group: ProcessGroup) -> io::Result<Self> {
        let mut command = exec_child()?;
        let has_own_group = process_group == ProcessGroup::OwnGroup;
        if has_own_group {
            // This also protects the guard from a SIGKILL for the group of this process.
            command.process_group(0);
        }
        let has_guard = cfg!(target_os = "linux") && has_own_group && is_listed();
        let pipe = has_guard.then(GuardLink::new).transpose()?;
        if let Some((_, ends)) = &pipe {
            command.arg("--guard").arg("--reports").arg(ends.reports.as_raw_fd().to_string());
            command.arg("--requests").arg(ends.requests.as_raw_fd().to_string());
        }
        Ok(Self { command, words: words.to_vec(), process_group, pipe })
    }

    /// Makes the guard report Ctrl-C, which a terminal sends only to the process group of the command. The price is that a SIGKILL
    /// for that group also hits the guard.
    pub(crate) fn notice_ctrl_c(&mut self) {
        if self.pipe.is_some() {
            self.command.arg("--join-group");
        }
    }

    /// Leaves the standard input to others.
    pub(crate) fn close_input(&mut self) {
        self.command.stdin(Stdio::null());
    }

    /// Starts the command immediately. The future waits for the ID of its first process.
    ///
    /// Call this on the main thread, because the command is killed when the calling thread ends.
    pub(crate) fn start(mut self) -> io::Result<impl Future<Output = io::Result<Group>>> {
        // With this handler, the guard can wait for its children even if this process has inherited SIGCHLD as ignored.
        let child_changed = signal(SignalKind::child())?;
        let (link, ends) = self.pipe.unzip();
        if let Some(ends) = &ends {
            fcntl_setfd(&ends.reports, FdFlags::empty())?;
            fcntl_setfd(&ends.requests, FdFlags::empty())?;
        }
        self.command.arg("--").args(&self.words);
        let child = tokio::process::Command::from(self.command).spawn()?;
        Ok(Group::new(child, child_changed, link, self.process_group))
    }

    /// Runs the command, and collects what it writes to pipes. Dropping the future kills the command.
    pub(crate) async fn output(self) -> io::Result<Output> {
        let mut group = self.start()?.await?;
        let (stdout, stderr) = (read_all(group.child.stdout.take()), read_all(group.child.stderr.take()));
        let waiting = async {
            while !group.has_leader_ended()? {
                group.changed().await;
            }
            group.finish().await
        };
        let (stdout, stderr, status) = tokio::try_join!(stdout, stderr, waiting)?;
        Ok(Output { status, stdout, stderr })
    }
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}

/// Returns `palisade exec-child` as a child of this process.
pub(super) fn exec_child() -> io::Result<Command> {
    let mut command = Command::new(own_path()?);
    command.arg("exec-child").arg("--parent").arg(std::process::id().to_string());
    Ok(command)
}

/// Returns a path to this program that works even if its file was replaced.
pub(crate) fn own_path() -> io::Result<std::path::PathBuf> {
    let link = std::path::Path::new("/proc/self/exe");
    if link.is_symlink() {
        return Ok(link.into());
    }
    // A chroot may have no `/proc`. Then only the name with which this program was started is left.
    std::env::current_exe().or_else(|error| std::env::args_os().next().map(Into::into).ok_or(error))
}
