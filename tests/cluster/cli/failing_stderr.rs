//! `palisade` must keep working if it can't write to stderr. Here, stderr is `/dev/full`, where each write fails.
#![cfg(target_os = "linux")] // Other systems have no /dev/full.

use std::fs::OpenOptions;
use std::time::Duration;

use palisade_core::ids::Slot;
use palisade_core::token::Token;
use palisade_testkit::live::{Live, eventually, hold, holder, name};

use super::wrapper::{WRAPPERS, Wrapper};

/// Starts `palisade`. Each of its writes to stderr fails.
fn start_with_failing_stderr(live: &Live, arguments: &[&str]) -> Wrapper {
    let mut command = live.palisade();
    command.args(arguments);
    command.stderr(OpenOptions::new().write(true).open("/dev/full").unwrap());
    Wrapper::from_command(command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lock_stops_the_command_even_if_stderr_fails() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    for wrapper in WRAPPERS {
        let arguments = [wrapper, "jobs", "--", "sh", "-c", "exit 7"];
        assert_eq!(start_with_failing_stderr(&live, &arguments).code().await, Some(7), "{wrapper}");
    }
    // The command prints a line on SIGTERM. If palisade panicked, the kernel would kill the command without SIGTERM.
    let script = "trap 'echo stopped; exit 0' TERM; echo ready; while :; do sleep 0.1; done";
    let mut wrapper = start_with_failing_stderr(&live, &["lock", "jobs", "--", "sh", "-c", script]);
    assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
    let held = async || holder(&client.get_lock(&name("jobs")).await.unwrap());
    let (_, token) = eventually("the lock is held", held).await;
    let token = Token::new(token).unwrap();
    client.break_lock(&name("jobs"), Slot(0), token, Some(Duration::ZERO)).await.unwrap();
    assert_eq!(wrapper.line().await.as_deref(), Some("stopped"));
    // This exit code means that the lock was lost.
    assert_eq!(wrapper.code().await, Some(123));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_serves_requests_even_if_stderr_fails() {
    let mut live = Live::prepare(1);
    let with_failing_stderr = ["sh", "-c", r#"exec "$@" 2> /dev/full"#, "sh"];
    live.cluster.wrap(0, with_failing_stderr.map(str::to_owned).to_vec());
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    hold(&session, "jobs").await.release().await.unwrap();
    client.close().await;
}
