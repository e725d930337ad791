//! Runs one round of `palisade demo`: worker A takes the lock and is frozen, worker B takes over and writes to a file, and
//! then A continues with a late write.
//!
//! The workers are separate processes (`worker.rs`). This module sends each an `Order`, such as "acquire", through its stdin,
//! and reads a `Report` with the result from its stdout. It records each step as an `Event`, and starts the next step only after
//! it has observed the previous one. Start reading at `RoundSetup::run_round`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use palisade_client::Client;
use palisade_core::ids::LockName;
use palisade_fence::adapters::file::FileResource;
use palisade_host::{Clock, Moment, SystemClock};
use palisade_proto::v1;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::time::{Instant, sleep, timeout};

use super::process::Process;
use super::story::{Actor, Event, EventKind, Fencing, Line, Round};
use super::worker::{Order, Report};

/// Pause between two steps, so that the events are easy to tell apart in the output.
const STEP_PAUSE: Duration = Duration::from_millis(200);
/// Maximum time for an order that doesn't wait for the lock.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
/// Only worker A is meant to lose its lock. With A's short TTL, worker B could lose it too on a busy machine.
const TTL_OF_B: Duration = Duration::from_secs(60);
/// Interval between two requests for the state of the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The cluster, the lock and the timing that every round uses.
pub(super) struct RoundSetup<'a> {
    pub(super) client: &'a Client,
    /// The context file with which the workers connect.
    pub(super) context: &'a Path,
    /// The folder for the logs of the workers and the file that they write.
    pub(super) folder: &'a Path,
    pub(super) lock: LockName,
    /// The TTL of worker A's lease.
    pub(super) ttl: Duration,
    /// Minimum time for which worker A stays frozen.
    pub(super) pause: Duration,
}

/// A worker process and its pipes.
struct Worker {
    who: Actor,
    process: Process,
    orders: ChildStdin,
    reports: Lines<BufReader<ChildStdout>>,
}

/// The state of a running round.
struct RunningRound<'a> {
    setup: &'a RoundSetup<'a>,
    fencing: Fencing,
    began: Moment,
    events: Vec<Event>,
}

impl RoundSetup<'_> {
    /// Runs one round, and returns its events and the final content of the file.
    pub(super) async fn run_round(&self, fencing: Fencing) -> anyhow::Result<Round> {
        let file = self.folder.join(format!("{}.txt", fencing.word()));
        if fencing == Fencing::Fenced {
            FileResource::create(&file)?;
        }
        // A starts last, so that its short lease doesn't have to outlast B's startup.
        let mut b = self.start_worker(Actor::B, fencing, &file).await?;
        let mut a = self.start_worker(Actor::A, fencing, &file).await?;
        let mut round = RunningRound { setup: self, fencing, began: SystemClock.now(), events: Vec::new() };

        let token_a = round.write_and_freeze_a(&mut a).await?;
        let stopped = Instant::now();
        let token_b = round.run_b(&mut b, token_a).await?;
        tokio::time::sleep_until(stopped + self.pause).await;
        round.resume_a(&mut a, token_b).await?;

        if b.ask(&Order::Release, ORDER_TIMEOUT).await? != Report::Released {
            bail!("worker B could not release the lock");
        }
        a.end().await?;
        b.end().await?;
        let lines = read(&file)?;
        Ok(Round { fencing, events: round.events, lines })
    }

    async fn start_worker(&self, who: Actor, fencing: Fencing, file: &Path) -> anyhow::Result<Worker> {
        let name = format!("worker-{}", who.word().to_lowercase());
        let ttl = if who == Actor::B { TTL_OF_B } else { self.ttl };
        let mut arguments = vec![
            "demo-worker".to_owned(),
            format!("--context={}", self.context.display()),
            format!("--name={name}"),
            format!("--lock={}", self.lock),
            format!("--ttl-ms={}", ttl.as_millis()),
            format!("--file={}", file.display()),
        ];
        if fencing == Fencing::Fenced {
            arguments.push("--fenced".to_owned());
        }
        let mut process = Process::start(&name, &arguments, self.folder)?;
        let (orders, reports) = process.pipes()?;
        let mut worker = Worker { who, process, orders, reports: BufReader::new(reports).lines() };
        match worker.read_report(ORDER_TIMEOUT).await? {
            Report::Ready => Ok(worker),
            other => bail!("{name} started with an unexpected report: {other:?}"),
        }
    }
}

