//! Tests `palisade lock --once`.

use palisade_testkit::live::{Live, eventually, name};

use super::wrapper::{Wrapper, code_and_stderr};

const PRINT_KEY: &str = "echo $PALISADE_IDEMPOTENCY_KEY";

fn start(live: &Live, key: &str, script: &str) -> Wrapper {
    Wrapper::start(
        live,
        &["nightly", "--once", key, "--ttl", "4s", "--lock-delay", "0s", "--kill-after", "0s", "-c", script],
    )
}

/// Returns the first line of each job that has run. All must succeed.
async fn runs(jobs: impl IntoIterator<Item = Wrapper>) -> Vec<String> {
    let mut lines = Vec::new();
    for mut job in jobs {
        lines.extend(job.line().await);
        assert_eq!(job.code().await, Some(0));
    }
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_key_runs_once_also_after_a_restart_of_the_node() {
    let mut live = Live::start(1).await;
    assert_eq!(runs([(); 3].map(|()| start(&live, "monday", PRINT_KEY))).await, ["nightly:monday"]);
    live.cluster.kill(0);
    live.cluster.start_node(0).unwrap();
    live.ready().await;
    for (key, count) in [("monday", 0), ("$(exit 1) \"tuesday\"", 1), ("monday", 0)] {
        assert_eq!(runs([start(&live, key, PRINT_KEY)]).await, vec![format!("nightly:{key}"); count]);
    }
    let (code, message) = code_and_stderr(&live, &["lock", "nightly", "--once", "monday", "false"]).await;
    assert!(code == Some(0) && message.contains("nightly has already run for \"monday\""), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_or_killed_run_is_followed_by_one_more() {
    let live = Live::start(1).await;
    assert_eq!(start(&live, "monday", "exit 3").code().await, Some(3));
    let mut killed = start(&live, "monday", "echo started; exec sleep 600");
    assert!(killed.line().await.is_some());
    let others = [(); 2].map(|()| start(&live, "monday", PRINT_KEY));
    let client = live.client_of(0);
    eventually("both wait", async || {
        client.get_lock(&name("nightly")).await.ok().filter(|lock| lock.waiting == 2)
    })
    .await;
    killed.kill().await;
    assert_eq!(runs(others).await, ["nightly:monday"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_does_not_start_if_its_run_cannot_be_recorded() {
    let live = Live::start(1).await;
    let save = ["lock", "used", "--checkpoint", "-c", "echo row 7 > $PALISADE_CHECKPOINT_FILE"];
    assert_eq!(code_and_stderr(&live, &save).await.0, Some(0));
    assert_eq!(code_and_stderr(&live, &["admin", "settings", "slot_memories_max=1"]).await.0, Some(0));
    for (arguments, expected) in [
        (&["used", "--once", "a"][..], "doesn't come from --once"),
        (&["new", "--once", "a"], "--once needs a checkpoint"),
        (&["a", "--once", ""], "the key is empty"),
        (&["a", "--once", &"k".repeat(101)], "at most 100 bytes"),
        (&["a", "--once", "a", "--checkpoint"], "cannot be used with"),
        (&["a", "--once", "a", "--shared"], "one exclusive lock"),
        (&["a", "--once", "a", "--capacity", "2"], "one exclusive lock"),
        (&["a", "b", "--once", "a"], "one exclusive lock"),
    ] {
        let (code, message) =
            code_and_stderr(&live, &[&["lock"], arguments, &["--", "false"]].concat()).await;
        assert!(code == Some(125) && message.contains(expected), "{arguments:?}: {message}");
    }
}
