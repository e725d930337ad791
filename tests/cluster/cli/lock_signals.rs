//! Tests signals to `palisade lock` and `palisade elect`, while the command runs and while they wait for the lock.

use std::process::Command;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold, name};
use rustix::process::Signal;

use super::wrapper::{WRAPPERS, Wrapper};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_are_forwarded_to_the_command() {
    let live = Live::start(1).await;
    let signals = [
        ("TERM", Signal::TERM, 41),
        ("INT", Signal::INT, 42),
        ("HUP", Signal::HUP, 43),
        ("QUIT", Signal::QUIT, 44),
        ("USR1", Signal::USR1, 45),
    ];
    for (wrapper, (signal_name, signal, expected)) in
        WRAPPERS.into_iter().flat_map(|w| signals.map(|s| (w, s)))
    {
        let script =
            format!("trap 'exit {expected}' {signal_name}; echo ready; while :; do sleep 0.05; done");
        let mut wrapper = Wrapper::start_as(wrapper, &live, &["jobs", "--", "sh", "-c", &script]);
        assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
        wrapper.signal(signal);
        assert_eq!(wrapper.code().await, Some(expected), "{signal_name}");
    }
    // A signal ends a command that doesn't catch it. The exit code is then 128 plus the number of the signal.
    let ends = [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129)];
    for (wrapper, (signal, expected)) in WRAPPERS.into_iter().flat_map(|w| ends.map(|e| (w, e))) {
        let mut wrapper =
            Wrapper::start_as(wrapper, &live, &["jobs", "--", "sh", "-c", "echo ready; exec sleep 1000"]);
        assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
        wrapper.signal(signal);
        assert_eq!(wrapper.code().await, Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ignored_sighup_stays_ignored_for_the_command() {
    let live = Live::start(1).await;
    let script = "trap 'exit 45' USR1; kill -HUP $$; echo ready; while :; do sleep 0.05; done";
    // This is what `nohup` does.
    let mut command = Command::new("sh");
    command.args(["-c", r#"trap '' HUP; exec "$@""#, "sh", env!("CARGO_BIN_EXE_palisade"), "--context"]);
    command.arg(live.root_context_file()).args(["lock", "jobs", "--", "sh", "-c", script]);
    let mut wrapper = Wrapper::from_command(command);
    assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
    wrapper.signal(Signal::HUP);
    wrapper.signal(Signal::USR1);
    assert_eq!(wrapper.code().await, Some(45));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signal_ends_the_wait_and_leaves_the_queue() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "jobs").await;
    let ends = [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129), (Signal::QUIT, 131)];
    for (wrapper, (signal, expected)) in WRAPPERS.into_iter().flat_map(|w| ends.map(|e| (w, e))) {
        let mut waiting = Wrapper::start_as(wrapper, &live, &["jobs", "--", "echo", "it ran"]);
        let queued = async || (client.get_lock(guard.lock()).await.unwrap().queue.len() == 1).then_some(());
        eventually("the process waits", queued).await;
        waiting.signal(signal);
        assert_eq!(waiting.code().await, Some(expected));
        assert_eq!(client.get_lock(guard.lock()).await.unwrap().queue.len(), 0);
        assert_eq!(waiting.line().await, None, "the command did not run");
    }
    guard.check().unwrap();
    guard.release().await.unwrap();
    let view = client.get_lock(&name("jobs")).await.unwrap();
    assert_eq!(palisade_testkit::live::holder(&view), None, "an ended process gets no lock");
    client.close().await;
}
