//! Tests that clients follow their cluster to new nodes, and never return to an earlier incarnation.
//!
//! A cluster gets a new incarnation when it is bootstrapped again, for example after its disks were lost. Nodes that come
//! back with the old disks have the earlier incarnation, and would grant locks with tokens that are too low.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use palisade_client::watch::{Filter, From};
use palisade_client::{
    CallError, Client, ClientConfig, Context, CredentialKind, LostReason, OpenError, Principal, SessionState,
    Watch,
};
use palisade_testkit::live::{Live, eventually, hold, name, soon};
use tokio::process::Command;
use tokio::time::timeout;

const TTL: Duration = Duration::from_secs(60);
/// A client tries all nodes several times in this time.
const TIME_FOR_ALL_NODES: Duration = Duration::from_secs(2);

async fn run(live: &Live, context: &Path, arguments: &[&str]) -> Output {
    soon("the program ends", Command::from(live.palisade_as(context)).args(arguments).output()).await.unwrap()
}

/// Runs a command under a lock. The command checks its sequencer.
async fn lock_and_check(live: &Live, context: &Path) {
    let arguments =
        ["--timeout=30s", "lock", "job", "--ttl=60s", "--", env!("CARGO_BIN_EXE_palisade"), "check"];
    let output = run(live, context, &arguments).await;
    assert!(output.status.success(), "{output:?}");
}

/// Acquires the lock `x` in a new session, and returns the token.
async fn next_token(client: &Client) -> u64 {
    eventually("a grant", async || {
        let session = client.open_session().await.ok()?;
        let guard = session.lock(name("x")).acquire().await.ok()?;
        let token = guard.token().get();
        guard.release().await.ok().map(|_| token)
    })
    .await
}

