//! Runs one process with a log file, and builds the command line of a node.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Interval of the checks whether a process has ended.
const POLL: Duration = Duration::from_millis(20);

/// A process that can be restarted. All runs write to the same log. It is killed when this value is dropped.
pub struct Process {
    log: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Returns a process that doesn't run yet. It will append its output to the file `log`.
    pub fn new(log: PathBuf) -> Self {
        Self { log, child: None }
    }

    /// Starts this command line, unless the process runs already.
    pub fn start(&mut self, words: &[String]) -> io::Result<()> {
        if self.child.is_none() {
            let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            self.child = Some(command.spawn()?);
        }
        Ok(())
    }

    /// Returns everything that it has printed since its first start.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns its process ID while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal, if it runs.
    pub fn signal(&self, signal: Signal) {
        let pid = self.pid().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        if let Some(pid) = pid {
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGKILL and waits for its end.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and waits up to `wait` for its end. Returns its exit code, or `None` if it still runs or a signal
    /// ended it.
    pub fn terminate(&mut self, wait: Duration) -> Option<i32> {
        self.signal(Signal::TERM);
        let until = Instant::now() + wait;
        loop {
            match self.ended() {
                Some(code) => return code,
                None if self.child.is_some() && Instant::now() < until => thread::sleep(POLL),
                None => return None,
            }
        }
    }

    /// Returns `None` while the process runs. The first call after it has ended on its own returns `Some(exit code)`,
    /// or `Some(None)` if a signal ended it. Later calls return `None`.
    pub fn ended(&mut self) -> Option<Option<i32>> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        Some(status.code())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the command line of one node. `addresses` has the client and the peer address of each node of the cluster;
/// the nodes are called `n1`, `n2` and so on. The caller must add `--key` or `--insecure`.
pub fn serve(binary: &Path, addresses: &[(String, String)], node: usize, data: &Path) -> Vec<String> {
    let members = addresses.iter().enumerate().map(|(at, (_, peer))| format!("n{}={peer}", at + 1));
    let members = format!("--members={}", members.collect::<Vec<_>>().join(","));
    serve_with(binary, &format!("n{}", node + 1), members, &addresses[node], data)
}

/// Like [`serve`], but for a node with any name. `peers` is a complete argument, either `--members=...` or
/// `--join=...`.
pub fn serve_with(
    binary: &Path,
    name: &str,
    peers: String,
    (client, peer): &(String, String),
    data: &Path,
) -> Vec<String> {
    vec![
        binary.display().to_string(),
        "serve".to_owned(),
        format!("--name={name}"),
        "--cluster=test".to_owned(),
        peers,
        format!("--listen={client}"),
        format!("--peer-listen={peer}"),
        format!("--data-dir={}", data.display()),
    ]
}
