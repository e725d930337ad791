//! Tests the operations of admins: breaking a lock, ending a session, and changing settings. Also tests early fencing, where a
//! resource ends a lock-delay by confirming a token floor.
//!
//! `caller` opens a session for unary calls, and `live.raw` opens a gRPC stream on which the test sends each request itself.
//! `acquire(number, locks, wait)` builds a request, where `TRY` means that it fails instead of waiting.

use palisade_proto::v1;
use palisade_proto::v1::event::Event as Kind;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{
    Live, Received, TRY, WAIT, error_name, eventually, insist, open_session, status_name,
};
use serde_json::{Value, json};

use super::{TTL, acquire, caller, part};

/// Calls an operation of the HTTP API, and repeats the call while the node is unavailable. Returns the status and the body.
async fn post_json(live: &Live, node: usize, operation: &str, body: Value) -> (u16, Value) {
    let response = eventually("a response", async || {
        let response = live.http(node).post(&format!("/v1/{operation}"), &body).await?;
        (response.status != 503).then_some(response)
    })
    .await;
    (response.status, response.json())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn breaking_a_lock_adds_a_ttl_to_the_lock_delay() {
    let live = Live::start(3).await;
    let node = live.followers().await[0];
    let session = open_session(live.channel(node), TTL, "stuck").await;
    let mut stream = live.raw(node).await;
    stream.bind(&session).await;
    let grant = stream.granted(session.id, acquire(1, vec![part("orders/7")], TRY)).await;
    let token = grant.parts[0].token;

    let wrong_token = json!({ "lock": "orders/7", "token": token - 1 });
    assert_eq!(post_json(&live, node, "break_lock", wrong_token).await.1["title"], "NOT_HELD");
    let (status, broken) =
        post_json(&live, node, "break_lock", json!({ "lock": "orders/7", "token": token })).await;
    assert_eq!((status, &broken["holders"][0]["client"]), (200, &json!("stuck")), "{broken}");
    // After a break, the lock-delay is the holder's TTL (60 s) plus the lock-delay that the holder asked for (0 in `part`).
    assert_eq!(broken["lock_delay_ms"], 60_000);
    let ended = stream
        .find("the holder gets the event HoldEnded", |seen| match seen {
            Received::Event(v1::Event { event: Some(Kind::HoldEnded(ended)), .. }) => Some(ended.clone()),
            Received::Event(_) | Received::Response(_) | Received::Leader(_) | Received::Renewed(_) => None,
        })
        .await;
    assert_eq!((ended.ended(), ended.token), (v1::EndReason::Broken, token));
    let mut next = caller(&live, node, "next").await;
    let delayed = next.acquire(acquire(1, vec![part("orders/7")], TRY)).await.unwrap_err();
    assert_eq!(status_name(&delayed), "IN_LOCK_DELAY");

    // An admin who knows that the holder is dead can choose a shorter lock-delay.
    let grant = stream.granted(session.id, acquire(2, vec![part("orders/8")], TRY)).await;
    let without_delay = json!({ "lock": "orders/8", "token": grant.token, "lock_delay_ms": 0 });
    assert_eq!(post_json(&live, node, "break_lock", without_delay).await.1["lock_delay_ms"], 0);
    next.acquire(acquire(2, vec![part("orders/8")], TRY)).await.unwrap();

    // Ending a session also ends its locks and its waits.
    stream.granted(session.id, acquire(3, vec![part("orders/9")], TRY)).await;
    let waits = stream.ask(session.id, Op::Acquire(acquire(4, vec![part("orders/8")], WAIT))).await;
    assert!(matches!(waits.result, Some(ResponseBody::Queued(_))), "{waits:?}");
    let end = json!({ "session": session.id, "lock_delay_ms": 0 });
    assert_eq!(
        post_json(&live, node, "end_session", end.clone()).await,
        (200, json!({ "holding": 1, "waiting": 1 }))
    );
    assert_eq!(post_json(&live, node, "end_session", end).await.1["ended"], "admin");
    let after = stream.ask(session.id, Op::Acquire(acquire(5, vec![part("orders/9")], TRY))).await;
    assert_eq!(error_name(&after), "SESSION_ENDED");
    next.acquire(acquire(3, vec![part("orders/9")], TRY)).await.unwrap();
}

/// An admin sets a lock-delay rule, two settings and the capacity of a semaphore. All of them must still apply after the leader
/// was killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_survive_a_leader_change() {
    let mut live = Live::start(3).await;
    let [follower, other_follower] = live.followers().await;
    let rule = json!({ "min_ms": 1_000, "max_ms": 2_000, "fenced_by": ["orders-db"] });
    // A successful call returns an empty object.
    let success = json!({});
    let (_, response) =
        post_json(&live, follower, "set_delay_rule", json!({ "prefix": "orders/", "rule": rule })).await;
    assert_eq!(response, success);
    let two_settings = json!({ "settings": { "waiters_per_lock_max": 5, "lock_delay_default_ms": 3_000 } });
    assert_eq!(post_json(&live, other_follower, "set_settings", two_settings).await.1, success);
    let mut one = caller(&live, follower, "one").await;
    let slots = |slots| vec![v1::LockPart { capacity: 4, slots, ..part("pool") }];
    one.acquire(acquire(1, slots(2), TRY)).await.unwrap();
    assert_eq!(
        post_json(&live, follower, "set_capacity", json!({ "lock": "pool", "capacity": 2 })).await.1,
        success
    );
    let unused =
        post_json(&live, follower, "set_capacity", json!({ "lock": "nothing", "capacity": 2 })).await.1;
    assert_eq!(unused["title"], "NOT_IN_USE");
    // A limit of 0 and an unsupported version are invalid. The valid limit in the same request must not change either.
    for bad in [json!({ "sessions_max": 0 }), json!({ "cluster_version": 2, "principals_max": 63 })] {
        assert_eq!(post_json(&live, follower, "set_settings", json!({ "settings": bad })).await.0, 400);
    }
    assert_eq!(
        post_json(&live, follower, "set_settings", json!({ "settings": { "cluster_version": 0 } })).await.1["title"],
        "INVALID_CLUSTER_VERSION"
    );

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    let mut admin = LockServiceClient::new(live.channel(follower));
    let read_settings = async || Ok(admin.get_settings(v1::GetSettingsRequest {}).await?.into_inner());
    let settings = insist("the settings", read_settings).await.unwrap();
    let values = settings.settings.unwrap();
    assert_eq!((values.waiters_per_lock_max, values.lock_delay_default_ms), (Some(5), Some(3_000)));
    assert_eq!(
        (values.sessions_max, values.principals_max),
        (Some(200_000), Some(10_000)),
        "other settings must not change"
    );
    assert_eq!(settings.delay_rules[0].prefix, "orders/");
    let with_delay = |delay: u64| vec![v1::LockPart { lock_delay_ms: Some(delay), ..part("orders/7") }];
    // The rule allows lock-delays from 1 s to 2 s. A request for 0 s fails, and the default of 3 s is lowered to 2 s.
    let outside = one.acquire(acquire(2, with_delay(0), TRY)).await.unwrap_err();
    assert_eq!(status_name(&outside), "LOCK_DELAY_OUT_OF_RANGE");
    let clamped = vec![v1::LockPart { lock_delay_ms: None, ..part("orders/7") }];
    let clamped = one.acquire(acquire(3, clamped, TRY)).await.unwrap();
    assert_eq!(
        clamped.parts[0].lock_delay_ms, 2_000,
        "the default lock-delay must be within the rule's range"
    );
    // The admin has lowered the capacity of `pool` from 4 to 2.
    let full = one.acquire(acquire(4, slots(1), TRY)).await.unwrap_err();
    assert_eq!(status_name(&full), "LOCK_HELD", "both slots are held");
    let too_many = one.acquire(acquire(5, slots(3), TRY)).await.unwrap_err();
    assert_eq!(status_name(&too_many), "CAPACITY_MISMATCH");
}

