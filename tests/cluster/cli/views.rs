//! Tests what `who`, `why`, `history` and `incidents` say about groups of shards and about jobs that run once.

use palisade_testkit::live::{Live, eventually, name, soon};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::wrapper::{Wrapper, run_lock};

/// Runs `palisade` with the words of this line, and returns its exit code and its output.
async fn ask(live: &Live, line: &str) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::from(live.palisade());
    let output = soon("the program ends", command.args(line.split(' ')).output()).await.unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

async fn wait_for(live: &Live, line: &str, text: &str) -> String {
    let check = async || Some(ask(live, line).await.1).filter(|output| output.contains(text));
    eventually(&format!("`{line}` says {text:?}"), check).await
}

fn member(live: &Live, client: &str, script: &str) -> Wrapper {
    let options = ["orders", "--count", "4", "--ttl", "4s", "--lock-delay", "60s", "--client-name", client];
    Wrapper::start_as("shards", live, &[&options[..], &["--", "sh", "-c", script]].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_member_is_one_incident_and_its_shards_have_no_owner() {
    let live = Live::start(1).await;
    let frozen = member(&live, "a", "exec sleep 600");
    wait_for(&live, "who orders", "member a: 4 shards (0-3)").await;
    let (code, why) = ask(&live, "why orders").await;
    assert!(code == Some(0) && why.starts_with("orders is a group of 4 shards with 1 member. Each"), "{why}");
    frozen.signal(Signal::STOP);
    let why = wait_for(&live, "why orders", "without members").await;
    assert!(why.contains("No owner: 4 shards (0-3), in lock-delay") && why.contains("(expired "), "{why}");
    for line in ["incidents", "incidents --limit 1"] {
        let table = ask(&live, line).await.1;
        assert!(table.lines().count() == 2 && table.contains("orders/shards: 4 shards (0-3)"), "{table}");
    }
    let incidents: Value = serde_json::from_str(&ask(&live, "incidents -o json").await.1).unwrap();
    assert_eq!(incidents["incidents"].as_array().unwrap().len(), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_whose_work_keeps_ending_is_failing() {
    let live = Live::start(1).await;
    let _member = member(&live, "a", "[ $PALISADE_SLOT != 2 ] && exec sleep 600");
    wait_for(&live, "why orders", "Failing: the work of 1 shard (2) keeps ending").await;
    let who: Value = serde_json::from_str(&ask(&live, "who orders -o json").await.1).unwrap();
    assert_eq!((&who["group"]["failing"], &who["lock"]["name"]), (&json!([2]), &json!("orders/shards")));
    // The member holds the shard most of the time.
    for _ in 0..16 {
        let metrics = live.http(0).get("/metrics").await.unwrap().body;
        assert!(metrics.contains("\npalisade_shards_without_owner 1\n"), "{metrics}");
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_shards_need_few_lines() {
    let live = Live::start(1).await;
    let client = live.client_of(0);
    let _member = client.shards("orders", 1_000).join().await.unwrap();
    let who = wait_for(&live, "who orders", ": 1000 shards (0-999)").await;
    let why = ask(&live, "why orders").await.1;
    assert_eq!((who.lines().count(), why.lines().count()), (2, 5), "{who}{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_run_of_a_job_has_its_key_and_outcome() {
    let mut live = Live::start_with(1, &["--snapshot-count=5"]).await;
    for (client, script, code) in [("a", "exit 3", 3), ("b", "true", 0), ("c", "true", 0)] {
        let arguments = ["nightly", "--once", "monday", "--client-name", client, "-c", script];
        assert_eq!(run_lock(&live, &arguments).await, Some(code));
    }
    let options = ["nightly", "--once", "tuesday", "--ttl", "4s", "--lock-delay", "0s", "--metadata", "mine"];
    let mut killed = Wrapper::start(&live, &[&options[..], &["-c", "echo; exec sleep 600"]].concat());
    assert!(killed.line().await.is_some());
    wait_for(&live, "who nightly", "The job for tuesday: running on ").await;
    let lock = live.client_of(0).get_lock(&name("nightly")).await.unwrap();
    assert_eq!(lock.slots[0].held.as_ref().unwrap().holders[0].metadata, "mine");
    killed.kill().await;
    wait_for(&live, "why nightly", "The job for tuesday: lost the lock on ").await;

    // The runs outlast the history and a restart.
    assert_eq!(ask(&live, "admin settings history_others_max=1").await.0, Some(0));
    live.cluster.kill(0);
    live.cluster.start_node(0).unwrap();
    live.ready().await;
    let why = ask(&live, "why nightly").await.1;
    for line in
        ["  monday\n    done on b after ", "    failed (exit code 3) on a after ", "    skipped on c\n"]
    {
        assert!(why.contains(line), "{why}");
    }
    let history = ask(&live, "history nightly").await.1;
    let rows: Vec<Vec<&str>> =
        history.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    let expected = [["tuesday", "lost"], ["monday", "skipped"], ["monday", "done"], ["monday", "failed"]];
    assert_eq!(rows[1..5], expected, "{history}");
}
