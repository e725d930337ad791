//! Tests the limits that are settings of the whole cluster, and the fixed limits on the fields of a request.
//!
//! The tests lower each setting while the cluster runs, and then exceed it. For most limits, the request must then fail with
//! an error that names the limit's value. Other requests must still work. `limits.rs` tests the limits of a single node.
//!
//! A `Script` is a session that a test uses through the HTTP API.

use palisade_testkit::live::{Http, Live, Script, eventually, merged, new_key};
use serde_json::{Value, json};

async fn call(live: &Live, operation: &str, body: Value) -> Http {
    live.http(0).post(&format!("/v1/{operation}"), &body).await.expect("a response")
}

async fn set_limit(live: &Live, limit: &str, to: u64) {
    let response = call(live, "set_settings", json!({ "settings": { limit: to } })).await;
    assert_eq!(response.status, 200, "{response:?}");
}

/// Checks that a request failed because it reached a limit with the value `max`.
fn assert_limit(response: &Http, max: u64) {
    let problem = response.json();
    assert_eq!((response.status, &problem["title"]), (409, &json!("LIMIT_REACHED")), "{problem}");
    assert_eq!(problem["limit"], max, "{problem}");
}

async fn lock_of(live: &Live, lock: &str) -> Value {
    live.http(0).get(&format!("/v1/get_lock?lock={lock}")).await.unwrap().json()["lock"].take()
}

/// Acquires a lock that is free.
async fn acquire(script: &Script, number: u64, lock: &str) -> Http {
    script.acquire(number, json!({ "lock": lock }), json!({})).await
}

/// Lets `script` wait for the lock "first", runs `work` in the meantime, and then cancels the wait.
async fn while_waiting<T>(live: &Live, script: &Script, number: u64, work: impl Future<Output = T>) -> T {
    let before = lock_of(live, "first").await["queue"].as_array().unwrap().len();
    let queued = async {
        eventually("the script waits", async || {
            (lock_of(live, "first").await["queue"].as_array()?.len() == before + 1).then_some(())
        })
        .await;
        let done = work.await;
        assert_eq!(script.call("cancel", json!({ "number": number })).await.status, 200);
        done
    };
    tokio::join!(script.acquire(number, json!({ "lock": "first" }), json!({ "wait": true })), queued).1
}

