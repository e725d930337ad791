//! A scheduler with several processes. The elected leader runs the jobs and writes each run to a fenced file.
//!
//! Start `palisade dev` first. Then run this in two terminals. Use `--new` only the first time:
//!
//! ```text
//! cargo run --example scheduler -- runs.txt --name a --new
//! cargo run --example scheduler -- runs.txt --name b
//! ```
//!
//! Things to try:
//!
//! - Stop the leader with Ctrl-C. It resigns, and the other process takes over immediately.
//! - Pause the leader with `kill -STOP`, and continue it with `kill -CONT` after its lease has expired. It notices that it is no
//!   longer the leader, and becomes a candidate again.
//! - Start the leader with `--stop`. It pauses itself at the worst moment: after it has checked its lease, and right before it writes
//!   a run. Wait until the other process has taken over, and continue the first one with `kill -CONT`. The file rejects its late
//!   write. With `--unfenced`, the run is written.

#[path = "../crates/fence/examples/held/after_check.rs"]
mod after_check;
#[path = "../crates/fence/examples/held/pause.rs"]
mod pause;

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Parser;
use palisade_client::{Client, ClientConfig, Election, HeldLock, Leadership, LockName};
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use self::after_check::PausedAfterCheck;
use self::pause::Pause;

/// Pause before the process becomes a candidate again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Run scheduled jobs as the elected leader
#[derive(Debug, Parser)]
struct Arguments {
    /// File for the runs; each line has the scheduled time, the token and the name of the process
    file: PathBuf,
    /// Create the file instead of opening an existing one
    #[arg(long)]
    new: bool,
    /// Name of this process
    #[arg(long, default_value = "scheduler")]
    name: String,
    /// Lock of the leader
    #[arg(long, value_parser = LockName::new, default_value = "scheduler")]
    lock: LockName,
    /// Interval between two runs in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Context file of the cluster [default: the context that `palisade` uses]
    #[arg(long)]
    context: Option<PathBuf>,
    /// Length of the lease in seconds
    #[arg(long, default_value_t = 10)]
    ttl: u64,
    /// Pause this process with SIGSTOP right before it writes its first run
    #[arg(long)]
    stop: bool,
    /// Don't check tokens, to see what happens then
    #[arg(long)]
    unfenced: bool,
}

/// The file that contains all runs.
enum RunsFile {
    Fenced(Fence<FileResource>),
    /// Nothing rejects a stale leader.
    Unfenced(PathBuf),
}

impl RunsFile {
    fn claim_and_read(&self, held: &dyn HeldLock) -> Result<Vec<u8>, FenceError> {
        match self {
            Self::Fenced(fence) => fence.claim_and_read(held, |file| file.read()),
            Self::Unfenced(path) => Ok(std::fs::read(path).unwrap_or_default()),
        }
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        match self {
            // Fails if a newer leader has claimed the file.
            Self::Fenced(fence) => fence.write(held, |file| file.append(line.as_bytes())),
            Self::Unfenced(path) => {
                held.check()?;
                let file = OpenOptions::new().create(true).append(true).open(path);
                file.and_then(|mut file| file.write_all(line.as_bytes())).map_err(FenceError::effect)
            }
        }
    }
}

struct Scheduler {
    file: RunsFile,
    name: String,
    /// Interval between two runs in seconds.
    every: u64,
    pause: Pause,
}

impl Scheduler {
    /// Runs the scheduled jobs until the leadership is lost.
    async fn lead(&self, leadership: &Leadership) -> Result<(), FenceError> {
        // Claim before reading. After the claim, no earlier leader can append a run, so `last` below really is the last one.
        let runs = self.file.claim_and_read(leadership.guard())?;
        let mut last = last_run(&String::from_utf8_lossy(&runs));
        println!("{} is the leader, token {}", self.name, leadership.token());
        // Ends when the leader must stop, because its local lease has expired or the lock is lost.
        let mut suspended = std::pin::pin!(leadership.suspended());
        loop {
            tokio::select! {
                _ = &mut suspended => return Ok(leadership.check()?),
                due = self.due_after(last) => {
                    self.run(leadership, due)?;
                    last = due;
                }
            }
        }
    }

