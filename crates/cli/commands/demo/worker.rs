//! The hidden command `palisade demo-worker`: one of the two lock holders that `palisade demo` starts.
//!
//! The demo controls the worker with lines of JSON. The worker reads an `Order` from stdin, executes it, and writes a `Report`
//! with the result to stdout. It ends when stdin is closed. Like most programs, it doesn't check its lease before a write.
//!
//! A file can't check tokens itself. So with `--fenced`, the worker also does the job of the resource: it verifies the sequencer
//! and compares the token with the file's high-water mark.

use std::fs::OpenOptions;
use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use palisade_client::{Client, LockGuard, ReleaseError, Session};
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{ClientName, ClusterId, LockName, ResourceName, Slot};
use palisade_core::rejections::{Rejections, Writer, Writes};
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::{VerifiedSequencer, Verifier};
use palisade_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::story::Line;
use crate::args::Globals;
use crate::cluster::{client_config, console};
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Maximum time to close the session at the end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// `palisade demo-worker`
#[derive(Debug, Args)]
pub(crate) struct DemoWorkerArgs {
    #[arg(long)]
    name: String,
    #[arg(long)]
    lock: String,
    #[arg(long)]
    ttl_ms: u64,
    /// File to write to.
    #[arg(long)]
    file: PathBuf,
    /// Check tokens before each write.
    #[arg(long)]
    fenced: bool,
}

/// An order to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case")]
pub(super) enum Order {
    Acquire,
    Claim,
    Write { text: String },
    Release,
}

/// The result of an order. The worker sends `Ready` once at its start, before any order.
///
/// `lowest_accepted` is the file's high-water mark, or `None` if the file doesn't check tokens. `Refused` is a rejected write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "report", rename_all = "snake_case")]
pub(super) enum Report {
    Ready,
    Acquired { token: u64 },
    Claimed { lowest_accepted: u64 },
    NothingToClaim,
    Wrote { token: u64, lowest_accepted: Option<u64> },
    Refused { token: u64, lowest_accepted: u64 },
    Released,
    ReleaseRefused { reason: String, superseded_by: Option<u64> },
    Failed { message: String },
}

pub(crate) async fn run(globals: &Globals, arguments: &DemoWorkerArgs) -> Result<Exit, Failure> {
    let mut orders = orders()?;
    let mut settings = client_config(globals, Some(&arguments.name))?;
    settings.ttl = Duration::from_millis(arguments.ttl_ms);
    let client = Client::new(settings)?;
    let mut worker = Worker::new(client.clone(), arguments).await?;
    send(&Report::Ready)?;
    while let Some(order) = orders.recv().await {
        let report = match worker.execute(order).await {
            Ok(report) => report,
            Err(error) => Report::Failed { message: format!("{error:#}") },
        };
        send(&report)?;
    }
    drop(worker);
    // If the session can't be closed in time, it expires.
    let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
    Ok(Exit::OK)
}

/// Reads orders from stdin, on a separate thread because these reads block. An invalid order ends the worker.
fn orders() -> io::Result<mpsc::Receiver<Order>> {
    let (sender, orders) = mpsc::channel(1);
    let read = move || {
        for line in io::stdin().lock().lines() {
            let Some(order) = line.ok().and_then(|line| serde_json::from_str(&line).ok()) else { return };
            if sender.blocking_send(order).is_err() {
                return;
            }
        }
    };
    std::thread::Builder::new().name("orders".to_owned()).spawn(read)?;
    Ok(orders)
}

fn send(report: &Report) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{}", serde_json::to_string(report)?)?;
    stdout.flush()
}

struct Worker {
    client: Client,
    name: ClientName,
    session: Session,
    lock: LockName,
    resource: Resource,
    held: Option<Held>,
}

struct Held {
    guard: LockGuard,
    sequencer: String,
}

/// The file, with or without a fence.
enum Resource {
    Plain(PathBuf),
    Fenced { verifier: Verifier, fence: Box<Fence<FileResource>> },
}

impl Worker {
    async fn new(client: Client, arguments: &DemoWorkerArgs) -> anyhow::Result<Self> {
        let lock = LockName::new(&arguments.lock)?;
        let resource = if arguments.fenced {
            let cluster: ClusterId = client
                .status(false)
                .await?
                .cluster_id
                .parse()
                .map_err(|error| anyhow!("invalid cluster ID: {error}"))?;
            let file = FileResource::open(&arguments.file)?;
            Resource::Fenced {
                verifier: Verifier::new(cluster, keys(&client).await?),
                fence: Box::new(Fence::new(file, Scope::new(cluster, lock.clone()))),
            }
        } else {
            Resource::Plain(arguments.file.clone())
        };
        let session = client.open_session().await?;
        Ok(Self { client, name: ClientName::new(&arguments.name)?, session, lock, resource, held: None })
    }

    async fn execute(&mut self, order: Order) -> anyhow::Result<Report> {
        match order {
            Order::Acquire => self.acquire().await,
            Order::Claim => self.claim().await,
            Order::Write { text } => {
                let report = self.write(&text).await?;
                self.report_write().await?;
                Ok(report)
            }
            Order::Release => self.release().await,
        }
    }

