//! Starts and stops database servers for tests, each in a temporary folder. This file has the setup of PostgreSQL, and
//! `redis.rs` has that of Redis.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

/// Maximum number of checks until a server must be up. Together with `PAUSE`, that is one minute.
const ATTEMPTS: u32 = 1_200;
const PAUSE: Duration = Duration::from_millis(50);

/// A running server. Dropping it stops the server and removes its data.
pub(crate) struct Server {
    /// Returns the command that starts the server.
    start: Box<dyn Fn() -> Command + Send + Sync>,
    is_up: Box<dyn Fn() -> bool + Send + Sync>,
    child: Mutex<Child>,
    pub(crate) folder: TempDir,
}

impl Server {
    pub(crate) fn run(
        folder: TempDir,
        start: impl Fn() -> Command + Send + Sync + 'static,
        is_up: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let child = Mutex::new(start().spawn().unwrap());
        let server = Self { start: Box::new(start), is_up: Box::new(is_up), child, folder };
        server.wait_until_up();
        server
    }

    fn wait_until_up(&self) {
        for _ in 0..ATTEMPTS {
            if (self.is_up)() {
                return;
            }
            assert!(
                self.child.lock().unwrap().try_wait().unwrap().is_none(),
                "the server exited during its start"
            );
            thread::sleep(PAUSE);
        }
        panic!("the server did not start within a minute");
    }

    /// Kills the server and starts it again with the same data.
    pub(crate) fn crash_and_start(&self) {
        let mut child = self.child.lock().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        // The other processes of PostgreSQL exit a little later. Until then, a new server exits at once, so start it again.
        for _ in 0..ATTEMPTS {
            if child.try_wait().unwrap().is_some() {
                *child = (self.start)().spawn().unwrap();
            }
            thread::sleep(PAUSE);
            if (self.is_up)() {
                return;
            }
        }
        panic!("the server did not start again within a minute");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let child = self.child.get_mut().unwrap_or_else(PoisonError::into_inner);
        // On SIGINT, PostgreSQL doesn't wait for its clients.
        let stopped = Command::new("kill").args(["-INT", &child.id().to_string()]).status();
        if !stopped.is_ok_and(|status| status.success()) {
            let _ = child.kill();
        }
        let _ = child.wait();
    }
}

/// Returns the server in `running` if another test still uses it. Otherwise, starts a new one and stores it there.
pub(crate) fn shared(running: &Mutex<Weak<Server>>, start: impl FnOnce() -> Server) -> Arc<Server> {
    let mut running = running.lock().unwrap_or_else(PoisonError::into_inner);
    running.upgrade().unwrap_or_else(|| {
        let server = Arc::new(start());
        *running = Arc::downgrade(&server);
        server
    })
}

/// Returns the PostgreSQL server that concurrent tests share.
pub(crate) fn postgres() -> Arc<Server> {
    static RUNNING: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    shared(&RUNNING, start_postgres)
}

/// Returns the path of a program of the newest PostgreSQL in `/usr/lib/postgresql`, or only its name if there is none.
fn postgres_program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let mut folders: Vec<(u32, PathBuf)> = versions
        .filter_map(|version| {
            let path = version.ok()?.path();
            Some((path.file_name()?.to_str()?.parse().ok()?, path.join("bin").join(name)))
        })
        .collect();
    folders.sort();
    folders.pop().map_or_else(|| PathBuf::from(name), |(_, program)| program)
}

/// Returns the user ID (`-u`) or the group ID (`-g`) of the user `postgres`.
fn postgres_id(option: &str) -> u32 {
    let output = Command::new("id").args([option, "postgres"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
}

/// Returns a command for a program of PostgreSQL. If the test runs as root, the command runs as the user `postgres`, because
/// PostgreSQL refuses to run as root.
fn as_postgres(program: &str) -> Command {
    let mut command = Command::new(postgres_program(program));
    let own_uid = Command::new("id").arg("-u").output().unwrap().stdout;
    if own_uid.trim_ascii() == b"0" {
        command.uid(postgres_id("-u")).gid(postgres_id("-g"));
    }
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

pub(crate) fn start_postgres() -> Server {
    let folder = TempDir::new().unwrap();
    if Command::new("chown").arg("postgres").arg(folder.path()).status().is_ok_and(|chown| !chown.success()) {
        println!("not root, so PostgreSQL runs as the current user");
    }
    let data = folder.path().join("data");
    let status = as_postgres("initdb")
        .current_dir(folder.path())
        .args(["-U", "postgres", "-A", "trust", "--no-sync", "-E", "UTF8", "-D"])
        .arg(&data)
        .status()
        .unwrap();
    assert!(status.success(), "initdb: {status}");
    let socket = folder.path().to_owned();
    let start = {
        let socket = socket.clone();
        move || {
            let mut command = as_postgres("postgres");
            command.current_dir(&socket).arg("-D").arg(&data).arg("-k").arg(&socket);
            command.args(["-c", "listen_addresses=", "-c", "max_connections=200"]);
            command
        }
    };
    Server::run(folder, start, move || psql(&socket, "SELECT 1").is_some())
}

/// Runs a statement with `psql` and returns its output, or `None` if it failed.
pub(crate) fn psql(socket: &Path, sql: &str) -> Option<String> {
    let output = Command::new("psql")
        .args(["-X", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", "postgres", "-h"])
        .arg(socket)
        .args(["-c", sql])
        .output()
        .unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim().to_owned())
}
