//! Tests the Rust client on a secure cluster. It must work with a correct context, and explain the problem of a wrong one.

use std::time::Duration;

use palisade_client::watch::{Filter, From};
use palisade_client::{CallError, Client, ClientConfig, Context, OpenError, Slot};
use palisade_host::Host;
use palisade_server::ClusterKey;
use palisade_testkit::live::{Live, hold, name, soon};

/// Returns a client whose timeout is longer than any test. So an error can't come from the timeout.
pub(super) fn client_with_long_timeout(config: ClientConfig) -> Client {
    let hour = Duration::from_secs(3_600);
    Client::new(ClientConfig { request_timeout: hour, ttl: hour, ..config }).unwrap()
}

/// Checks that sessions, reads, unary calls, watches and floor watches all fail with this text.
pub(super) async fn assert_all_refused(context: Context, expected: &str) {
    let client = client_with_long_timeout(ClientConfig::from_context(context));
    let (lock, floors) = (name("a"), client.watch_floors_of(name("a")));
    let mut watch = client.watch(Filter::Lock(name("a")), From::Snapshot);
    let all = async {
        tokio::join!(
            client.open_session(),
            client.get_lock(&lock),
            client.status(true),
            watch.next(),
            floors.reached(0)
        )
    };
    let (opened, read, status, watched, floor) = soon("all calls fail", all).await;
    let opened = opened.unwrap_err();
    assert!(matches!(opened, OpenError::Refused { .. }) && opened.to_string().contains(expected), "{opened}");
    for error in [read.unwrap_err(), status.unwrap_err(), watched.unwrap_err(), floor.unwrap_err()] {
        assert!(
            matches!(error, CallError::Refused { .. }) && error.to_string().contains(expected),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_connection_works_with_a_context() {
    let live = Live::start(3).await;
    let config = ClientConfig::from_context_file(live.context_file(&live.root_token())).unwrap();
    let client = client_with_long_timeout(config.clone());
    let session = soon("a session", client.open_session()).await.unwrap();
    let guard = hold(&session, "a").await;
    client.signed_floor(&name("a"), Slot(0), 0).await.unwrap();
    soon("a snapshot", client.watch(Filter::Lock(name("a")), From::Snapshot).next()).await.unwrap();
    soon("a floor", client.watch_floors_of(name("a")).reached(guard.token().get())).await.unwrap();
    // Debug output must not reveal the access token.
    assert!(!format!("{config:?} {client:?} {session:?} {guard:?}").contains(&live.root_token()));

    live.pause(live.leader().await).await;
    soon("the next leader releases the lock", guard.release()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_or_missing_authority_fails_every_call() {
    let live = Live::start(1).await;
    let authority = Some(ClusterKey::generate(&Host::system()).authority());
    assert_all_refused(Context { authority, ..live.root_context() }, "belongs to this cluster").await;
    let server_name = Some("another-name".to_owned());
    assert_all_refused(Context { server_name, ..live.root_context() }, "another-name").await;
    assert_all_refused(Context { endpoints: live.cluster.endpoints(), ..Context::default() }, "uses TLS")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_access_token_is_not_sent_to_a_node_without_tls() {
    let live = Live::start_insecure(1, &[]).await;
    let context =
        Context { authority: Some(live.cluster.key().authority()), ..live.context(&live.root_token()) };
    assert_all_refused(context.clone(), "runs without TLS").await;
    let error = Client::new(ClientConfig::from_context(Context { authority: None, ..context })).unwrap_err();
    assert!(error.to_string().contains("only sent over TLS"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_succeed_although_one_endpoint_is_wrong() {
    let live = Live::start(1).await;
    let mut context = live.root_context();
    // The first endpoint is the node's peer port. The client doesn't trust its certificate, and must try the next endpoint.
    context.endpoints.insert(0, live.cluster.nodes()[0].peer_address.clone());
    let client = client_with_long_timeout(ClientConfig::from_context(context));
    soon("a session", client.open_session()).await.unwrap();
    soon("the status", client.status(true)).await.unwrap();
}
