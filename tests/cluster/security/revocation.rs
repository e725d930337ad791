//! Tests that only valid access tokens are accepted: after renewals, revocations and restarts, and at nodes that are behind.
//!
//! A *renewal* here replaces the access token of a principal. The HTTP call `renew` is unrelated: it renews a session's lease.

use std::time::Duration;

use futures_util::stream::pending;
use palisade_client::{Client, CredentialKind};
use palisade_host::Host;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_server::ClusterKey;
use palisade_testkit::live::{Live, eventually, name, new_key};
use serde_json::json;
use tonic::{Code, Streaming};

use super::principals::{HOUR, WORKER, add, call, end_of, lock_as, principal, start_with_worker};

/// Returns the HTTP status of a call that the node answers without the leader.
async fn status_at(live: &Live, node: usize, token: &str) -> u16 {
    call(live, node, Some(token), "get_status", json!({ "local": true })).await.status
}

async fn open_stream(live: &Live, node: usize, token: &str) -> Streaming<v1::ServerFrame> {
    let mut service = LockServiceClient::new(live.channel_as(node, Some(token)));
    eventually("a stream opens", async || service.stream(pending()).await.ok()).await.into_inner()
}

async fn renew(root: &Client, overlap: Duration) -> String {
    root.renew_principal(&principal(WORKER), CredentialKind::AccessToken, overlap).await.unwrap().access_token
}

