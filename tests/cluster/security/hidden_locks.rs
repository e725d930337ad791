//! Tests that a principal learns nothing about locks that it may not observe. The worker in these tests may acquire, and so
//! observe, `orders/*`. It has no right for `billing/*`.

use palisade_client::WatchUpdate;
use palisade_client::watch::{Filter, From};
use palisade_proto::v1::{self, resync::Reason};
use palisade_testkit::live::{Live, eventually, name, new_key, soon};
use serde_json::json;

use super::principals::{WORKER, add, call, lock_as, principal, rights, start_with_worker};

/// Gives `orders/1` and `billing/1` each a holder, an incident, a rejected write and a lock-delay rule. Then queues one request
/// for both locks.
async fn use_locks(live: &Live) {
    let token = live.root_token();
    let (root, post) =
        (live.client_as(&token), async |operation, body| call(live, 0, Some(&token), operation, body).await);
    for prefix in ["orders/", "billing/"] {
        let lock = format!("{prefix}1");
        lock_as(live, &token, &lock).await;
        let held = root.get_lock(&name(&lock)).await.unwrap().token;
        post("break_lock", json!({ "lock": lock, "token": held, "lock_delay_ms": 0 })).await;
        let stale = json!({ "lock": lock, "token": held, "lowest_accepted": held + 1, "count": 1 });
        post("report_rejections", json!({ "resource": "db", "stale": [stale] })).await;
        post("set_delay_rule", json!({ "prefix": prefix, "rule": { "max_ms": 60_000 } })).await;
        post("lock", json!({ "key": new_key(), "lock": lock, "client": prefix, "ttl_ms": 600_000 })).await;
    }
    let key = new_key();
    post("open_session", json!({ "key": key, "ttl_ms": 600_000 })).await;
    let both = json!({ "key": key, "number": 1, "wait": true, "locks": [{ "lock": "orders/1" }, { "lock": "billing/1" }] });
    let waits = async || root.get_lock(&name("orders/1")).await.ok()?.queue.pop();
    tokio::select! {
        ended = post("acquire", both) => panic!("{ended:?}"),
        _ = eventually("the request waits", waits) => {}
    }
}

#[tokio::test]
async fn reads_show_only_locks_that_the_caller_may_observe() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    add(&root, "billing", &["acquire billing/*"]).await;
    use_locks(&live).await;
    let lists = [
        "list_locks",
        "list_locks?busiest=true",
        "list_sessions",
        "list_incidents",
        "list_rejections",
        "get_settings",
        "list_principals",
    ];
    for read in lists.into_iter().chain(["get_lock?lock=orders/1"]) {
        let all = live.http(0).get(&format!("/v1/{read}")).await.unwrap().body;
        let own = live.http_as(0, Some(&worker)).get(&format!("/v1/{read}")).await.unwrap();
        assert!(all.contains("billing/"), "{read}: {all}");
        assert!(
            own.status == 200 && own.body.contains("orders/") && !own.body.contains("billing"),
            "{read}: {own:?}"
        );
    }
    // The error must not even reveal whether a hidden lock is held.
    for read in ["get_lock", "get_history", "list_runs", "list_writes", "watch"] {
        let get = async |lock| {
            live.http_as(0, Some(&worker)).get(&format!("/v1/{read}?lock={lock}")).await.unwrap()
        };
        let (held, free) = (get("billing/1").await, get("billing/2").await);
        assert_eq!((held.status, held.body.replace("billing/1", "billing/2")), (403, free.body));
    }

    // The error for a stale holder names the current holder, but only if the caller may observe the lock. `unlock` ends the
    // session, so the second `release` checks the error for an ended session.
    let key = lock_as(&live, &worker, "orders/2").await;
    for operation in ["set_checkpoint", "release", "unlock", "release"] {
        if operation == "unlock" {
            call(&live, 0, Some(&worker), operation, json!({ "key": key })).await;
            continue;
        }
        for (lock, is_named) in [("orders/1", true), ("billing/1", false)] {
            let claim = json!({ "key": key, "number": 9, "token": 1, "lock": lock, "slot": 0 });
            let error = call(&live, 0, Some(&worker), operation, claim).await;
            assert_eq!(error.body.contains("now held by"), is_named, "{operation}: {error:?}");
        }
    }
}

