//! Tests that the command of `palisade lock` ends if the lock is lost, or if `palisade lock` is killed. The exit code 123
//! means that the lock was lost.
#![cfg(target_os = "linux")] // Counts processes in /proc, and needs the guard process.

use std::time::Duration;

use palisade_testkit::live::{Live, eventually, name};
use rustix::process::Signal;

use super::wrapper::{Wrapper, count_processes};

/// A command with a child process. Both ignore SIGTERM. The command prints its process ID, which is also the ID of its group, and
/// takes a path as its argument `$0`. When the lock is lost, the pipe `PALISADE_LOST_FD` is closed. Then `cat` ends, and the
/// child creates a file at that path.
const IGNORES_SIGTERM: &str =
    "trap '' TERM; (cat /dev/fd/$PALISADE_LOST_FD; : > \"$0\"; sleep 1000) & echo $$; wait";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_is_killed_at_the_end_of_the_lease_without_a_cluster() {
    let mut live = Live::start(3).await;
    let notified = live.cluster.directory().join("lost");
    let mut wrapper = Wrapper::start(
        &live,
        &[
            "jobs",
            "--ttl",
            "2s",
            "--kill-after",
            "1s",
            "--",
            "sh",
            "-c",
            IGNORES_SIGTERM,
            notified.to_str().unwrap(),
        ],
    );
    let group = wrapper.read_pid().await;
    assert!(count_processes(|_, process_group| process_group == group) >= 2);
    live.cluster.kill_all();
    assert_eq!(wrapper.code().await, Some(123));
    assert_eq!(count_processes(|_, process_group| process_group == group), 0, "all processes have ended");
    assert!(notified.exists(), "the command noticed the loss");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn palisade_paused_past_its_lease_stops_its_command() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let script = "sleep 1000 & echo $$; wait";
    let arguments = ["jobs", "--ttl", "2s", "--lock-delay", "0s", "--", "sh", "-c", script];
    let mut wrapper = Wrapper::start(&live, &arguments);
    let group = wrapper.read_pid().await;
    wrapper.signal(Signal::STOP);
    // The paused process sends no keepalives, so its lease ends and another client gets the lock.
    let session = client.open_session().await.unwrap();
    let guard = palisade_testkit::live::hold(&session, "jobs").await;
    wrapper.signal(Signal::CONT);
    assert_eq!(wrapper.code().await, Some(123));
    assert_eq!(count_processes(|_, process_group| process_group == group), 0);
    let view = client.get_lock(guard.lock()).await.unwrap();
    assert_eq!(
        palisade_testkit::live::holder(&view).unwrap().1,
        guard.token().get(),
        "the new holder keeps the lock"
    );
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_paused_past_its_lease_rejoins_the_queue() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = palisade_testkit::live::hold(&session, "jobs").await;
    let has_waiters =
        async |count| (client.get_lock(&name("jobs")).await.unwrap().queue.len() == count).then_some(());
    let mut wrapper = Wrapper::start(&live, &["jobs", "--ttl", "4s", "--", "echo", "ran"]);
    eventually("the command waits", async || has_waiters(1).await).await;
    wrapper.signal(Signal::STOP);
    eventually("the waiter's session expires", async || has_waiters(0).await).await;
    wrapper.signal(Signal::CONT);
    guard.release().await.unwrap();
    assert_eq!(wrapper.line().await.as_deref(), Some("ran"));
    assert_eq!(wrapper.code().await, Some(0));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_does_not_outlive_palisade() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    // SIGTERM ends all processes of the group.
    let script = "sleep 1000 & sleep 1000 & echo $$; wait";
    let mut wrapper = Wrapper::start(&live, &["jobs", "--", "sh", "-c", script]);
    let group = wrapper.read_pid().await;
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.code().await, Some(143));
    assert_eq!(count_processes(|_, process_group| process_group == group), 0);

    // After SIGKILL, the kernel kills the command. The lock stays unavailable until its lease and lock-delay have passed.
    let script = "echo $$; exec sleep 1000";
    let mut wrapper = Wrapper::start(&live, &["jobs", "--", "sh", "-c", script]);
    let command = wrapper.read_pid().await;
    wrapper.kill().await;
    eventually("the command has ended", async || {
        (count_processes(|pid, _| pid == command) == 0).then_some(())
    })
    .await;
    let view = client.get_lock(&name("jobs")).await.unwrap();
    assert!(palisade_testkit::live::holder(&view).is_some(), "{view:?}");
    client.close().await;
}