    /// Waits for the first scheduled time after `last` and returns it, in seconds since 1970. If several runs were missed, only
    /// the latest one is returned.
    async fn due_after(&self, last: u64) -> u64 {
        loop {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let due = now.as_secs() / self.every * self.every;
            if due > last {
                return due;
            }
            sleep(Duration::from_secs(due + self.every).saturating_sub(now)).await;
        }
    }

    /// Writes a run. In this example, writing the line is the whole job.
    fn run(&self, leadership: &Leadership, due: u64) -> Result<(), FenceError> {
        // With `--stop`, this wrapper freezes the process after it has checked its lease, and before the file checks the token.
        let held = PausedAfterCheck { held: leadership.guard(), pause: &self.pause };
        let line = format!("{due} {} {}\n", leadership.token(), self.name);
        self.file.append(&held, &line)?;
        println!("ran the job of {due}");
        Ok(())
    }
}

/// Returns the scheduled time of the last run in seconds since 1970, or 0 if there was none.
fn last_run(runs: &str) -> u64 {
    runs.lines().last().and_then(|line| line.split(' ').next()?.parse().ok()).unwrap_or(0)
}

/// The signals that stop this process.
struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    async fn received(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Waits until this process is elected, and leads until it loses the leadership. Returns true if the process should exit.
async fn campaign(
    client: &Client,
    election: &Election,
    scheduler: &Scheduler,
    stop: &mut Stop,
) -> anyhow::Result<bool> {
    // Use a new session each time, because the previous one may have been lost.
    let session = client.open_session().await?;
    // The file checks tokens, so no lock-delay is needed.
    let candidate = election.candidate(&session, &scheduler.name).lock_delay(Duration::ZERO);
    let leadership = tokio::select! {
        elected = candidate.acquire() => Leadership::from(elected?),
        () = stop.received() => return Ok(true),
    };
    let outcome = tokio::select! {
        outcome = scheduler.lead(&leadership) => outcome,
        () = stop.received() => {
            // The work has stopped, so another process can take over.
            match leadership.resign().await {
                Ok(_) => println!("{} resigned", scheduler.name),
                Err(error) => eprintln!("{error}"),
            }
            return Ok(true);
        }
    };
    match outcome {
        Ok(()) | Err(FenceError::NotHolding(_)) => println!("{} is no longer the leader", scheduler.name),
        Err(error) if error.is_stale() => println!("rejected: {error}"),
        Err(error) => return Err(error.into()),
    }
    Ok(false)
}

// Use only the main thread. With several threads, another one could receive the SIGSTOP of `--stop`, and the writing thread
// could run on for a moment.
// The file fence can block for 10 s. It runs on the main thread, so the worker thread keeps renewing the lease meanwhile.
#[tokio::main(worker_threads = 1)]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let mut config =
        arguments.context.as_ref().map_or_else(ClientConfig::from_env, ClientConfig::from_context_file)?;
    config.ttl = Duration::from_secs(arguments.ttl);
    let client = Client::new(config)?;
    let cluster = client.status(false).await?.cluster_id.parse().map_err(anyhow::Error::msg)?;
    let fenced = |file| RunsFile::Fenced(Fence::new(file, Scope::new(cluster, arguments.lock.clone())));
    let file = match arguments {
        Arguments { unfenced: true, .. } => RunsFile::Unfenced(arguments.file),
        Arguments { new: true, .. } => fenced(FileResource::create(arguments.file)?),
        Arguments { .. } => fenced(FileResource::open(arguments.file)?),
    };
    let scheduler =
        Scheduler { file, name: arguments.name, every: arguments.every, pause: Pause::new(arguments.stop) };
    let election = client.election(arguments.lock);
    let mut stop = Stop {
        terminate: signal(SignalKind::terminate()).context("SIGTERM")?,
        interrupt: signal(SignalKind::interrupt()).context("SIGINT")?,
    };
    loop {
        match campaign(&client, &election, &scheduler, &mut stop).await {
            Ok(true) => break,
            Ok(false) => {}
            // For example, the cluster may have no leader at the moment.
            Err(error) => eprintln!("{error:#}"),
        }
        tokio::select! {
            () = sleep(RETRY_PAUSE) => {}
            () = stop.received() => break,
        }
    }
    client.close().await;
    Ok(())
}