#[tokio::test]
async fn missing_wrong_and_revoked_tokens_get_the_same_error() {
    let (live, root, revoked) = start_with_worker(1, &[]).await;
    let remove =
        v1::RevokePrincipalRequest { principal: WORKER.to_owned(), end_sessions: true, remove: true };
    root.revoke_principal(remove).await.unwrap();
    let valid = add(&root, WORKER, &[]).await;

    let missing = call(&live, 0, None, "get_status", json!({})).await;
    assert!(missing.status == 401 && missing.head.contains("www-authenticate: bearer"), "{missing:?}");
    let wrong =
        ["x".to_owned(), valid.replace(WORKER, "root"), ClusterKey::generate(&Host::system()).root_token()];
    for token in wrong.iter().chain([&revoked]) {
        let refused = call(&live, 0, Some(token), "get_status", json!({})).await;
        assert_eq!((refused.status, &refused.body), (401, &missing.body), "{token}");
    }
    let metrics = live.http_as(0, Some(&valid)).get("/metrics").await.unwrap().body;
    for (reason, count) in [("missing", 1), ("invalid", 3), ("revoked", 1)] {
        let line = format!("palisade_authentication_failures_total{{reason=\"{reason}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line} is missing in {metrics}");
    }

    let stranger = live.http_as(0, None);
    for path in ["/health", "/livez", "/readyz", "/.well-known/jwks.json"] {
        assert_eq!(stranger.get(path).await.unwrap().status, 200, "{path}");
    }
    for path in ["/metrics", "/v1/watch", "/v1/get%5Fstatus"] {
        assert_eq!(stranger.get(path).await.unwrap().status, 401, "{path}");
    }
    assert_eq!(
        stranger.get("/.well-known/authority.pem").await.unwrap().body,
        live.cluster.key().authority()
    );
    let mut health = tonic_health::pb::health_client::HealthClient::new(live.channel_as(0, None));
    health.check(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
}

#[tokio::test]
async fn revocation_ends_streams_and_survives_a_crash() {
    let (mut live, root, worker) = start_with_worker(3, &[]).await;
    lock_as(&live, &worker, "orders/1").await;
    let mut open = Vec::new();
    for node in 0..3 {
        let stream = open_stream(&live, node, &worker).await;
        let mut service = LockServiceClient::new(live.channel_as(node, Some(&worker)));
        open.push((stream, service.watch(v1::WatchRequest::default()).await.unwrap().into_inner()));
    }

    let revoked = live.palisade().args(["access", "revoke", WORKER, "--end-sessions"]).output().unwrap();
    assert!(revoked.status.success(), "{revoked:?}");
    for (node, (stream, watch)) in open.into_iter().enumerate() {
        assert_eq!([end_of(stream).await.code(), end_of(watch).await.code()], [Code::Unauthenticated; 2]);
        assert_eq!(status_at(&live, node, &worker).await, 401);
    }
    let lock = root.get_lock(&name("orders/1")).await.unwrap();
    assert!(!lock.held && lock.slots[0].lock_delay.is_some(), "{lock:?}");

    live.cluster.kill_all();
    live.cluster.start_all().unwrap();
    for node in 0..3 {
        assert_eq!(status_at(&live, node, &worker).await, 401);
    }
}

/// A follower is down during a renewal, and then starts without the other nodes. It can't know which access token is valid, so it
/// must respond to both with 503.
#[tokio::test]
async fn a_node_that_missed_a_renewal_waits_for_the_leader() {
    let (mut live, root, old) = start_with_worker(3, &[]).await;
    let [behind, _] = live.followers().await;
    lock_as(&live, &old, "orders/1").await;
    assert_eq!(status_at(&live, behind, &old).await, 200);
    live.cluster.kill(behind);
    let new = renew(&root, Duration::ZERO).await;
    live.cluster.kill_all();

    live.cluster.start_node(behind).unwrap();
    assert_eq!(status_at(&live, behind, &live.root_token()).await, 200, "root needs no quorum");
    for token in [&old, &new] {
        let response = live.http_as(behind, Some(token)).get("/v1/get_status?local=true").await.unwrap();
        assert_eq!(response.status, 503, "{response:?}");
    }
    live.cluster.start_all().unwrap();
    assert_eq!((status_at(&live, behind, &old).await, status_at(&live, behind, &new).await), (401, 200));
    // The leader usually responds to a renewal before a follower has applied it. The follower must accept the new access token
    // anyway.
    for _ in 0..10 {
        assert_eq!(status_at(&live, behind, &renew(&root, Duration::ZERO).await).await, 200);
    }
}

#[tokio::test]
async fn the_previous_token_is_valid_until_the_overlap_ends() {
    let (mut live, root, first) = start_with_worker(3, &[]).await;
    let key = lock_as(&live, &first, "orders/1").await;
    let second = renew(&root, HOUR).await;
    assert_eq!(call(&live, 0, Some(&first), "renew", json!({ "key": key })).await.status, 200);
    // For each valid access token, `key_ids` has the ID of the cluster key that issued it.
    assert_eq!(root.principals().await.unwrap()[0].key_ids, vec![live.cluster.key().key_ids().remove(0); 2]);

    let leader = live.leader().await;
    let node = (leader + 1) % 3;
    let stream = open_stream(&live, node, &second).await;
    let third = renew(&root, Duration::from_secs(1)).await;
    live.cluster.kill(leader);
    assert_eq!(end_of(stream).await.code(), Code::Unauthenticated);
    for (token, status) in [(first, 401), (second, 401), (third, 200)] {
        assert_eq!(call(&live, node, Some(&token), "renew", json!({ "key": key })).await.status, status);
    }
}

#[tokio::test]
async fn dropping_a_key_ends_its_streams_and_waiting_calls() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    lock_as(&live, &worker, "orders/1").await;
    let stream = open_stream(&live, 0, &live.root_token()).await;
    let mut service = LockServiceClient::new(live.channel_as(0, Some(&worker)));
    let request = v1::LockRequest {
        key: new_key(),
        lock: "orders/1".to_owned(),
        wait_ms: 60_000,
        ..Default::default()
    };
    let drop_key = async {
        eventually("the call waits", async || root.get_lock(&name("orders/1")).await.ok()?.queue.pop()).await;
        let mut key = live.cluster.key();
        // A rotation has three steps. The last one drops the old cluster key, which issued both access tokens.
        for _ in 0..3 {
            let ids = key.key_ids();
            let is_loaded = async || live.status(0).await.filter(|status| status.nodes[0].key_ids == ids);
            eventually("the node has read the file", is_loaded).await;
            key.rotate(&*Host::system().entropy);
            key.replace(&live.cluster.key_file()).unwrap();
        }
    };
    let (waited, ()) = tokio::join!(service.lock(request), drop_key);
    assert_eq!([waited.unwrap_err().code(), end_of(stream).await.code()], [Code::Unauthenticated; 2]);
}
