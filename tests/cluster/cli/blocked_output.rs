//! `palisade` must keep working while nobody reads its output. Here, that is a full pipe, where each write blocks.
#![cfg(target_os = "linux")] // Finds a blocked system call in /proc.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use palisade_core::ids::Slot;
use palisade_core::token::Token;
use palisade_testkit::live::{Live, eventually, hold, holder, name, soon};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::wrapper::{WRAPPERS, Wrapper};

/// Prints a line when it starts, and another one on SIGTERM.
const JOB: &str =
    "exec 2> /dev/null; trap 'echo stopped; exit 0' TERM; echo ready; while :; do sleep 0.1; done";

/// A named pipe that is full. Its reader exists, but reads nothing.
struct FullPipe {
    path: PathBuf,
    _reader: File,
    _folder: TempDir,
}

impl FullPipe {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("pipe");
        mkfifoat(CWD, &path, Mode::RWXU).unwrap();
        let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
        let mut reader =
            OpenOptions::new().read(true).write(true).custom_flags(nonblocking).open(&path).unwrap();
        while reader.write(&[b'.'; 4_096]).is_ok() {}
        Self { path, _reader: reader, _folder: folder }
    }

    fn writer(&self) -> File {
        OpenOptions::new().write(true).open(&self.path).unwrap()
    }

    fn start(&self, live: &Live, arguments: &[&str]) -> Wrapper {
        let mut command = live.palisade();
        command.args(arguments).stderr(self.writer());
        Wrapper::from_command(command)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lock_stops_the_command_while_stderr_is_blocked() {
    let (live, pipe) = (Live::start(1).await, FullPipe::new());
    let client = live.client(Duration::from_secs(10));
    for wrapper in WRAPPERS {
        // With -vv, the grant and the client's log lines go to stderr as well.
        let mut wrapper = pipe.start(&live, &["-vv", wrapper, "jobs", "--", "sh", "-c", JOB]);
        assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
        let (_, token) = holder(&client.get_lock(&name("jobs")).await.unwrap()).unwrap();
        client
            .break_lock(&name("jobs"), Slot(0), Token::new(token).unwrap(), Some(Duration::ZERO))
            .await
            .unwrap();
        assert_eq!(wrapper.line().await.as_deref(), Some("stopped"));
        assert_eq!(wrapper.code().await, Some(123));
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_released_while_stderr_is_blocked() {
    let (live, pipe) = (Live::start(1).await, FullPipe::new());
    let client = live.client(Duration::from_secs(10));
    // Each of these has a message before its release.
    let too_long = "head -c 5000 /dev/zero > $PALISADE_CHECKPOINT_FILE";
    for (command, code) in [(&["/no/such/program"][..], 127), (&["sh", "-c", too_long], 125)] {
        let arguments = [&["lock", "jobs", "--ttl", "1h", "--checkpoint", "--"], command].concat();
        assert_eq!(pipe.start(&live, &arguments).code().await, Some(code));
        assert_eq!(holder(&client.get_lock(&name("jobs")).await.unwrap()), None);
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_serves_requests_while_stderr_is_blocked() {
    let (mut live, pipe) = (Live::prepare(1), FullPipe::new());
    let script = format!(r#"exec "$@" 2> {}"#, pipe.path.display());
    live.cluster.wrap(0, ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec());
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    hold(&session, "jobs").await.release().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_ends_a_command_whose_stdout_is_blocked() {
    let (live, pipe) = (Live::start(1).await, FullPipe::new());
    for arguments in [&["status", "--watch"][..], &["elect", "jobs", "--observe"]] {
        let mut command = tokio::process::Command::from(live.palisade());
        command.args(arguments).stdin(Stdio::null()).stdout(pipe.writer()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let id = process.id().unwrap();
        // The second field is the first argument of the system call in which the process waits. Here that is stdout.
        let is_writing = async || {
            let call = std::fs::read_to_string(format!("/proc/{id}/syscall")).ok()?;
            (call.split(' ').nth(1) == Some("0x1")).then_some(())
        };
        eventually("the command is blocked", is_writing).await;
        kill_process(Pid::from_raw(id.cast_signed()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(
            soon("the command ends", process.wait()).await.unwrap().code(),
            Some(143),
            "{arguments:?}"
        );
    }
}
