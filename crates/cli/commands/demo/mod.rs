//! `palisade demo`: shows how a frozen lock holder corrupts data, and how fencing tokens prevent it.
//!
//! A three-node cluster runs in this process, and workers A and B run in their own processes. A gets the lock and is frozen
//! until its lease has expired. B gets the lock and writes. Then A continues with its next write.
//!
//! This scenario runs twice, and each run is called a *round*. In the first round, the workers write to a plain file, which
//! accepts the late write. In the second round, the file checks tokens and rejects it.
//!
//! `play.rs` runs a round and records the events that it observes. `story.rs` has the types of that recording. `render.rs`,
//! `svg.rs` and `document.rs` turn it into text, a picture and JSON.

mod document;
mod leader;
mod play;
mod process;
mod render;
mod story;
mod svg;
mod worker;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, ValueEnum};
use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use palisade_server::Node;
use tokio::signal::unix::{SignalKind, signal};

use self::leader::wait_for_leader;
use self::play::RoundSetup;
use self::story::{Fencing, Recording};
use super::dev::nodes::{LocalOptions, start_nodes};
use super::dev::ports;
use crate::args::{Globals, duration};
use crate::cluster::console;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

pub(crate) use self::worker::{DemoWorkerArgs, run as run_worker};

/// The lock that the workers use.
const LOCK: &str = "shard-7";
/// Maximum of `--ttl`.
const TTL_MAX: Duration = Duration::from_secs(60);
/// Maximum of `--pause`.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How long the cluster may take to elect a leader on a busy machine.
const LEADER_WAIT: Duration = Duration::from_secs(60);
/// Columns of the output if the width of the terminal is unknown.
const DEFAULT_WIDTH: usize = 100;

/// `palisade demo`
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 the late write was accepted without fencing and rejected with it, 1 otherwise."
)]
pub(crate) struct DemoArgs {
    /// Rounds to run
    #[arg(long, value_enum, default_value_t = Rounds::Both)]
    pub(crate) round: Rounds,
    /// Lease TTL for worker A, which is frozen (2s to 60s)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2s")]
    pub(crate) ttl: Duration,
    /// Freeze worker A for at least this long [default: twice the TTL]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) pause: Option<Duration>,
    /// Write a diagram of the events to this SVG file
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Keep the directory containing the workers' logs and output files
    #[arg(long)]
    pub(crate) keep: bool,
    /// Keep the cluster running without TLS until Ctrl-C, and print links to the timelines in its web console
    #[arg(long)]
    pub(crate) console: bool,
}

/// The choices of `--round`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Rounds {
    /// The file doesn't check fencing tokens
    Unfenced,
    /// The file checks fencing tokens
    Fenced,
    /// Both rounds, one after the other
    Both,
}

impl Rounds {
    fn list(self) -> &'static [Fencing] {
        match self {
            Self::Unfenced => &[Fencing::Unfenced],
            Self::Fenced => &[Fencing::Fenced],
            Self::Both => &[Fencing::Unfenced, Fencing::Fenced],
        }
    }
}

/// The checked arguments of the demo.
struct Demo<'a> {
    rounds: &'static [Fencing],
    ttl: Duration,
    pause: Duration,
    folder: &'a Path,
    quiet: bool,
    /// Whether the cluster runs without TLS and access tokens. `--console` sets this, so that the browser needs neither a
    /// certificate nor an access token. That is harmless, because the cluster has only the data of the demo.
    is_insecure: bool,
}

/// Keeps the cluster running after the rounds, for `--console`.
///
/// In the end, the nodes are simply dropped together, which is safe because they have no data on disk. If they were stopped one
/// after the other, the remaining nodes would report lost connections.
struct Cluster {
    _nodes: Vec<Node>,
    /// The URL of each round's timeline in the web console.
    timelines: Vec<(Fencing, String)>,
}

pub(crate) async fn run(globals: &Globals, arguments: &DemoArgs) -> Result<Exit, Failure> {
    let pause = checked_pause(arguments).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let failed = |error: anyhow::Error| Failure::new(Exit::NO, error);
    let folder = crate::args::files::temporary_folder(tempfile::Builder::new().prefix("palisade-demo-"))?;
    let demo = Demo {
        rounds: arguments.round.list(),
        ttl: arguments.ttl,
        pause,
        folder: folder.path(),
        quiet: globals.quiet,
        is_insecure: arguments.console,
    };
    let mut interrupted = std::pin::pin!(interrupted());
    let result = tokio::select! {
        result = demo.run() => result,
        error = &mut interrupted => Err(error),
    };
    if arguments.keep {
        say!("palisade: kept the directory {}", folder.keep().display());
    }
    let (recording, cluster) = result.map_err(failed)?;
    if let Some(path) = &arguments.svg {
        if crate::args::files::is_standard_stream(path) {
            std::io::Write::write_all(&mut std::io::stdout().lock(), svg::draw(&recording).as_bytes())?;
            return Ok(Exit::OK);
        }
        let drawn = std::fs::write(path, svg::draw(&recording));
        drawn.with_context(|| format!("could not write {}", path.display())).map_err(failed)?;
    }
    crate::output::watchdog::start()?;
    Output::new(globals).report(
        "palisade.demo/1",
        |output| render::page(&recording, width(), &|tone, word| output.paint(tone, word)),
        || recording.json(),
    )?;
    recording.check().map_err(|reason| failed(anyhow!(reason)))?;
    if arguments.console {
        for (fencing, address) in &cluster.timelines {
            say!("palisade: {}: {address}", fencing.title());
        }
        say!("palisade: open the timelines in a browser; stop the cluster with Ctrl-C");
        interrupted.await;
    } else if !globals.quiet {
        say!("palisade: to see the timeline in a browser, run: palisade demo --console");
    }
    Ok(Exit::OK)
}

