//! Tests commands that run until they are stopped (`--watch`, `top` and `watch`). Also tests what commands do if their stdout
//! is closed or no node listens, and where the pauses of a holder are shown.

use std::process::Stdio;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold, holder, name, soon};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::palisade;
use super::wrapper::Wrapper;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_option_prints_each_json_result_on_one_line() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    for command in [&["status"][..], &["locks"], &["who", "jobs"], &["sessions"]] {
        let guard = hold(&session, "jobs").await;
        let mut watch = tokio::process::Command::from(live.palisade());
        watch.args(["-o", "json"]).args(command).args(["--watch", "50ms"]);
        let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
        let mut next = async || -> Value {
            let line = soon("another line", lines.next_line()).await.unwrap().expect("more output");
            serde_json::from_str(&line).unwrap()
        };
        let first = next().await;
        guard.release().await.unwrap();
        while next().await == first {}
        let pid = Pid::from_raw(i32::try_from(watch.id().unwrap()).unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert_eq!(soon("the command ends", watch.wait()).await.unwrap().code(), Some(0), "{command:?}");
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_shows_the_cluster_its_locks_and_sessions() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "jobs").await;
    let top = |arguments: &[&str]| {
        let output = live.palisade().arg("top").args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let document: Value = serde_json::from_str(&top(&["-o", "json"])).unwrap();
    assert_eq!(document["status"]["serving"], true);
    assert_eq!(document["locks"]["locks"][0]["token"], guard.token().get());
    assert_eq!(document["sessions"]["sessions"][0]["holding"], 1);
    let screen = top(&["--once"]);
    assert!(screen.starts_with("Healthy: ") && screen.contains("\njobs "), "{screen}");
    client.close().await;
}

/// The commands must notice at once that stdout was closed, not only when they write again. So most of them have an interval of
/// 1 h here, and `watch` gets no events. `top --every 1ms` can write again before it notices, which must not cause an error.
#[cfg(target_os = "linux")] // Relies on how epoll reports a closed pipe.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeating_commands_end_when_stdout_is_closed() {
    let live = Live::start(1).await;
    let commands: [&[&str]; 7] = [
        &["status", "--watch", "1h"],
        &["locks", "--watch", "1h"],
        &["who", "jobs", "--watch", "1h"],
        &["sessions", "--watch", "1h"],
        &["top", "--every", "1h"],
        &["top", "--every", "1ms"],
        &["watch", "jobs", "--snapshot"],
    ];
    for arguments in commands {
        let mut command = tokio::process::Command::from(live.palisade());
        command.args(arguments).kill_on_drop(true);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        soon("the first line", stdout.read_line(&mut line)).await.unwrap();
        drop(stdout);
        let output = soon("the command ends", child.wait_with_output()).await.unwrap();
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{arguments:?}");
    }
}

#[test]
fn commands_print_no_error_if_stdout_is_closed() {
    for arguments in [&["explain"][..], &["config", "show"], &["help", "fencing"], &["man"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = palisade().args(arguments).stdout(writer).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{arguments:?}");
    }
}

/// The commands get a timeout of 1 h. If one of them waited for it, the test would fail.
#[tokio::test]
async fn commands_fail_immediately_if_nothing_listens() {
    // No process listens at this address.
    let endpoint = "127.0.0.1:1";
    for arguments in [&["status"][..], &["locks"], &["why", "jobs"], &["history", "jobs"], &["watch", "jobs"]]
    {
        let mut command = tokio::process::Command::from(palisade());
        command.args(["--endpoints", endpoint, "--timeout", "1h"]).args(arguments).kill_on_drop(true);
        let output = soon("the command ends", command.output()).await.unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            message.starts_with("palisade: nothing listens at 127.0.0.1:1. "),
            "{arguments:?}: {message}"
        );
        assert_eq!(output.status.code(), Some(3), "{arguments:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pauses_of_a_holder_appear_in_locks_sessions_and_metrics() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let mut wrapper =
        Wrapper::start(&live, &["jobs", "--ttl", "6s", "--", "sh", "-c", "echo ready; sleep 1000"]);
    assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
    // `working` is true when the client has reported that it holds a lock.
    let health = async || holder(&client.get_lock(&name("jobs")).await.ok()?)?.0.health;
    let before =
        eventually("the holder reported its health", async || health().await.filter(|health| health.working))
            .await;
    assert!(before.remaining_min_ms.is_some_and(|remaining| remaining <= 6_000), "{before:?}");

    // This pause is shorter than the lease.
    wrapper.signal(Signal::STOP);
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    wrapper.signal(Signal::CONT);
    let paused = eventually("the holder reported its pause", async || {
        health().await.filter(|health| health.pause_longest_ms >= 1_000)
    })
    .await;
    let sessions = client.list_sessions("", 0, 0).await.unwrap();
    assert!(sessions.sessions.iter().any(|session| {
        session.health.as_ref().is_some_and(|health| health.pause_longest_ms == paused.pause_longest_ms)
    }));
    let metrics = live.http(0).get("/metrics").await.unwrap().body;
    let value = |metrics: &str, name: &str| -> f64 {
        let mut values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        values.next().and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}"))
    };
    assert!(value(&metrics, "palisade_holder_pause_seconds_sum") >= 1.0);
    assert!(value(&metrics, "palisade_holder_pause_ttl_ratio_count") >= 1.0);

    // This pause is longer than the lease, so the session expires while its command runs.
    wrapper.signal(Signal::STOP);
    eventually("the expiration is counted", async || {
        let metrics = live.http(0).get("/metrics").await?.body;
        (value(&metrics, "palisade_session_expirations_with_locks_total") >= 1.0).then_some(())
    })
    .await;
    wrapper.signal(Signal::CONT);
    // This exit code means that the lock was lost.
    assert_eq!(wrapper.code().await, Some(123));
    client.close().await;
}
