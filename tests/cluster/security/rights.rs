//! Tests that a principal can use only its own locks and sessions, up to its limits.

use std::os::unix::fs::PermissionsExt;

use palisade_client::AcquireError;
use palisade_proto::v1::{self, request::Op};
use palisade_testkit::live::{Live, Raw, error_name, eventually, hold, name, new_key, soon};
use serde_json::json;

use super::operations::over_stream;
use super::principals::{WORKER, add, call, lock_as, principal, rights, start_with_worker};

#[tokio::test]
async fn a_right_allows_only_the_locks_of_its_pattern() {
    let live = Live::start(3).await;
    let context = live.cluster.directory().join("worker.json");
    let file = std::fs::File::create(&context).unwrap();
    let added =
        live.palisade().args(["access", "add", WORKER, "acquire orders/*"]).stdout(file).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&added.stderr), "orders-worker may acquire orders/*\n");
    assert_eq!(context.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let lock = |locks: &[&str]| {
        live.palisade_as(&context).arg("lock").args(locks).args(["--", "true"]).output().unwrap()
    };
    assert_eq!(lock(&["orders/7"]).status.code(), Some(0));
    for locks in [&["orders"][..], &["ordersx/7"], &["orders/1", "billing/1"]] {
        let (refused, last) = (lock(locks), locks[locks.len() - 1]);
        let expected = format!(
            "palisade: orders-worker may not acquire {last}; it may: acquire orders/*\n  \
             An admin can allow it:  palisade access allow orders-worker 'acquire {last}'\n"
        );
        assert!(String::from_utf8_lossy(&refused.stderr).ends_with(&expected), "{refused:?}");
        assert_eq!(refused.status.code(), Some(125));
    }
    let first = live.client_as(&live.root_token()).get_lock(&name("orders/1")).await.unwrap();
    assert!(!first.held && first.previous.is_none(), "the request is refused as a whole: {first:?}");
}

#[tokio::test]
async fn another_principal_cannot_use_a_session_key() {
    let (live, root, worker) = start_with_worker(3, &[]).await;
    let thief = add(&root, "thief", &["admin"]).await;
    let key = lock_as(&live, &worker, "orders/1").await;
    for node in 0..3 {
        let (channel, bind) =
            (live.channel_as(node, Some(&thief)), Op::Bind(v1::BindRequest { key: key.clone() }));
        assert_eq!(
            eventually("a response", async || over_stream(&channel, bind.clone()).await).await,
            "UNAUTHENTICATED"
        );
        for (operation, status) in
            [("renew", 401), ("close_session", 401), ("open_session", 403), ("unlock", 403)]
        {
            assert_eq!(
                call(&live, node, Some(&thief), operation, json!({ "key": key })).await.status,
                status
            );
        }
    }
    assert_eq!(call(&live, 0, Some(&worker), "renew", json!({ "key": key })).await.status, 200);
}

#[tokio::test]
async fn losing_a_right_ends_waits_and_keeps_holds() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    lock_as(&live, &live.root_token(), "orders/busy").await;
    let key = new_key();
    let acquire = json!({ "key": key, "number": 1, "locks": [{ "lock": "orders/repeated" }] });
    call(&live, 0, Some(&worker), "open_session", json!({ "key": key, "ttl_ms": 60_000 })).await;
    let granted = call(&live, 0, Some(&worker), "acquire", acquire.clone()).await;
    let session = live.client_as(&worker).open_session().await.unwrap();
    let held = hold(&session, "orders/own").await;
    let disallow = async {
        eventually("the worker waits", async || root.get_lock(&name("orders/busy")).await.ok()?.queue.pop())
            .await;
        root.disallow(&principal(WORKER), &rights(&["acquire orders/*"])).await.unwrap();
    };
    let (waited, ()) =
        tokio::join!(soon("the wait ends", session.lock(name("orders/busy")).acquire()), disallow);
    assert!(matches!(waited, Err(AcquireError::PermissionDenied { .. })), "{waited:?}");
    held.release().await.unwrap();
    // A retry of a request that was granted before the right was lost still gets its grant.
    let repeated = call(&live, 0, Some(&worker), "acquire", acquire).await;
    assert_eq!((repeated.status, repeated.body), (200, granted.body));
}

#[tokio::test]
async fn a_principal_at_its_limit_leaves_room_for_others() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    let other = add(&root, "other", &["acquire *"]).await;
    let run = |words: &[&str]| assert!(live.palisade().args(words).output().unwrap().status.success());
    run(&["access", "limit", WORKER, "--sessions", "1"]);
    lock_as(&live, &worker, "orders/1").await;
    let second = call(&live, 0, Some(&worker), "open_session", json!({ "key": new_key() })).await;
    assert_eq!(second.json()["title"], "LIMIT_REACHED");
    lock_as(&live, &other, "orders/2").await;

    run(&["admin", "end-session", "--of", WORKER, "--lock-delay", "0s", "--yes"]);
    lock_as(&live, &worker, "orders/1").await;
    assert!(root.get_lock(&name("orders/2")).await.unwrap().held);
}

#[tokio::test]
async fn ended_sessions_are_unbound_and_known_only_to_their_owner() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    let mut raw =
        eventually("a stream", async || Raw::connect(live.channel_as(0, Some(&worker))).await).await;
    let open =
        || Op::OpenSession(v1::OpenSessionRequest { key: new_key(), ttl_ms: 60_000, ..Default::default() });
    let ended = raw.ask(0, open()).await.session;
    root.end_sessions(&principal(WORKER), None).await.unwrap();
    let alive = raw.ask(0, open()).await.session;
    // The node unbinds a stream's ended sessions only after the stream has bound more than 256 sessions, so open 300 more.
    let requests = (0..300).map(|_| raw.request(0, open())).collect();
    raw.send(v1::ClientFrame { requests, ..Default::default() }).await;
    raw.ask(0, open()).await;
    // The ended session is now unbound, so its request fails. The live one is still bound ("" means no error).
    for (session, error) in [(ended, "UNAUTHENTICATED"), (alive, "")] {
        assert_eq!(error_name(&raw.ask(session, Op::CloseSession(Default::default())).await), error);
    }
    // A keepalive tells the session's principal why the session ended. Other principals don't learn the reason.
    assert_eq!(raw.renew(1, &[ended]).await.ended[0].ended(), v1::EndReason::Admin);
    assert_eq!(live.raw(0).await.renew(1, &[ended]).await.ended[0].ended(), v1::EndReason::Unspecified);
}
