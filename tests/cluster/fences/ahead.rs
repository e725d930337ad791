//! Tests early fencing: once all resources have confirmed that they reject the old token, the lock-delay ends early.

use std::sync::Arc;
use std::time::{Duration, Instant};

use palisade_client::{Client, EarlyFencing, FloorToRaise, FloorWatch};
use palisade_core::ids::{ClusterId, ResourceName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::trusted::TrustedToken;
use palisade_fence::verifier::Verifier;
use palisade_testkit::live::{Live, WAIT, acquire, assert_in_time, eventually, name, open_session, soon};
use tempfile::TempDir;
use tokio::sync::watch;

use super::prefix;

/// The TTL of the holder's session.
const TTL: Duration = Duration::from_secs(2);
/// A lock-delay that outlasts the test's wait for the lock, unless a confirmation ends it early.
const LONG_DELAY: Duration = Duration::from_secs(60);
/// The limit from the last contact with the old holder until the next grant.
const GRANTED_WITHIN: Duration = Duration::from_secs(17);
const LOCK: &str = "ahead/orders";

/// A resource that stores its high-water marks in a file.
struct Database {
    fence: Fence<FileResource>,
    verifier: Verifier,
}

impl Database {
    async fn new(client: &Client, resource: FileResource) -> Arc<Self> {
        let cluster: ClusterId = client.status(false).await.unwrap().cluster_id.parse().unwrap();
        let keys = KeySet::from_jwks(&client.keys().await.unwrap()).unwrap();
        let fence = Fence::new(resource, Scope::new(cluster, name(LOCK)));
        Arc::new(Self { fence, verifier: Verifier::new(cluster, keys) })
    }

    fn raise_to_floor(&self, floor: &FloorToRaise) -> Result<(), FenceError> {
        let signed = self.verifier.floor(&floor.signed)?;
        assert!(signed.statement().floor >= floor.floor);
        self.fence.raise_to_floor(&signed).map(drop)
    }

    fn rejects(&self, token: u64) -> bool {
        let late = TrustedToken::exclusive(name(LOCK), Token::new(token).unwrap());
        self.fence.claim(&late).is_err_and(|error| error.is_stale())
    }
}

/// Starts early fencing: the database raises its high-water marks to the floors of the watch, and the client confirms that.
fn start_early_fencing(database: &Arc<Database>, client: &Client, floor_watch: &FloorWatch) -> EarlyFencing {
    let database = database.clone();
    client.early_fencing(ResourceName::new("orders-db").unwrap(), floor_watch, move |floor| {
        let raised = database.raise_to_floor(&floor);
        async move { raised }
    })
}

/// Acquires the lock with this lock-delay, and then sends no keepalives, like a crashed holder. Returns the token, and the time
/// at which the acquire request was sent.
async fn acquire_and_crash(live: &Live, node: usize, delay: Duration) -> (u64, Instant) {
    let mut raw = live.raw(node).await;
    let session = open_session(live.channel(node), TTL, "crashed").await;
    raw.bind(&session).await;
    let mut request = acquire(1, LOCK, WAIT);
    request.locks[0].lock_delay_ms = Some(u64::try_from(delay.as_millis()).unwrap());
    request.locks[0].fenced_by = vec!["orders-db".to_owned()];
    // Measure from before the request: it renews the lease when it arrives, which can be long before the response.
    let sent = Instant::now();
    (raw.granted(session.id, request).await.parts[0].token, sent)
}

/// Waits for the lock, and returns the time from `since` to the grant.
async fn granted_after(client: &Client, since: Instant) -> Duration {
    let session = client.open_session().await.unwrap();
    let guard = soon("the lock is granted", session.lock(name(LOCK)).acquire()).await.unwrap();
    let took = since.elapsed();
    guard.release().await.unwrap();
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_floor_ends_the_lock_delay_early() {
    let live = Live::start(3).await;
    let (client, directory) = (live.client(Duration::from_secs(60)), TempDir::new().unwrap());
    let floor_watch = client.watch_floors(&prefix("ahead/"));
    let database =
        Database::new(&client, FileResource::create(directory.path().join("orders")).unwrap()).await;
    let _early_fencing = start_early_fencing(&database, &client, &floor_watch);
    let (stale, crashed) = acquire_and_crash(&live, live.leader().await, LONG_DELAY).await;
    let took = granted_after(&client, crashed).await;
    assert_in_time("the next grant", took, GRANTED_WITHIN);
    assert!(database.rejects(stale), "the resource must reject the old token before the grant");
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_confirmation_the_full_lock_delay_applies() {
    let live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let delay = Duration::from_secs(3);
    let (_, crashed) = acquire_and_crash(&live, live.leader().await, delay).await;
    let took = granted_after(&client, crashed).await;
    assert!(took >= TTL + delay, "granted {took:?} after the last contact with the old holder");
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmation_works_after_restart_and_leader_change() {
    let mut live = Live::start(3).await;
    let (client, directory) = (live.client(Duration::from_secs(60)), TempDir::new().unwrap());
    let floor_watch = client.watch_floors(&prefix("ahead/"));
    let path = directory.path().join("orders");
    let database = Database::new(&client, FileResource::create(&path).unwrap()).await;
    // The resource crashes and restarts. Its first process stores the floor, and ends before it can confirm the floor to the
    // cluster.
    let (raised, was_raised) = watch::channel(0_u32);
    let (first, raised) = (database.clone(), Arc::new(raised));
    let early_fencing =
        client.early_fencing(ResourceName::new("orders-db").unwrap(), &floor_watch, move |floor| {
            let outcome = first.raise_to_floor(&floor);
            raised.send_modify(|count| *count += 1);
            async move {
                outcome?;
                std::future::pending::<Result<(), FenceError>>().await
            }
        });
    let (leader, term) = live.leader_and_term().await;
    let (stale, crashed) = acquire_and_crash(&live, leader, LONG_DELAY).await;
    eventually("the floor is stored", async || (*was_raised.borrow() > 0).then_some(())).await;
    drop(early_fencing);
    drop((floor_watch, database));
    live.cluster.kill(leader);
    live.leader_after(term).await;
    // The second process learns from the snapshot of its watch which floors need a confirmation.
    let floor_watch = client.watch_floors(&prefix("ahead/"));
    let database = Database::new(&client, FileResource::open(&path).unwrap()).await;
    assert!(database.rejects(stale), "the stored floor must still apply");
    let _early_fencing = start_early_fencing(&database, &client, &floor_watch);
    let took = granted_after(&client, crashed).await;
    assert_in_time("the next grant", took, GRANTED_WITHIN);
    // A late or repeated confirmation has no effect.
    let resource = ResourceName::new("orders-db").unwrap();
    for _ in 0..2 {
        client
            .confirm_floor(&resource, &name(LOCK), Slot(0), Token::new(stale + 1_000).unwrap())
            .await
            .unwrap();
    }
    eventually("no confirmation is pending", async || {
        floor_watch.pending_for(&resource).is_empty().then_some(())
    })
    .await;
    client.close().await;
}
