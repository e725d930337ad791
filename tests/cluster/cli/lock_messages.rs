//! Tests the warnings and errors of `palisade lock`.

use std::process::Stdio;
use std::time::Duration;

use palisade_testkit::live::{Live, soon};
use rustix::process::Signal;
use tokio::io::AsyncReadExt;

use super::wrapper::{Wrapper, code_and_stderr};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nested_request_for_the_same_lock_fails() {
    let live = Live::start(1).await;
    let program = env!("CARGO_BIN_EXE_palisade");
    // Runs `palisade lock <outer>`, whose command is `palisade lock <inner>`.
    let nested = async |outer: &[&str], inner: &str| {
        let script = format!("\"$0\" lock {inner}");
        code_and_stderr(&live, &[&["lock"], outer, &["--", "sh", "-c", &script, program]].concat()).await
    };
    // The inner command would wait for its own parent forever, so it fails instead. 125 means that `palisade lock` itself failed.
    let (code, errors) = nested(&["jobs"], "jobs true").await;
    assert_eq!(code, Some(125), "{errors}");
    assert!(
        errors.contains("jobs is already held by the `palisade` command that started this one"),
        "{errors}"
    );
    // It also fails if a `palisade lock` for another lock runs between the two.
    let (code, errors) = nested(&["jobs"], "others \"$0\" lock jobs true").await;
    assert_eq!(code, Some(125), "{errors}");
    // These inner commands can't wait forever, so they are allowed. 124 means that the lock was not acquired.
    assert_eq!(nested(&["jobs"], "others true").await.0, Some(0));
    assert_eq!(nested(&["jobs"], "jobs --nonblock true").await.0, Some(124));
    assert_eq!(nested(&["jobs", "--capacity", "2"], "jobs --capacity 2 true").await.0, Some(0));
    assert_eq!(nested(&["jobs", "--shared"], "jobs --shared true").await.0, Some(0));
    // This one would wait forever again.
    assert_eq!(
        nested(&["jobs"], "jobs --shared true").await.0,
        Some(125),
        "the exclusive lock blocks readers"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lock_delay_causes_a_warning() {
    let live = Live::start(1).await;
    let warning = "because the lock-delay (0.0s) is shorter than --kill-after (5.0s)";
    let errors = code_and_stderr(&live, &["lock", "jobs", "--lock-delay", "0s", "--", "true"]).await.1;
    assert!(errors.contains(warning), "{errors}");
    let safe = [&["lock", "jobs", "--", "true"][..], &["lock", "jobs", "--lock-delay", "5s", "--", "true"]];
    for arguments in safe {
        let errors = code_and_stderr(&live, arguments).await.1;
        assert!(!errors.contains("warning"), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_without_a_cluster_says_that_the_lock_stays_held() {
    let mut live = Live::start(1).await;
    // After SIGTERM, `palisade lock` must exit promptly. If it waited for `--timeout` or for the lease (5 minutes each), the
    // test would time out.
    let mut command = live.palisade();
    command.args(["--timeout", "5m", "lock", "jobs", "--ttl", "5m"]);
    command.args(["--", "sh", "-c", "echo ready; exec sleep 1000"]).stderr(Stdio::piped());
    let mut wrapper = Wrapper::from_command(command);
    assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
    live.cluster.kill_all();
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.code().await, Some(143));
    let mut errors = String::new();
    soon("stderr is closed", wrapper.stderr().read_to_string(&mut errors)).await.unwrap();
    let expected = "no node responded, so jobs stays locked until its lease (up to 5m 00s) and lock-delay (15.0s) have passed";
    assert!(errors.contains(expected), "{errors}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_lines_are_printed_only_with_verbose() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(10));
    client.close().await;
    live.cluster.kill_all();
    let arguments = ["--timeout", "2s", "lock", "jobs", "--", "true"];
    let (code, errors) = code_and_stderr(&live, &arguments).await;
    assert_eq!(code, Some(125));
    assert!(!errors.is_empty() && errors.lines().all(|line| line.starts_with("palisade: ")), "{errors}");
    let verbose = code_and_stderr(&live, &[&["-vv"], &arguments[..]].concat()).await.1;
    assert!(verbose.lines().any(|line| !line.starts_with("palisade: ")), "{verbose}");
}
