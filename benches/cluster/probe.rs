//! Measures the latency that an ordinary client sees while a benchmark loads the cluster. The *probe* is such a client: it
//! makes requests at a fixed rate and records how long each takes.
//!
//! It has its own thread and connection, so its requests don't queue behind those of the load in this process. It sends
//! each request without waiting for earlier ones, and the latency counts from the time when the request was due. So a stall
//! of the cluster shows in all requests that were due meanwhile, not just in one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures_util::future::try_join_all;
use palisade_client::{Client, ClientConfig, Session, SessionState};
use palisade_testkit::measure::Latencies;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use super::nodes::lock;

/// The time between two requests.
const PERIOD: Duration = Duration::from_millis(10);
/// Number of locks that the probe uses in turn. With a single lock, a request would have to wait until a slow earlier
/// request has released it.
pub(crate) const LOCKS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    /// Acquires and releases a lock.
    Cycle,
    /// Renews a session's lease.
    KeepAlive,
}

pub(crate) struct Probe {
    shared: Arc<Shared>,
    thread: JoinHandle<Result<()>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The time when each request was due, and its latency.
    requests: Mutex<Vec<(Instant, Duration)>>,
}

impl Probe {
    /// Opens `sessions` sessions, and lets them make requests in turn.
    pub(crate) fn start(config: ClientConfig, sessions: usize, request: Request) -> Self {
        let shared = Arc::new(Shared::default());
        let probing = shared.clone();
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(probe(config, sessions, request, &probing))
        });
        Self { shared, thread }
    }

    /// Returns the latencies of all requests that have been due since `from`.
    pub(crate) fn since(&self, from: Instant) -> Latencies {
        let mut latencies = Latencies::default();
        let requests = self.shared.requests.lock();
        requests.iter().filter(|(due, _)| *due >= from).for_each(|(_, took)| latencies.record(*took));
        latencies
    }

    /// Returns the highest latency of the requests that were in flight at any time between `from` and `to`.
    pub(crate) fn worst(&self, from: Instant, to: Instant) -> Duration {
        let requests = self.shared.requests.lock();
        let during = requests.iter().filter(|(due, took)| *due < to && *due + *took > from);
        during.map(|(_, took)| *took).max().unwrap_or_default()
    }

    /// Ends the probe. Fails if it has lost a session.
    pub(crate) async fn end(self) -> Result<()> {
        self.shared.stop.store(true, SeqCst);
        let ended = tokio::task::spawn_blocking(|| self.thread.join()).await?;
        ended.map_err(|_| anyhow!("the probe panicked"))?
    }
}

async fn probe(config: ClientConfig, sessions: usize, request: Request, shared: &Arc<Shared>) -> Result<()> {
    let client = Client::new(config)?;
    let sessions = try_join_all((0..sessions).map(|_| client.open_session())).await?;
    let (mut ticks, mut running) = (interval(PERIOD), JoinSet::new());
    for (number, session) in sessions.iter().cycle().enumerate() {
        // The time when this tick was due, even if it comes late.
        let due = ticks.tick().await;
        if shared.stop.load(SeqCst) {
            break;
        }
        let (session, shared) = (session.clone(), shared.clone());
        running.spawn(async move {
            if let Err(error) = send_request(&session, request, number % LOCKS).await {
                eprintln!("a request of the probe failed: {error:#}");
            }
            shared.requests.lock().push((due, due.elapsed()));
        });
        while running.try_join_next().is_some() {}
    }
    running.join_all().await;
    let lost = sessions.iter().filter(|session| session.state() != SessionState::Active).count();
    ensure!(lost == 0, "the probe lost {lost} sessions");
    client.close().await;
    Ok(())
}

async fn send_request(session: &Session, request: Request, lock_number: usize) -> Result<()> {
    match request {
        Request::Cycle => {
            let guard = session.lock(lock(&format!("probe/{lock_number}"))?).acquire().await?;
            guard.release().await?;
        }
        Request::KeepAlive => session.renew_now().await?,
    }
    Ok(())
}
