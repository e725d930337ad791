//! Tests `palisade admin` against a running cluster.

use std::process::{Output, Stdio};
use std::time::Duration;

use palisade_client::LostReason;
use palisade_core::reply::EndReason;
use palisade_testkit::live::{Live, hold, name, soon};
use serde_json::Value;

fn admin(live: &Live, arguments: &[&str]) -> Output {
    let mut command = live.palisade();
    command.args(["-o", "json", "admin"]).args(arguments);
    command.stdin(Stdio::null()).output().unwrap()
}

/// Runs a command that must succeed, and returns the JSON that it prints.
fn succeeds(live: &Live, arguments: &[&str]) -> Value {
    let output = admin(live, arguments);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a command that must fail with this exit code, and returns its message.
fn fails(live: &Live, arguments: &[&str], code: i32) -> String {
    let output = admin(live, arguments);
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
    message
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn breaking_a_lock_notifies_its_holder_and_delays_others() {
    let live = Live::start(3).await;
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "jobs").await;
    // Without --yes, the command only says what it would break.
    let message = fails(&live, &["break", "jobs"], 2);
    assert!(message.contains("--yes") && message.contains(&format!("token {}", guard.token())), "{message}");
    let wrong = (guard.token().get() - 1).to_string();
    fails(&live, &["break", "jobs", "--token", &wrong], 1);
    guard.check().unwrap();
    // A holder that doesn't learn of the break can work until its lease ends. So the cluster adds the TTL to the lock-delay.
    let broken = succeeds(&live, &["break", "jobs", "--yes"]);
    assert_eq!(broken["lock_delay_ms"], 25_000, "the TTL of 10 s and the lock-delay of 15 s");
    assert_eq!(soon("the holder is notified", guard.lost()).await, LostReason::Ended(EndReason::Broken));
    let view = client.get_lock(&name("jobs")).await.unwrap();
    assert!(view.slots[0].lock_delay.is_some(), "{view:?}");
    // The lock has no holder now.
    fails(&live, &["break", "jobs", "--yes"], 1);

    // With --lock-delay 0s, the lock is free immediately.
    let other = hold(&session, "others").await;
    let broken = succeeds(&live, &["break", "others", "--yes", "--lock-delay", "0s"]);
    assert_eq!(broken["lock_delay_ms"], 0);
    assert_eq!(soon("the holder is notified", other.lost()).await, LostReason::Ended(EndReason::Broken));
    assert!(hold(&session, "others").await.token() > other.token());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ending_a_session_ends_its_holds() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "jobs").await;
    let id = session.id().0.to_string();
    fails(&live, &["end-session", &id], 2);
    let ended = succeeds(&live, &["end-session", &id, "--yes", "--lock-delay", "0s"]);
    assert_eq!((ended["holding"].as_u64(), ended["waiting"].as_u64()), (Some(1), Some(0)));
    assert_eq!(soon("the holder is notified", guard.lost()).await, LostReason::Ended(EndReason::ByAdmin));
    fails(&live, &["end-session", &id, "--yes"], 5);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_can_be_shown_and_changed() {
    let live = Live::start(3).await;
    let shown = succeeds(&live, &["settings"]);
    assert_eq!(shown["settings"]["waiters_per_lock_max"], 10_000);
    let set = succeeds(&live, &["settings", "waiters_per_lock_max=7", "history_others_max=100"]);
    assert_eq!(set["settings"]["waiters_per_lock_max"], 7);
    assert_eq!(set["settings"]["history_others_max"], 100);
    assert_eq!(set["settings"]["sessions_max"], shown["settings"]["sessions_max"]);
    fails(&live, &["settings", "waiters=7"], 2);
    fails(&live, &["settings", "sessions_max=0"], 2);
    fails(&live, &["settings", "cluster_version=0"], 2);
    // An unsupported version must not reach the log, because it would stop every node.
    fails(&live, &["settings", "cluster_version=99"], 2);

    succeeds(&live, &["delay-rule", "orders/", "--min", "1s", "--max", "5s"]);
    let shown = succeeds(&live, &["settings"]);
    assert_eq!(shown["delay_rules"][0]["max_ms"], 5_000);
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    assert_eq!(
        hold(&session, "orders/7").await.lock_delay(),
        Duration::from_secs(5),
        "the default of 15 s is lowered to the maximum of the rule"
    );
    let outside = session.lock(name("orders/8")).lock_delay(Duration::from_secs(9)).acquire().await;
    assert!(matches!(outside, Err(palisade_client::AcquireError::LockDelayOutOfRange { .. })), "{outside:?}");
    succeeds(&live, &["delay-rule", "orders/", "--remove"]);
    assert_eq!(succeeds(&live, &["settings"])["delay_rules"].as_array().map(Vec::len), Some(0));

    // A lock has a capacity only while it is in use.
    fails(&live, &["capacity", "gpu", "4"], 1);
    let _gpu = session.lock(name("gpu")).capacity(2).acquire().await.unwrap();
    succeeds(&live, &["capacity", "gpu", "4"]);
    assert_eq!(client.get_lock(&name("gpu")).await.unwrap().capacity, 4);
    client.close().await;
}
