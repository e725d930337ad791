//! Acquires and releases a lock again and again in the background, and measures the longest gap between two grants.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use palisade_client::Client;
use palisade_core::ids::LockName;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::{cluster::Cluster, wait_until};

/// The longest allowed gap when one of three nodes fails. An election takes less than 1 s. A client with the default lease of
/// 10 s may need another 3 s to notice that its connection is dead. The rest is slack for a busy machine.
const INTERRUPTION_MAX: Duration = Duration::from_secs(5);
/// The pause between two grants.
const PAUSE: Duration = Duration::from_millis(10);
/// After this number of new grants, the cluster counts as recovered from a fault.
const GRANTS_AFTER_FAULT: usize = 20;

/// A client on the host that acquires and releases a lock all the time.
pub(crate) struct Grants {
    /// Time and token of each grant.
    grants: Arc<Mutex<Vec<(Instant, u64)>>>,
    task: JoinHandle<()>,
}

impl Grants {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let client = Client::new(cluster.config()).unwrap();
        let grants = Arc::default();
        let task = tokio::spawn(acquire_repeatedly(client, Arc::clone(&grants)));
        Self { grants, task }
    }

    fn count(&self) -> usize {
        assert!(!self.task.is_finished(), "the client has stopped");
        self.grants.lock().unwrap().len()
    }

    /// Waits until the client gets grants again.
    pub(crate) async fn wait_for_grants(&self) {
        let before = self.count();
        wait_until("there are new grants", async || self.count() >= before + GRANTS_AFTER_FAULT).await;
    }

    /// Checks that no gap between grants since the time `fault` has reached `INTERRUPTION_MAX`. Prints the longest gap.
    pub(crate) fn assert_no_long_gap_since(&self, fault: Instant, what: &str) {
        let grants = self.grants.lock().unwrap();
        // The interruption begins with the last grant before the fault.
        let before = grants.iter().rev().find(|(at, _)| *at <= fault).map_or(fault, |(at, _)| *at);
        let after = grants.iter().map(|(at, _)| *at).filter(|at| *at > fault);
        let times: Vec<_> = [before].into_iter().chain(after).chain([Instant::now()]).collect();
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        println!("{what}: the longest interruption of grants took {longest:.1?}");
        assert!(longest < INTERRUPTION_MAX, "{what}: no grant for {longest:?}");
    }

    /// Stops the client, and checks that all tokens increased.
    pub(crate) fn end(self) {
        self.task.abort();
        let grants = self.grants.lock().unwrap();
        assert!(
            grants.windows(2).all(|pair| pair[0].1 < pair[1].1),
            "a token was not higher than the previous one"
        );
        println!("{} grants in total", grants.len());
    }
}

async fn acquire_repeatedly(client: Client, grants: Arc<Mutex<Vec<(Instant, u64)>>>) {
    let lock = LockName::new("grants").unwrap();
    loop {
        let Ok(session) = client.open_session().await else { continue };
        // After an error, the client starts again with a new session.
        while let Ok(guard) = session.lock(lock.clone()).lock_delay(Duration::ZERO).acquire().await {
            grants.lock().unwrap().push((Instant::now(), guard.token().get()));
            let _ = guard.release().await;
            sleep(PAUSE).await;
        }
    }
}