/// Reads from a watch until it has passed the grant with this token. With 0, it only waits until the watch has a position.
async fn watch_until(watch: &mut Watch, token: u64) {
    eventually("the watch has the grant", async || {
        watch.next().await.ok()?;
        watch.position().filter(|position| position.index >= token)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_contexts_survive_replacing_all_nodes() {
    let mut live = Live::start(3).await;
    let (client, client_of_n1, context) = (live.client(TTL), live.client_of(0), live.root_context_file());
    let session = client.open_session().await.unwrap();
    let held = hold(&session, "held").await;
    let mut watch = client.watch(Filter::Lock(name("x")), From::Now);
    let floors = client.watch_floors_of(name("x"));
    watch_until(&mut watch, next_token(&client_of_n1).await).await;

    for old in 0..3 {
        let new = live.join_node().await;
        let remove = ["admin", "remove-node", &live.cluster.nodes()[old].name];
        eventually("the node is removed", async || {
            run(&live, &context, &remove).await.status.success().then_some(())
        })
        .await;
        live.cluster.kill(old);
        // The CLI saves the members that it learns in a file. By now, the file must list the node that joined one step earlier.
        let saved = std::fs::read_to_string(Context::nodes_file(&context)).unwrap();
        assert!(old == 0 || saved.contains(live.address(new - 1)), "{saved}");
    }

    lock_and_check(&live, &context).await;
    let token = next_token(&client).await;
    watch_until(&mut watch, token).await;
    soon("the floor watch has the grant", floors.reached(token)).await.unwrap();
    eventually("a unary call succeeds", async || client.keys().await.ok()).await;
    held.release().await.unwrap();
    // This client is configured to use only n1, which is gone.
    assert!(matches!(client_of_n1.keys().await, Err(CallError::Unavailable { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_stream_learns_of_a_new_member() {
    let mut live = Live::start(1).await;
    let client = live.client(TTL);
    next_token(&client).await;
    let mut watch = client.watch(Filter::Lock(name("x")), From::Now);
    // The only voter stays the leader, so the client has no reason to connect again.
    let new = live.join_node().await;
    eventually("the client knows the new node", async || {
        // This switches the watch to the next node that the client knows.
        watch.move_on();
        (watch.endpoint() == live.address(new)).then_some(())
    })
    .await;
}

/// Kills all nodes, and exchanges their data directories with those that the previous call has put aside. After the first call,
/// the nodes have no data, so `init` creates a new incarnation.
fn exchange_disks(live: &mut Live) {
    live.cluster.kill_all();
    for node in 0..3 {
        let current = live.cluster.data_directory(node);
        let [aside, moving] = ["aside", "moving"].map(|extension| current.with_extension(extension));
        std::fs::rename(&current, &moving).unwrap();
        if aside.exists() {
            std::fs::rename(&aside, &current).unwrap();
        }
        std::fs::rename(&moving, &aside).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_old_nodes_with_a_quorum_cannot_win_clients_back() {
    let mut live = Live::start(3).await;
    let context = live.root_context_file();
    let config = ClientConfig::from_context(live.root_context());
    let client = Client::new(ClientConfig { request_timeout: TIME_FOR_ALL_NODES, ..config }).unwrap();
    let mut watch = client.watch(Filter::Lock(name("x")), From::Now);
    watch_until(&mut watch, 0).await;

    exchange_disks(&mut live);
    live.cluster.start_all().unwrap();
    live.init().await;
    let new_token = next_token(&client).await;
    let new_base = live.status(0).await.unwrap().token_base;
    watch_until(&mut watch, new_token).await;
    lock_and_check(&live, &context).await;

    // Two nodes start with their old disks, and form a majority of the old incarnation. No running node knows the new
    // incarnation, so they grant locks to a new client. Clients that have seen the new incarnation must
    // refuse to use them.
    exchange_disks(&mut live);
    (0..2).for_each(|node| live.cluster.start_node(node).unwrap());
    next_token(&live.client(TTL)).await;
    assert!(live.status(0).await.unwrap().token_base < new_base);
    watch.move_on();
    let floors = client.watch_floors_of(name("x"));
    let (session, update, floor, command) = tokio::join!(
        client.open_session(),
        timeout(TIME_FOR_ALL_NODES, watch.next()),
        timeout(TIME_FOR_ALL_NODES, floors.reached(0)),
        run(&live, &context, &["--timeout=2s", "lock", "job", "--", "true"]),
    );
    assert!(matches!(session, Err(OpenError::Unavailable { .. })), "{session:?}");
    assert!(!matches!(update, Ok(Ok(_))), "{update:?}");
    assert!(floor.is_err(), "{floor:?}");
    assert!(!command.status.success(), "{command:?}");
    let status = run(&live, &context, &["status", "--endpoints", live.address(0)]).await;
    assert!(!status.status.success(), "{status:?}");
    eventually("the error names the reason", async || {
        client.status(true).await.unwrap_err().to_string().contains("earlier incarnation").then_some(())
    })
    .await;

    // When the nodes of the new incarnation are back, the same client and watches continue.
    exchange_disks(&mut live);
    live.cluster.start_all().unwrap();
    let last_token = next_token(&client).await;
    assert!(last_token > new_token);
    watch_until(&mut watch, last_token).await;
    soon("the floor watch has the grant", floors.reached(last_token)).await.unwrap();
}

/// The cluster loses all data, including the holder's principal, so the holder's access token no longer works. The holder must
/// still learn that its session is gone, long before its lease of 60 s ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_notices_that_the_cluster_lost_its_data() {
    let mut live = Live::start(1).await;
    let (root, worker) = (live.client(TTL), Principal::new("worker").unwrap());
    let added =
        root.add_principal(&worker, &["acquire x".parse().unwrap()], CredentialKind::AccessToken).await;
    let config = ClientConfig::from_context(live.context(&added.unwrap().access_token));
    let session = Client::new(ClientConfig { ttl: TTL, ..config }).unwrap().open_session().await.unwrap();
    let held = hold(&session, "x").await;

    live.cluster.wipe(0).unwrap();
    live.cluster.start_all().unwrap();
    live.init().await;
    eventually("the lock is lost", async || held.check().err()).await;
    assert_eq!(session.state(), SessionState::Lost(LostReason::Unknown));
}