    async fn acquire(&mut self) -> anyhow::Result<Report> {
        // A lock-delay would only make the demo longer.
        let lock = self.session.lock(self.lock.clone()).lock_delay(Duration::ZERO).with_sequencer();
        let guard = lock.acquire().await?;
        let (sequencer, token) = (guard.sequencer().await?, guard.token().get());
        self.held = Some(Held { guard, sequencer });
        Ok(Report::Acquired { token })
    }

    async fn claim(&self) -> anyhow::Result<Report> {
        let Resource::Fenced { fence, .. } = &self.resource else { return Ok(Report::NothingToClaim) };
        let presented = self.verify().await?;
        fence.claim(&presented)?;
        Ok(Report::Claimed { lowest_accepted: presented.token().get() })
    }

    /// Writes without checking whether this process still holds the lock.
    async fn write(&self, text: &str) -> anyhow::Result<Report> {
        let held = self.latest_grant()?;
        let token = held.guard.token();
        let line = format!("{}\n", Line::encode(text, token.get()));
        let fence = match &self.resource {
            Resource::Plain(path) => {
                let mut file = OpenOptions::new().create(true).append(true).open(path)?;
                file.write_all(line.as_bytes())?;
                return Ok(Report::Wrote { token: token.get(), lowest_accepted: None });
            }
            Resource::Fenced { fence, .. } => fence,
        };
        let presented = self.verify().await?;
        match fence.write(&presented, |file| file.append(line.as_bytes())) {
            Ok(()) => {
                let lowest_accepted = fence.high_water_mark(&self.lock, Slot(0))?.map(|mark| mark.0.get());
                Ok(Report::Wrote { token: token.get(), lowest_accepted })
            }
            Err(FenceError::Stale { presented, lowest_accepted, .. }) => {
                // Tell the client library that this lock is lost.
                held.guard.rejected(lowest_accepted);
                Ok(Report::Refused { token: presented.get(), lowest_accepted: lowest_accepted.get() })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Tells the cluster whether the file accepted or rejected the last write, so that the web console shows it. Despite its
    /// name, `report_rejections` also reports accepted writes.
    async fn report_write(&self) -> anyhow::Result<()> {
        let (resource, writes) = match &self.resource {
            Resource::Fenced { fence, .. } => ("fenced file", fence.stats().take_rejections()),
            Resource::Plain(_) => {
                let (lock, token) = (self.lock.clone(), self.latest_grant()?.guard.token());
                let writer = Writer { lock, slot: Slot(0), token, client: Some(self.name.clone()) };
                let accepted = [(writer, Writes::one(console::now()))].into();
                ("plain file", Rejections { accepted, ..Rejections::default() })
            }
        };
        Ok(self.client.report_rejections(&ResourceName::new(resource)?, writes, Duration::ZERO).await?)
    }

    /// Verifies the sequencer, as a resource would. Fetches the keys again if it was signed with an unknown key.
    async fn verify(&self) -> anyhow::Result<VerifiedSequencer> {
        let Resource::Fenced { verifier, .. } = &self.resource else {
            return Err(anyhow!("a plain file can't check a sequencer"));
        };
        let sequencer = &self.latest_grant()?.sequencer;
        match verifier.verify(sequencer) {
            Err(FenceError::UnknownKey { .. }) => {
                verifier.replace_keys(keys(&self.client).await?);
                Ok(verifier.verify(sequencer)?)
            }
            verified => Ok(verified?),
        }
    }

    async fn release(&mut self) -> anyhow::Result<Report> {
        let held = self.held.take().context("the worker doesn't hold the lock")?;
        let (reason, superseded_by) = match held.guard.release().await {
            Ok(_) => return Ok(Report::Released),
            Err(ReleaseError::NotHeld { ended, superseded_by: Some(holder) }) => {
                (ended.map_or("not held", |ended| ended.words()).to_owned(), Some(holder.token.get()))
            }
            Err(ReleaseError::SessionLost(how)) => {
                (format!("session {how}"), superseded(&self.client, held.sequencer).await?)
            }
            Err(error) => (error.to_string(), superseded(&self.client, held.sequencer).await?),
        };
        Ok(Report::ReleaseRefused { reason, superseded_by })
    }

    /// Returns the latest grant, even if the lock was lost in the meantime.
    fn latest_grant(&self) -> anyhow::Result<&Held> {
        self.held.as_ref().context("the worker never held the lock")
    }
}

async fn keys(client: &Client) -> anyhow::Result<KeySet> {
    Ok(KeySet::from_jwks(&client.keys().await?)?)
}

/// Asks the cluster for the token that superseded a sequencer.
async fn superseded(client: &Client, sequencer: String) -> anyhow::Result<Option<u64>> {
    let results = client.check_all(vec![v1::CheckItem { sequencer, ..v1::CheckItem::default() }]).await?;
    let token = results.first().map_or(0, |result| result.superseded_by);
    Ok((token > 0).then_some(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_and_reports_are_lines_of_json() {
        let order = Order::Write { text: "A1".to_owned() };
        let line = serde_json::to_string(&order).unwrap();
        assert_eq!(line, r#"{"order":"write","text":"A1"}"#);
        assert_eq!(serde_json::from_str::<Order>(&line).unwrap(), order);
        let report = Report::Refused { token: 35, lowest_accepted: 36 };
        let line = serde_json::to_string(&report).unwrap();
        assert_eq!(line, r#"{"report":"refused","token":35,"lowest_accepted":36}"#);
        assert_eq!(serde_json::from_str::<Report>(&line).unwrap(), report);
    }
}