/// Checks that the first session still has its lock and can acquire another one.
async fn assert_unharmed(live: &Live, first: &Script, number: u64) {
    let lock = lock_of(live, "first").await;
    assert_eq!(lock["slots"][0]["held"]["holders"][0]["session"], first.session, "{lock}");
    let granted = acquire(first, number, "another").await;
    assert_eq!(granted.status, 200, "{granted:?}");
    assert_eq!(first.release(&granted.json()).await.status, 200);
    assert_eq!(live.http(0).get("/readyz").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeding_a_cluster_limit_fails_without_side_effects() {
    let live = Live::start(1).await;
    let first = Script::open(live.http(0)).await;
    assert_eq!(acquire(&first, 1, "first").await.status, 200);
    let second = Script::open(live.http(0)).await;

    // Invalid settings are refused as a whole.
    let invalid = json!({ "settings": { "sessions_max": 0, "locks_max": 1 } });
    let invalid = call(&live, "set_settings", invalid).await;
    assert_eq!((invalid.status, &invalid.json()["title"]), (400, &json!("BAD_ARGUMENT")), "{invalid:?}");
    // Two sessions exist. A limit at or below this number refuses new sessions, but ends no existing one.
    for sessions in [2, 1] {
        set_limit(&live, "sessions_max", sessions).await;
        assert_limit(&call(&live, "open_session", json!({ "key": new_key() })).await, sessions);
    }
    assert_unharmed(&live, &first, 2).await;
    set_limit(&live, "sessions_max", 200_000).await;
    let third = Script::open(live.http(0)).await;

    set_limit(&live, "locks_max", 2).await;
    assert_eq!(acquire(&second, 1, "second").await.status, 200);
    assert_limit(&acquire(&second, 2, "one more").await, 2);
    set_limit(&live, "locks_max", 2_000_000).await;
    assert_unharmed(&live, &first, 3).await;

    set_limit(&live, "acquisitions_per_session_max", 2).await;
    assert_eq!(acquire(&second, 3, "its second").await.status, 200);
    assert_limit(&acquire(&second, 4, "its third").await, 2);
    set_limit(&live, "acquisitions_per_session_max", 100_000).await;
    assert_unharmed(&live, &first, 4).await;

    set_limit(&live, "waiters_per_lock_max", 1).await;
    let one_more = async {
        let wait = json!({ "wait": true });
        assert_limit(&third.acquire(1, json!({ "lock": "first" }), wait).await, 1);
        set_limit(&live, "waiters_per_lock_max", 2).await;
        while_waiting(&live, &third, 2, async {}).await;
    };
    while_waiting(&live, &second, 5, one_more).await;
    assert_unharmed(&live, &first, 5).await;

    // The cluster remembers the results of a session's requests, in case the client repeats them. The first session has four
    // such results by now (requests 2 to 5), so a limit of 4 refuses its next request. With `first_incomplete`, the client
    // allows the cluster to forget the earlier results.
    set_limit(&live, "outcomes_per_session_max", 4).await;
    assert_limit(&acquire(&first, 6, "another").await, 4);
    let accepted = first.acquire(6, json!({ "lock": "another" }), json!({ "first_incomplete": 6 })).await;
    assert_eq!(accepted.status, 200, "the cluster may forget earlier results: {accepted:?}");
    assert_eq!(first.release(&accepted.json()).await.status, 200);
    assert_unharmed(&live, &first, 7).await;

    set_limit(&live, "delay_rules_max", 1).await;
    let set_rule = async |prefix: &str| {
        let rule = json!({ "min_ms": 0, "max_ms": 60_000 });
        call(&live, "set_delay_rule", json!({ "prefix": prefix, "rule": rule })).await
    };
    assert_eq!(set_rule("a/").await.status, 200);
    assert_limit(&set_rule("b/").await, 1);
    assert_eq!(set_rule("a/").await.status, 200, "a new rule replaces the old one");
    assert_unharmed(&live, &first, 8).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_checkpoints_and_deadlock_searches() {
    let live = Live::start(1).await;
    let first = Script::open(live.http(0)).await;
    set_limit(&live, "checkpoint_bytes_max", 4_096).await;
    let long = "b".repeat(4_000);
    for (number, lock, is_saved) in [(2, "old", true), (3, "new", false)] {
        let token = acquire(&first, number, lock).await.json()["token"].take();
        let checkpoint =
            json!({ "number": number, "lock": lock, "token": token, "revision": 1, "checkpoint": long });
        let response = first.call("set_checkpoint", checkpoint).await;
        assert_eq!(response.status == 200, is_saved);
        assert!(is_saved || response.body.contains("raise checkpoint_bytes_max"), "{}", response.body);
    }
    // Both checkpoints together exceed the limit, so the cluster has refused the second one.
    assert_eq!(lock_of(&live, "old").await["slots"][0]["checkpoint"], long);
    assert_eq!(lock_of(&live, "new").await["slots"][0]["checkpoint"], "");
    let metrics = live.http(0).get("/metrics").await.unwrap().body;
    assert!(
        metrics.contains("\npalisade_checkpoint_bytes 4000\n")
            && metrics.contains("\npalisade_checkpoints 1\n"),
        "{metrics}"
    );

    // Three tasks each hold one lock and wait for the next one, which is a deadlock. The search for it gives up at its limit.
    // So all requests keep waiting, and a metric counts the aborted search.
    set_limit(&live, "deadlock_search_max", 1).await;
    let mut scripts = Vec::new();
    for at in 0..3 {
        let script = Script::open(live.http(0)).await;
        let own = json!({ "lock": format!("ring/{at}") });
        assert_eq!(script.acquire(1, own, json!({ "task": format!("task {at}") })).await.status, 200);
        scripts.push(script);
    }
    let waits = scripts.iter().enumerate().map(|(at, script)| {
        let next = json!({ "lock": format!("ring/{}", (at + 1) % 3) });
        script.acquire(2, next, json!({ "task": format!("task {at}"), "wait": true }))
    });
    let counted = eventually("the search is counted", async || {
        let metrics = live.http(0).get("/metrics").await?.body;
        let aborted = "palisade_deadlock_searches_aborted_total";
        let line = metrics.lines().find(|line| line.starts_with(aborted))?;
        (!line.ends_with(" 0")).then_some(())
    });
    tokio::select! {
        responses = futures_util::future::join_all(waits) => panic!("no request can succeed: {responses:?}"),
        () = counted => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeding_a_request_limit_fails_without_side_effects() {
    let live = Live::start(1).await;
    let first = Script::open(live.http(0)).await;
    let part = |part: Value| json!({ "locks": [part] });
    let with = |lock: &str, more: Value| merged(json!({ "locks": [{ "lock": lock }] }), &more);
    let parts = |count: usize| json!({ "locks": (0..count).map(|at| json!({ "lock": format!("many/{at}") })).collect::<Vec<_>>() });
    let resources = |count: usize| (0..count).map(|at| format!("resource {at}")).collect::<Vec<_>>();
    let day = 24 * 3_600 * 1_000_u64;
    // Each case has a request at a limit, and a second one that is just outside of it.
    let cases = [
        (part(json!({ "lock": "n".repeat(512) })), part(json!({ "lock": "n".repeat(513) }))),
        (parts(64), parts(65)),
        (part(json!({ "lock": "c", "capacity": 10_000 })), part(json!({ "lock": "c2", "capacity": 10_001 }))),
        (
            part(json!({ "lock": "p", "capacity": 4, "slots": 4 })),
            part(json!({ "lock": "p2", "capacity": 4, "slots": 5 })),
        ),
        (
            part(json!({ "lock": "g", "fenced_by": resources(16) })),
            part(json!({ "lock": "g2", "fenced_by": resources(17) })),
        ),
        (
            part(json!({ "lock": "f", "fenced_by": ["g".repeat(128)] })),
            part(json!({ "lock": "f2", "fenced_by": ["g".repeat(129)] })),
        ),
        (
            part(json!({ "lock": "d", "lock_delay_ms": 60_000 })),
            part(json!({ "lock": "d2", "lock_delay_ms": 60_001 })),
        ),
        (with("w", json!({ "wait_ms": day })), with("w2", json!({ "wait_ms": day + 1 }))),
        (with("t", json!({ "task": "t".repeat(128) })), with("t2", json!({ "task": "t".repeat(129) }))),
        (with("h", json!({ "hold_max_ms": 30 * day })), with("h2", json!({ "hold_max_ms": 30 * day + 1 }))),
        (
            with("e", json!({ "progress_timeout_ms": 1_000 })),
            with("e2", json!({ "progress_timeout_ms": 999 })),
        ),
        (
            with("m", json!({ "metadata": "m".repeat(4_096) })),
            with("m2", json!({ "metadata": "m".repeat(4_097) })),
        ),
    ];
    for (number, (within, over)) in (1..).zip(cases) {
        let number = json!({ "number": number });
        let response = first.call("acquire", merged(over.clone(), &number)).await;
        assert_eq!((response.status, &response.json()["title"]), (400, &json!("BAD_ARGUMENT")), "{over}");
        let response = first.call("acquire", merged(within.clone(), &number)).await;
        assert_eq!(response.status, 200, "{within}: {response:?}");
    }
    let token = acquire(&first, 100, "mine").await.json()["token"].take();
    for (bytes, status) in [(4_097, 400), (4_096, 200)] {
        let text = "b".repeat(bytes);
        let metadata = json!({ "number": 100, "token": token, "revision": 1, "metadata": text });
        assert_eq!(first.call("set_metadata", metadata).await.status, status);
        let checkpoint =
            json!({ "number": 100, "token": token, "lock": "mine", "revision": 1, "checkpoint": text });
        assert_eq!(first.call("set_checkpoint", checkpoint).await.status, status);
    }
    // An admin can choose a lock-delay up to the longest TTL (a day) plus the longest lock-delay of a client (60 s).
    let longest = day + 60_000;
    for (delay, status) in [(longest + 1, 400), (longest, 200)] {
        let broken = json!({ "lock": "mine", "token": token, "lock_delay_ms": delay });
        assert_eq!(call(&live, "break_lock", broken).await.status, status);
    }
    for (count, status) in [(17, 400), (16, 200)] {
        let rule = json!({ "min_ms": 0, "max_ms": 60_000, "fenced_by": resources(count) });
        assert_eq!(
            call(&live, "set_delay_rule", json!({ "prefix": "x/", "rule": rule })).await.status,
            status
        );
    }
    assert_eq!(live.http(0).get("/readyz").await.unwrap().status, 200);
}
