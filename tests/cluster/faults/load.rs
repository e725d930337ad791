//! Keeps a cluster busy with clients that acquire and release locks, while a test injects faults.
//!
//! `Load` records every grant and release that the cluster acknowledges. After a fault, the test calls `Load::check` to verify
//! that the cluster hasn't lost any of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use palisade_client::{AcquireError, Client, LockGuard, ReleaseError};
use palisade_core::ids::AcquisitionId;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, holder, name};
use tokio::task::JoinSet;

/// Much longer than a failover, so no session expires.
const TTL: Duration = Duration::from_secs(60);
/// The lock for which all workers compete.
const CONTENDED: &str = "load/shared";

/// What the cluster has acknowledged to the clients.
#[derive(Debug, Default)]
struct Acknowledged {
    /// The lock and the token of each grant.
    grants: Vec<(String, u64)>,
    /// The last token of each lock.
    tokens: BTreeMap<String, u64>,
    /// The last 64 released acquisitions of each lock.
    released: BTreeMap<String, Vec<AcquisitionId>>,
    /// Descriptions of unexpected errors and of tokens that did not increase. The test fails if there are any.
    violations: Vec<String>,
}

impl Acknowledged {
    fn record_grant(&mut self, guard: &LockGuard) {
        let (lock, token) = (guard.lock().as_str().to_owned(), guard.token().get());
        self.grants.push((lock.clone(), token));
        if let Some(before) = self.tokens.insert(lock.clone(), token)
            && token <= before
        {
            self.violations.push(format!("{lock}: token {token} after {before}"));
        }
    }
}

/// The running clients. A *worker* acquires and releases locks all the time. A *keeper* acquires one lock and holds it until
/// the end of the test.
pub(crate) struct Load {
    client: Client,
    acknowledged: Arc<Mutex<Acknowledged>>,
    stop: Arc<AtomicBool>,
    workers: JoinSet<()>,
    kept: Vec<LockGuard>,
}

impl Load {
    /// Starts this many workers and keepers, each with its own session. A worker acquires its own lock twice, then the lock
    /// `CONTENDED` once, and so on.
    pub(crate) async fn start(live: &Live, workers: usize, keepers: usize) -> Self {
        let client = live.client(TTL);
        let mut load = Self {
            client,
            acknowledged: Arc::default(),
            stop: Arc::default(),
            workers: JoinSet::new(),
            kept: Vec::new(),
        };
        for keeper in 0..keepers {
            let session = load.client.open_session().await.unwrap();
            let guard = session.lock(name(&format!("load/kept/{keeper}"))).acquire().await.unwrap();
            load.acknowledged.lock().unwrap().record_grant(&guard);
            load.kept.push(guard);
        }
        for worker in 0..workers {
            let (client, acknowledged, stop) =
                (load.client.clone(), load.acknowledged.clone(), load.stop.clone());
            load.workers.spawn(async move { work(&client, worker, &acknowledged, &stop).await });
        }
        load.wait_for_progress().await;
        load
    }

    pub(crate) fn grant_count(&self) -> usize {
        self.acknowledged.lock().unwrap().grants.len()
    }

    /// Returns the lock and the token of each acknowledged grant.
    pub(crate) fn granted(&self) -> Vec<(String, u64)> {
        self.acknowledged.lock().unwrap().grants.clone()
    }

    /// Waits until the cluster has granted locks that were requested after this call.
    pub(crate) async fn wait_for_progress(&self) {
        // Each worker has at most one request in flight now. So if there are more new grants than workers, some of them belong
        // to requests that were sent after this point.
        let enough = self.grant_count() + 2 * self.workers.len() + 10;
        eventually("the workers make progress", async || (self.grant_count() >= enough).then_some(())).await;
    }

    /// Checks that keepers hold their locks under the same token, and that released locks have stayed released.
    pub(crate) async fn check(&self) {
        for guard in &self.kept {
            let view = self.client.get_lock(guard.lock()).await.unwrap();
            let (acquisition, token) = holder(&view).unwrap_or_else(|| panic!("not held: {view:?}"));
            assert_eq!(acquisition.session, guard.acquisition().session.0, "{view:?}");
            assert_eq!(acquisition.number, guard.acquisition().number.0, "{view:?}");
            assert_eq!(token, guard.token().get(), "{view:?}");
            guard.check().unwrap();
        }
        let released = self.acknowledged.lock().unwrap().released.clone();
        for (lock, acquisitions) in released {
            let view = self.client.get_lock(&name(&lock)).await.unwrap();
            if let Some((holder, _)) = holder(&view) {
                let back = acquisitions
                    .iter()
                    .any(|gone| (gone.session.0, gone.number.0) == (holder.session, holder.number));
                assert!(!back, "a released hold is back: {view:?}");
            }
        }
        let acknowledged = self.acknowledged.lock().unwrap();
        assert!(acknowledged.violations.is_empty(), "{:?}", acknowledged.violations);
    }

    /// Stops the workers, checks that their locks are free, and releases the locks of the keepers.
    pub(crate) async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let all = async {
            while let Some(ended) = self.workers.join_next().await {
                ended.expect("no worker panics");
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, all).await.expect("the workers end");
        self.check().await;
        let locks = self.acknowledged.lock().unwrap().released.keys().cloned().collect::<Vec<_>>();
        for lock in locks {
            let view = self.client.get_lock(&name(&lock)).await.unwrap();
            assert_eq!(holder(&view), None, "{view:?}");
        }
        for guard in self.kept {
            guard.release().await.unwrap();
        }
        self.client.close().await;
    }
}

async fn work(client: &Client, worker: usize, acknowledged: &Mutex<Acknowledged>, stop: &AtomicBool) {
    let session = client.open_session().await.unwrap();
    let own = format!("load/own/{worker}");
    for round in 0_usize.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let lock = if round % 3 == 2 { CONTENDED } else { &own };
        let guard = match session.lock(name(lock)).acquire().await {
            Ok(guard) => guard,
            // The client didn't learn the outcome in time, so it cancels the request in the background.
            Err(AcquireError::Unavailable { .. }) => continue,
            Err(error) => {
                acknowledged.lock().unwrap().violations.push(format!("{lock}: {error}"));
                return;
            }
        };
        acknowledged.lock().unwrap().record_grant(&guard);
        let acquisition = guard.acquisition();
        match guard.release().await {
            Ok(_) => {
                let mut acknowledged = acknowledged.lock().unwrap();
                let gone = acknowledged.released.entry(lock.to_owned()).or_default();
                gone.push(acquisition);
                // Later grants of the same lock prove that older releases took effect.
                if gone.len() > 64 {
                    gone.remove(0);
                }
            }
            Err(ReleaseError::Unavailable) => {}
            Err(error) => {
                acknowledged.lock().unwrap().violations.push(format!("{lock}: {error}"));
                return;
            }
        }
    }
}
