//! Tests the exit codes of `palisade lock` and `palisade elect`.
//!
//! Both return the exit code of their command, or 128 plus the number of the signal that ended it. 124 means that the lock
//! was not acquired, and 125 that `palisade` itself failed. 126 and 127 mean that the command could not be run or found, as
//! in a shell.

use std::time::{Duration, Instant};

use palisade_client::Client;
use palisade_testkit::live::{Live, assert_in_time, eventually, holder, name};

use super::wrapper::{WRAPPERS, Wrapper, run_lock, run_wrapper};
use palisade_proto::v1;

async fn is_held(client: &Client, lock: &str) -> bool {
    holder(&client.get_lock(&name(lock)).await.unwrap()).is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_code_is_that_of_the_command_or_explains_the_failure() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let table: [(&[&str], i32); 13] = [
        (&["jobs", "--", "true"], 0),
        (&["jobs", "sh", "-c", "exit 7"], 7),
        (&["jobs", "--wait", "1m30s", "--", "true"], 0),
        (&["jobs", "--", "sh", "-c", "exit 7"], 7),
        // The code of the command is returned even if palisade uses the same code.
        (&["jobs", "--", "sh", "-c", "exit 124"], 124),
        (&["jobs", "--", "sh", "-c", "kill -TERM $$"], 143),
        (&["jobs", "--", "sh", "-c", "kill -KILL $$"], 137),
        (&["jobs", "--", "/"], 126),
        (&["jobs", "--", "no-such-command-anywhere"], 127),
        (&["jobs", "--foreground", "--", "sh", "-c", "exit 9"], 9),
        // An empty name, a TTL that is too short, and a lock-delay that is too long.
        (&["", "--", "true"], 125),
        (&["jobs", "--ttl", "1s", "--", "true"], 125),
        (&["jobs", "--lock-delay", "61s", "--", "true"], 125),
    ];
    for (wrapper, (arguments, expected)) in WRAPPERS.into_iter().flat_map(|w| table.map(|t| (w, t))) {
        assert_eq!(run_wrapper(wrapper, &live, arguments).await, Some(expected), "{wrapper} {arguments:?}");
        assert!(!is_held(&client, "jobs").await, "{wrapper} {arguments:?} did not release the lock");
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_not_acquired_in_time_returns_124_or_the_chosen_code() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let mut first = Wrapper::start(&live, &["jobs", "--", "sleep", "1000"]);
    eventually("the lock is held", async || is_held(&client, "jobs").await.then_some(())).await;
    // A process that gives up must change neither the holder nor the queue.
    let before = held_by(&client.get_lock(&name("jobs")).await.unwrap());
    let table: [(&[&str], i32); 6] = [
        (&["jobs", "--nonblock", "--", "true"], 124),
        (&["jobs", "-n", "-E", "9", "--", "true"], 9),
        (&["jobs", "-n", "-E", "0", "--", "false"], 0),
        (&["jobs", "--wait", "0s", "--", "true"], 124),
        (&["jobs", "--wait", "200ms", "--", "true"], 124),
        (&["jobs", "-w", "200ms", "--conflict-exit-code", "77", "--", "true"], 77),
    ];
    for (arguments, expected) in table {
        assert_eq!(run_lock(&live, arguments).await, Some(expected), "{arguments:?}");
        let view = client.get_lock(&name("jobs")).await.unwrap();
        assert_eq!((view.queue.len(), held_by(&view)), (0, before.clone()), "{arguments:?}");
    }
    let mut next = Wrapper::start(&live, &["jobs", "--wait", "1m", "--", "sh", "-c", "exit 3"]);
    eventually("the second process waits", async || {
        (client.get_lock(&name("jobs")).await.unwrap().queue.len() == 1).then_some(())
    })
    .await;
    first.signal(rustix::process::Signal::TERM);
    assert_eq!(first.code().await, Some(143));
    assert_eq!(next.code().await, Some(3), "the waiting process gets the lock");
    client.close().await;
}

/// Returns the holder and its token, without the process health, which changes with each keepalive.
fn held_by(lock: &v1::Lock) -> Option<(v1::Holder, u64)> {
    holder(lock).map(|(holder, token)| (v1::Holder { health: None, ..holder }, token))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_also_limits_the_time_without_a_leader() {
    let live = Live::start(3).await;
    for node in 0..3 {
        live.pause(node).await;
    }
    let started = Instant::now();
    // The code is 124 only if the lock was unavailable. Here, `palisade lock` could not even open a session.
    assert_eq!(run_lock(&live, &["jobs", "--timeout", "1h", "--wait", "2s", "--", "true"]).await, Some(125));
    // If --wait didn't apply here, the client would repeat its request for an hour, and need as long again to close the session.
    assert_in_time("giving up", started.elapsed(), Duration::from_secs(9));
}