/// Returns the length of the pause, which must be longer than the lease.
fn checked_pause(arguments: &DemoArgs) -> anyhow::Result<Duration> {
    let ttl = arguments.ttl;
    if ttl < Duration::from_secs(2) || ttl > TTL_MAX {
        bail!("--ttl must be between 2s and {}, but is {}", span(TTL_MAX), span(ttl));
    }
    let pause = arguments.pause.unwrap_or(ttl * 2);
    if pause <= ttl || pause > PAUSE_MAX {
        bail!(
            "--pause must be longer than the lease ({}) and at most {}, but is {}",
            span(ttl),
            span(PAUSE_MAX),
            span(pause)
        );
    }
    Ok(pause)
}

impl Demo<'_> {
    /// Starts the cluster and runs the rounds. After an error, dropping the workers kills them.
    async fn run(&self) -> anyhow::Result<(Recording, Cluster)> {
        self.log("starting three nodes");
        let addresses = ports::addresses()?;
        let started = start_nodes(
            "demo",
            &addresses,
            LocalOptions { data_dir: None, is_insecure: self.is_insecure, id: None },
        )
        .await;
        let (nodes, context) = started.map_err(|failure| anyhow!("{failure}"))?;
        let context_file = self.folder.join("context.json");
        context.write(&context_file).context("could not write the context for the workers")?;
        let overview = console::overview(&context, &addresses[0].0);
        let client = Client::new(ClientConfig::from_context(context))?;
        let (leader, term) = wait_for_leader(LEADER_WAIT, async || Ok(client.status(false).await?)).await?;
        self.log(&format!("leader {leader} (term {term})"));
        let lock = LockName::new(LOCK).context("the lock name of the demo is invalid")?;
        let mut recording = Recording {
            lock: lock.to_string(),
            leader,
            term,
            ttl: self.ttl,
            pause: self.pause,
            rounds: Vec::new(),
        };
        let mut timelines = Vec::new();
        for fencing in self.rounds {
            self.log(&format!("{}: A is frozen for {}", fencing.title(), span(self.pause)));
            let setup = RoundSetup {
                client: &client,
                context: &context_file,
                folder: self.folder,
                lock: lock.clone(),
                ttl: self.ttl,
                pause: self.pause,
            };
            // A timeline in the console starts `MARGIN_MS` before its round. Wait that long, so that it doesn't show the end
            // of the previous round.
            tokio::time::sleep(Duration::from_millis(console::MARGIN_MS)).await;
            let began = console::now();
            recording.rounds.push(setup.run_round(*fencing).await?);
            timelines.push((*fencing, console::timeline(&overview, &lock, began..console::now())));
        }
        client.close().await;
        Ok((recording, Cluster { _nodes: nodes, timelines }))
    }

    fn log(&self, text: &str) {
        if !self.quiet {
            say!("palisade: {text}");
        }
    }
}

/// Waits for SIGINT or SIGTERM, and returns an error that says which one arrived.
async fn interrupted() -> anyhow::Error {
    let signals = signal(SignalKind::interrupt()).and_then(|one| Ok((one, signal(SignalKind::terminate())?)));
    let (mut interrupt, mut terminate) = match signals {
        Ok(signals) => signals,
        Err(error) => return anyhow!(error).context("could not listen for signals"),
    };
    tokio::select! {
        _ = interrupt.recv() => anyhow!("interrupted"),
        _ = terminate.recv() => anyhow!("terminated"),
    }
}

fn width() -> usize {
    let stdout = io::stdout();
    let columns = || std::env::var("COLUMNS").ok()?.parse().ok();
    if stdout.is_terminal()
        && let Ok(size) = rustix::termios::tcgetwinsize(&stdout)
        && size.ws_col > 0
    {
        return size.ws_col.into();
    }
    columns().unwrap_or(DEFAULT_WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(ttl: u64, pause: Option<u64>) -> DemoArgs {
        DemoArgs {
            round: Rounds::Both,
            ttl: Duration::from_secs(ttl),
            pause: pause.map(Duration::from_secs),
            svg: None,
            keep: false,
            console: false,
        }
    }

    #[test]
    fn the_pause_must_be_longer_than_the_lease() {
        assert_eq!(checked_pause(&arguments(2, None)).ok(), Some(Duration::from_secs(4)));
        assert_eq!(checked_pause(&arguments(2, Some(3))).ok(), Some(Duration::from_secs(3)));
        assert!(checked_pause(&arguments(5, Some(5))).is_err());
        assert!(checked_pause(&arguments(1, None)).is_err());
        assert!(checked_pause(&arguments(61, None)).is_err());
    }
}
