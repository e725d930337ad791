//! Tests a resource that verifies sequencers with public keys that it fetches from the nodes over HTTP.
//!
//! A sequencer with an unknown key ID makes the resource fetch the keys again. An attacker sends many such sequencers, and the
//! leader changes meanwhile. The resource must limit its fetches, and keep accepting valid sequencers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use palisade_client::Session;
use palisade_core::ids::ClusterId;
use palisade_core::mode::Mode;
use palisade_core::sequencer_text;
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::keys::{KeyRefresh, KeySet, RefreshTiming};
use palisade_fence::verifier::Verifier;
use palisade_testkit::live::{Live, eventually, name, soon};

/// How often the resource fetches the keys: at most every 500 ms, and at least every 2 s.
const REFRESH_TIMING: RefreshTiming =
    RefreshTiming { min_pause: Duration::from_millis(500), max_age: Duration::from_secs(2) };
const NODES: usize = 3;
/// Each thread sleeps for this time after each sequencer, so that the nodes get enough CPU time.
const PAUSE: Duration = Duration::from_millis(1);

/// A resource that gets valid and forged sequencers all the time.
struct Resource {
    verifier: Arc<Verifier>,
    refresh: KeyRefresh,
    sequencers: Mutex<Vec<String>>,
    verified: AtomicU64,
    forged: AtomicU64,
    is_done: AtomicBool,
}

impl Resource {
    /// Creates a resource that fetches keys from the nodes in turn, since some of them may be down.
    fn new(live: &Live, cluster: ClusterId) -> Self {
        let verifier = Arc::new(Verifier::new(cluster, KeySet::default()));
        let runtime = tokio::runtime::Handle::current();
        let nodes: Vec<_> = (0..NODES).map(|node| live.http_as(node, None)).collect();
        let mut attempts = 0;
        let fetch = move || {
            attempts += 1;
            let answer = runtime.block_on(nodes[attempts % NODES].get("/.well-known/jwks.json"))?;
            KeySet::from_jwks(&answer.body).ok()
        };
        let refresh = KeyRefresh::start(Arc::clone(&verifier), REFRESH_TIMING, fetch).unwrap();
        Self {
            verifier,
            refresh,
            sequencers: Mutex::default(),
            verified: AtomicU64::new(0),
            forged: AtomicU64::new(0),
            is_done: AtomicBool::new(false),
        }
    }

    /// Verifies a sequencer, as a service does with each request.
    fn serve(&self, sequencer: &str) -> Result<(), FenceError> {
        let verified = self.verifier.verify(sequencer).map(drop);
        if let Err(FenceError::UnknownKey { .. }) = &verified {
            self.refresh.request_refresh();
        }
        verified
    }

    /// Verifies valid sequencers until the test ends.
    fn verify_until_done(&self) {
        while !self.is_done.load(Ordering::Acquire) {
            let sequencers = self.sequencers.lock().unwrap().clone();
            for sequencer in &sequencers {
                self.serve(sequencer).unwrap();
                self.verified.fetch_add(1, Ordering::Relaxed);
                thread::sleep(PAUSE);
            }
        }
    }

    /// Sends forged sequencers until the test ends. Each one names another unknown key.
    fn forge_until_done(&self, cluster: ClusterId) {
        let attacker = SigningCluster::new(9);
        let mut statement = attacker.statement("orders", 0, Mode::Exclusive, 90);
        statement.cluster = cluster;
        while !self.is_done.load(Ordering::Acquire) {
            let count = self.forged.fetch_add(1, Ordering::Relaxed);
            let mut header = attacker.header();
            header.kid = format!("forged-{count}");
            let refused = self.serve(&attacker.sign(&header, &statement));
            assert!(
                matches!(&refused, Err(FenceError::UnknownKey { kid }) if *kid == header.kid),
                "{refused:?}"
            );
            thread::sleep(PAUSE);
        }
    }
}

/// Acquires and releases the lock. Returns the sequencer, whose signature stays valid, and the ID of its key.
async fn new_sequencer(session: &Session) -> (String, String) {
    let guard = soon("a grant", session.lock(name("orders")).with_sequencer().acquire()).await.unwrap();
    let sequencer = guard.sequencer().await.unwrap();
    guard.release().await.unwrap();
    let kid = sequencer_text::parse(&sequencer).unwrap().header.kid;
    (sequencer, kid)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_keys_cause_few_fetches_and_no_wrong_rejections() {
    let mut live = Live::start(NODES).await;
    let cluster = live.cluster.key().cluster_id();
    let session = live.client(Duration::from_secs(60)).open_session().await.unwrap();
    let (first, _) = new_sequencer(&session).await;
    // The resource starts without keys, and fetches them when the first sequencer arrives.
    let resource = Arc::new(Resource::new(&live, cluster));
    assert!(matches!(resource.serve(&first), Err(FenceError::UnknownKey { .. })));
    eventually("the resource has the key", async || (resource.verifier.keys().len() == 1).then_some(()))
        .await;

    let began = Instant::now();
    let before = resource.refresh.fetches();
    let threads: Vec<_> = (0..4)
        .map(|at| {
            let resource = Arc::clone(&resource);
            thread::spawn(move || match at {
                0 => resource.forge_until_done(cluster),
                _ => resource.verify_until_done(),
            })
        })
        .collect();
    let mut key_ids = BTreeSet::new();
    for _ in 0..NODES {
        let (sequencer, kid) = new_sequencer(&session).await;
        key_ids.insert(kid);
        resource.sequencers.lock().unwrap().push(sequencer);
        let (leader, term) = live.leader_and_term().await;
        live.cluster.kill(leader);
        live.leader_after(term).await;
        live.cluster.start_node(leader).unwrap();
        live.node_ready(leader).await;
    }
    let verified = resource.verified.load(Ordering::Relaxed);
    eventually("sequencers of all leaders have been verified", async || {
        (resource.verified.load(Ordering::Relaxed) > verified + 1_000).then_some(())
    })
    .await;
    resource.is_done.store(true, Ordering::Release);
    for thread in threads {
        thread.join().expect("valid sequencers are accepted and forged ones are rejected");
    }
    assert_eq!(key_ids.len(), 1, "all leaders must sign with the same key: {key_ids:?}");

    let (fetches, elapsed) = (resource.refresh.fetches() - before, began.elapsed());
    // One fetch after each pause, and one more at each end of the measured time.
    let fetches_max = elapsed.as_millis() / REFRESH_TIMING.min_pause.as_millis() + 2;
    let (verified, forged) =
        (resource.verified.load(Ordering::Relaxed), resource.forged.load(Ordering::Relaxed));
    println!("{elapsed:?}: {verified} verified, {forged} forged, {fetches} fetches, {fetches_max} allowed");
    assert!(u128::from(fetches) <= fetches_max, "{fetches} fetches in {elapsed:?}");
    assert!(forged > 100, "{forged}");
    assert_eq!(resource.verifier.keys().len(), 1);
}