impl RunningRound<'_> {
    /// A acquires the lock, writes and is frozen. Returns its token.
    ///
    /// The order for A's next write is already in its pipe, so A writes as soon as it continues.
    async fn write_and_freeze_a(&mut self, a: &mut Worker) -> anyhow::Result<u64> {
        let token = self.acquire(a, ORDER_TIMEOUT).await?;
        sleep(STEP_PAUSE).await;
        self.write(a, "A1", token).await?;
        sleep(STEP_PAUSE).await;
        a.process.stop().await?;
        self.record(Actor::A, EventKind::Stopped);
        a.send_order(&Order::Write { text: "A2".to_owned() }).await?;
        Ok(token)
    }

    /// B waits, gets the lock when A's lease expires, claims the file and writes. Returns its token.
    async fn run_b(&mut self, b: &mut Worker, token_a: u64) -> anyhow::Result<u64> {
        sleep(STEP_PAUSE).await;
        b.send_order(&Order::Acquire).await?;
        if self.wait_for_queue(token_a).await? {
            self.record(Actor::B, EventKind::Queued);
        }
        // A's lease ends about one TTL after its last keepalive. The timeout is much longer, to allow for slow machines.
        let limit = self.setup.ttl * 3 + ORDER_TIMEOUT;
        let Report::Acquired { token } = b.read_report(limit).await? else {
            bail!("worker B didn't get the lock")
        };
        let granted = self.elapsed();
        self.record_expiry(token_a, granted).await?;
        self.events.push(Event { at: granted, who: Actor::B, what: EventKind::Acquired { token } });
        match b.ask(&Order::Claim, ORDER_TIMEOUT).await? {
            Report::Claimed { lowest_accepted } => {
                self.record(Actor::B, EventKind::Claimed { lowest_accepted });
            }
            Report::NothingToClaim => self.record(Actor::B, EventKind::NothingToClaim),
            other => bail!("worker B could not claim: {other:?}"),
        }
        sleep(STEP_PAUSE).await;
        self.write(b, "B1", token).await?;
        Ok(token)
    }

    /// A continues with its late write and then tries to release the lock.
    async fn resume_a(&mut self, a: &mut Worker, token_b: u64) -> anyhow::Result<()> {
        a.process.resume()?;
        self.record(Actor::A, EventKind::Continued);
        // The order for this write was sent while A was frozen.
        let report = a.read_report(ORDER_TIMEOUT).await?;
        self.record_write(Actor::A, "A2", report, token_b)?;
        match a.ask(&Order::Release, ORDER_TIMEOUT).await? {
            Report::ReleaseRefused { reason, superseded_by } => {
                self.record(Actor::A, EventKind::ReleaseRefused { reason, superseded_by });
            }
            other => bail!("the late release of worker A didn't fail: {other:?}"),
        }
        let view = self.setup.client.get_lock(&self.setup.lock).await?;
        match current_token(&view) {
            Some(token) if token == token_b => {
                self.record(Actor::Server, EventKind::StillHeld { by: Actor::B, token });
                Ok(())
            }
            other => bail!("after the late release the lock is held under token {other:?}, not {token_b}"),
        }
    }

    async fn acquire(&mut self, worker: &mut Worker, limit: Duration) -> anyhow::Result<u64> {
        match worker.ask(&Order::Acquire, limit).await? {
            Report::Acquired { token } => {
                self.record(worker.who, EventKind::Acquired { token });
                Ok(token)
            }
            other => bail!("worker {} could not acquire: {other:?}", worker.who.word()),
        }
    }

    async fn write(&mut self, worker: &mut Worker, text: &str, newest: u64) -> anyhow::Result<()> {
        let report = worker.ask(&Order::Write { text: text.to_owned() }, ORDER_TIMEOUT).await?;
        self.record_write(worker.who, text, report, newest)
    }

    /// Records a write. It is stale if its token is below `newest`, which the cluster granted before the write.
    fn record_write(&mut self, who: Actor, text: &str, report: Report, newest: u64) -> anyhow::Result<()> {
        let text = text.to_owned();
        let what = match report {
            Report::Wrote { token, lowest_accepted } => {
                EventKind::Wrote { text, token, lowest_accepted, stale: token < newest }
            }
            Report::Refused { token, lowest_accepted } if self.fencing == Fencing::Fenced => {
                EventKind::Refused { text, token, lowest_accepted }
            }
            other => bail!("worker {} could not write {text}: {other:?}", who.word()),
        };
        self.record(who, what);
        Ok(())
    }

    /// Waits until B is in the queue. Returns false if B already has the lock, because the machine is slow.
    async fn wait_for_queue(&self, token_a: u64) -> anyhow::Result<bool> {
        let deadline = Instant::now() + ORDER_TIMEOUT;
        loop {
            let view = self.setup.client.get_lock(&self.setup.lock).await?;
            if !view.queue.is_empty() {
                return Ok(true);
            }
            if current_token(&view).is_some_and(|token| token != token_a) {
                return Ok(false);
            }
            if Instant::now() >= deadline {
                bail!("worker B didn't queue within {ORDER_TIMEOUT:?}");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Records when A's hold expired, according to the cluster.
    ///
    /// The cluster reports a wall-clock time, while the other events use a monotonic clock. The wall clock can jump, so the
    /// time is clamped between the previous event and `granted`, the time at which B got the lock.
    async fn record_expiry(&mut self, token: u64, granted: Duration) -> anyhow::Result<()> {
        let view = self.setup.client.get_lock(&self.setup.lock).await?;
        let previous = view.previous.context("the cluster doesn't remember who held the lock before B")?;
        if previous.token != token || previous.ended() != v1::EndReason::Expired {
            bail!(
                "expected an expired hold before B's, but found token {} with the end reason {:?}",
                previous.token,
                previous.ended()
            );
        }
        let ago = Duration::from_micros(SystemClock.wall_micros().saturating_sub(previous.ended_at_us));
        let earliest = self.events.last().map_or(Duration::ZERO, |event| event.at);
        let at = self.elapsed().saturating_sub(ago).clamp(earliest, granted);
        self.events.push(Event { at, who: Actor::Server, what: EventKind::Expired { token } });
        Ok(())
    }

    fn elapsed(&self) -> Duration {
        SystemClock.now().since(self.began)
    }

    fn record(&mut self, who: Actor, what: EventKind) {
        self.events.push(Event { at: self.elapsed(), who, what });
    }
}

impl Worker {
    async fn send_order(&mut self, order: &Order) -> anyhow::Result<()> {
        let line = format!("{}\n", serde_json::to_string(order)?);
        let sent = timeout(ORDER_TIMEOUT, self.orders.write_all(line.as_bytes())).await;
        sent.map_err(anyhow::Error::from)
            .and_then(|sent| Ok(sent?))
            .context("could not send an order to a worker")
    }

    async fn read_report(&mut self, limit: Duration) -> anyhow::Result<Report> {
        let name = self.process.name().to_owned();
        let line = match timeout(limit, self.reports.next_line()).await {
            Ok(line) => line?,
            Err(_) => bail!("{name} reported nothing within {limit:?}"),
        };
        let Some(line) = line else {
            self.process.check()?;
            bail!("{name} closed its pipe");
        };
        match serde_json::from_str(&line).with_context(|| format!("could not read the report of {name}"))? {
            Report::Failed { message } => bail!("{name}: {message}"),
            report => Ok(report),
        }
    }

    async fn ask(&mut self, order: &Order, limit: Duration) -> anyhow::Result<Report> {
        self.send_order(order).await?;
        self.read_report(limit).await
    }

    /// Closes stdin of the worker, which ends it.
    async fn end(self) -> anyhow::Result<()> {
        drop(self.orders);
        self.process.end(ORDER_TIMEOUT).await?;
        Ok(())
    }
}

/// Returns the token of the current holder.
fn current_token(lock: &v1::Lock) -> Option<u64> {
    lock.slots.iter().find_map(|slot| Some(slot.held.as_ref()?.token))
}

fn read(file: &PathBuf) -> anyhow::Result<Vec<Line>> {
    let text = fs::read_to_string(file).with_context(|| format!("could not read {}", file.display()))?;
    text.lines()
        .map(|line| Line::decode(line).with_context(|| format!("the file has an unexpected line: {line:?}")))
        .collect()
}