/// The holder names `orders-db` as the only resource that its lock protects. An admin ends its session, which starts a
/// lock-delay of 60 s. The delay ends as soon as `orders-db` confirms that it rejects the old token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_floor_ends_the_lock_delay() {
    let live = Live::start(3).await;
    let node = live.followers().await[0];
    let mut dead = caller(&live, node, "dead").await;
    let fenced = v1::LockPart {
        lock_delay_ms: Some(60_000),
        fenced_by: vec!["orders-db".to_owned()],
        ..part("orders/7")
    };
    let grant = dead.acquire(acquire(1, vec![fenced], TRY)).await.unwrap();
    let end = json!({ "session": dead.session.id });
    assert_eq!(post_json(&live, node, "end_session", end).await.1, json!({ "holding": 1, "waiting": 0 }));
    let response = live.http(node).get("/v1/get_lock?lock=orders%2F7").await.unwrap().json();
    let delay = &response["lock"]["slots"][0]["lock_delay"];
    assert_eq!(delay["resources"], json!(["orders-db"]));
    let began = delay["begin_index"].as_u64().unwrap();
    assert!(began > grant.parts[0].token);
    let confirm = async |resource: &str, floor: u64| {
        let body = json!({ "resource": resource, "lock": "orders/7", "floor": floor });
        live.http(node).post("/v1/confirm_floor", &body).await.unwrap()
    };
    // `began` is the token base plus the log index at which the lock-delay began. All earlier tokens are below it, so the floor
    // must be at least `began`.
    assert_eq!(
        confirm("orders-db", began - 1).await.status,
        400,
        "a floor below the start of the lock-delay must be refused"
    );
    let mut next = caller(&live, node, "next").await;
    let delayed = next.acquire(acquire(1, vec![part("orders/7")], TRY)).await.unwrap_err();
    assert_eq!(status_name(&delayed), "IN_LOCK_DELAY");
    assert_eq!(confirm("orders-db", began).await.json(), json!({}));
    next.acquire(acquire(2, vec![part("orders/7")], TRY)).await.unwrap();
}
