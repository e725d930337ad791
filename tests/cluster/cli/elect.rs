//! Tests `palisade elect` as a candidate and as an observer. The exit code 123 means that the lock was lost.

use std::time::Duration;

use palisade_core::ids::Slot;
use palisade_core::token::Token;
use palisade_testkit::live::{Live, eventually, name};
use serde_json::Value;

use super::wrapper::Wrapper;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observer_sees_each_leader_with_its_value_and_token() {
    let live = Live::start(3).await;
    let mut observer = Wrapper::start_as("elect", &live, &["scheduler", "--observe"]);
    assert_eq!(observer.line().await.as_deref(), Some("scheduler   no leader"));
    let script = "echo $PALISADE_TOKEN; exec sleep 1000";
    // The value is also the name of the client, so the observer prints it twice in a line.
    let candidate = |value: &str| {
        let arguments = ["scheduler", "--value", value, "--client-name", value, "--", "sh", "-c", script];
        Wrapper::start_as("elect", &live, &arguments)
    };
    let client = live.client(Duration::from_secs(10));
    let mut last_token = 0;
    for value in ["10.0.0.1:80", "10.0.0.2:80"] {
        let mut leader = candidate(value);
        let token: u64 = leader.line().await.unwrap().parse().unwrap();
        assert!(token > last_token);
        last_token = token;
        let line = observer.line().await.unwrap();
        assert!(line.starts_with(&format!("scheduler   token {token}   {value} (session ")), "{line}");
        assert!(line.ends_with(&format!("   {value}")), "{line}");
        leader.signal(rustix::process::Signal::TERM);
        assert_eq!(leader.code().await, Some(143));
        assert_eq!(observer.line().await.as_deref(), Some("scheduler   no leader"));
    }
    // The second candidate becomes the leader when the first one resigns.
    let (mut first, mut second) = (candidate("a"), candidate("b"));
    let queued = async || (client.get_lock(&name("scheduler")).await.unwrap().queue.len() == 1).then_some(());
    eventually("one candidate waits", queued).await;
    let line = observer.line().await.unwrap();
    let (leader, next) =
        if line.ends_with('a') { (&mut first, &mut second) } else { (&mut second, &mut first) };
    assert!(leader.line().await.is_some());
    leader.signal(rustix::process::Signal::TERM);
    assert!(next.line().await.is_some());
    observer.signal(rustix::process::Signal::TERM);
    assert_eq!(observer.code().await, Some(0));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observer_prints_json_for_each_leader() {
    let live = Live::start(1).await;
    let mut leader = Wrapper::start_as(
        "elect",
        &live,
        &["e", "--value", "v", "--", "sh", "-c", "echo up; exec sleep 1000"],
    );
    assert_eq!(leader.line().await.as_deref(), Some("up"));
    let mut observer = Wrapper::start_as("elect", &live, &["-o", "json", "e", "--observe", "--count", "1"]);
    let document: Value = serde_json::from_str(&observer.line().await.unwrap()).unwrap();
    assert_eq!(
        (document["schema"].as_str(), document["leader"]["value"].as_str()),
        (Some("palisade.elect/1"), Some("v"))
    );
    assert!(document["leader"]["token"].as_u64() > Some(0));
    assert_eq!(observer.code().await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_lost_the_lock_campaigns_again_with_restart() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let script = "echo $PALISADE_TOKEN; exec sleep 1000";
    let break_lock_of = async |token: u64| {
        let token = Token::new(token).unwrap();
        client.break_lock(&name("scheduler"), Slot(0), token, Some(Duration::ZERO)).await.unwrap();
    };
    let mut without_restart = Wrapper::start_as("elect", &live, &["scheduler", "sh", "-c", script]);
    break_lock_of(without_restart.line().await.unwrap().parse().unwrap()).await;
    assert_eq!(without_restart.code().await, Some(123));

    let mut leader = Wrapper::start_as("elect", &live, &["scheduler", "--restart", "sh", "-c", script]);
    let first: u64 = leader.line().await.unwrap().parse().unwrap();
    break_lock_of(first).await;
    let second: u64 = leader.line().await.unwrap().parse().unwrap();
    assert!(second > first);
    // A signal ends the command and the campaign.
    leader.signal(rustix::process::Signal::TERM);
    assert_eq!(leader.code().await, Some(143));
    client.close().await;
}

/// `--restart` must not mistake the command's own exit code 123 for a lost lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_that_returns_123_is_not_restarted() {
    let live = Live::start(1).await;
    let mut leader = Wrapper::start_as("elect", &live, &["scheduler", "--restart", "sh", "-c", "exit 123"]);
    assert_eq!(leader.code().await, Some(123));
}