#[tokio::test]
async fn watches_follow_the_rights_of_their_caller() {
    let (live, root, worker) = start_with_worker(3, &[]).await;
    use_locks(&live).await;
    let mut watch = live.client_as(&worker).watch(Filter::Prefix(String::new()), From::Snapshot);
    // Returns the first update that contains `wanted`. Fails if an update until then contains `hidden`.
    let mut expect = async |wanted: &str, hidden: &str| loop {
        let update = watch.next().await.unwrap();
        let text = format!("{update:?}");
        assert!(!text.contains(hidden), "{text}");
        if text.contains(wanted) {
            return update;
        }
    };
    soon("the snapshot", expect("orders/1", "billing")).await;
    for lock in ["billing/2", "orders/2"] {
        lock_as(&live, &live.root_token(), lock).await;
    }
    soon("the event", expect("orders/2", "billing")).await;

    let change =
        json!({ "principal": WORKER, "allow": ["observe billing/*"], "disallow": ["acquire orders/*"] });
    call(&live, 0, Some(&live.root_token()), "change_principal", change).await;
    for lock in ["orders/3", "billing/3"] {
        lock_as(&live, &live.root_token(), lock).await;
    }
    let update = soon("another snapshot", expect("billing/1", "orders")).await;
    assert!(matches!(update, WatchUpdate::Snapshot { missing: Some(Reason::Rights), .. }), "{update:?}");

    root.disallow(&principal(WORKER), &rights(&["observe billing/*"])).await.unwrap();
    let error = eventually("the watch ends", async || soon("an update", watch.next()).await.err()).await;
    assert!(error.to_string().contains("may not observe"), "{error}");
}

#[tokio::test]
async fn server_sent_events_are_filtered_and_end_on_revocation() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    use_locks(&live).await;
    let revoke = async {
        let is_open = async || live.http(0).get("/metrics").await?.body.find("palisade_watch_streams 1");
        eventually("the watch is open", is_open).await;
        lock_as(&live, &live.root_token(), "billing/2").await;
        let request = v1::RevokePrincipalRequest { principal: WORKER.to_owned(), ..Default::default() };
        root.revoke_principal(request).await.unwrap();
    };
    let http = live.http_as(0, Some(&worker));
    let events = tokio::join!(http.get("/v1/watch?snapshot=true"), revoke).0.unwrap().body;
    assert!(
        events.contains("orders/1") && !events.contains("billing") && events.contains("UNAUTHENTICATED"),
        "{events}"
    );
}

#[tokio::test]
async fn a_former_holder_without_the_right_sees_no_successor() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    let key = lock_as(&live, &worker, "orders/1").await;
    let token = root.get_lock(&name("orders/1")).await.unwrap().token;
    call(
        &live,
        0,
        Some(&live.root_token()),
        "break_lock",
        json!({ "lock": "orders/1", "token": token, "lock_delay_ms": 0 }),
    )
    .await;
    lock_as(&live, &live.root_token(), "orders/1").await;
    let claim = json!({ "key": key, "number": 1, "token": token });
    // The errors name the new holder in the first pass. At its end, the worker loses its right.
    for is_named in [true, false] {
        for (operation, body) in
            [("release", &claim), ("set_metadata", &claim), ("renew", &json!({ "key": key }))]
        {
            let error = call(&live, 0, Some(&worker), operation, body.clone()).await;
            assert_eq!(error.body.contains("now held by"), is_named, "{operation}: {error:?}");
        }
        root.disallow(&principal(WORKER), &rights(&["acquire orders/*"])).await.unwrap();
    }
}
