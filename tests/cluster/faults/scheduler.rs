//! Tests `examples/scheduler.rs`, in which several processes elect a leader that appends a line to a file for each scheduled
//! run. The elected scheduler is paused until its lease has expired, and then tries to write.

use std::path::Path;

use palisade_testkit::live::{Job, Live, example};
use rustix::process::Signal;

fn start(live: &Live, name: &str, file: &Path, more: &[&str]) -> Job {
    let context = live.root_context_file().display().to_string();
    let file = file.to_str().unwrap();
    let arguments = [file, "--name", name, "--context", &context, "--every", "1", "--ttl", "2"];
    Job::start(&example("scheduler"), &[&arguments, more].concat())
}

/// Returns the due time, the token and the name of the process for each line in the file.
fn runs(file: &Path) -> Vec<(u64, u64, String)> {
    let text = std::fs::read_to_string(file).unwrap();
    let run = |line: &str| {
        let mut words = line.split(' ');
        let mut number = || words.next().unwrap().parse().unwrap();
        (number(), number(), words.next().unwrap().to_owned())
    };
    text.lines().map(run).collect()
}

/// Starts two schedulers. The first one pauses itself with SIGSTOP right before its first write. Returns both when the second
/// one has become the leader and has written.
async fn pause_first_until_second_leads(live: &Live, file: &Path, more: &[&str]) -> (Job, Job) {
    let mut first = start(live, "first", file, &[&["--new", "--stop"], more].concat());
    first.stopped().await;
    let mut second = start(live, "second", file, more);
    second.wait_for_line("ran").await;
    (first, second)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_writes_nothing() {
    let mut live = Live::start(3).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("runs.txt");
    let (mut first, mut second) = pause_first_until_second_leads(&live, &file, &[]).await;
    first.signal(Signal::CONT);
    let rejected = first.wait_for_line("rejected").await;
    assert!(rejected.contains("stale"), "{rejected}");

    // The second scheduler resigns, and the first one is elected again.
    second.wait_for_line("ran").await;
    second.signal(Signal::TERM);
    let (code, output) = second.end().await;
    assert_eq!((code, output.lines().last()), (Some(0), Some("second resigned")));
    first.wait_for_line("first is the leader").await;
    first.wait_for_line("ran").await;

    // The leader of the Raft cluster is killed. The scheduler keeps its own leadership.
    let leader = live.leader().await;
    live.cluster.kill(leader);
    live.leader().await;
    for _ in 0..2 {
        first.wait_for_line("ran").await;
    }
    first.signal(Signal::TERM);
    assert_eq!(first.end().await.0, Some(0));

    let runs = runs(&file);
    assert!(runs.is_sorted_by(|a, b| a.0 < b.0), "each run must happen once: {runs:?}");
    assert!(runs.is_sorted_by_key(|run| run.1), "tokens must increase: {runs:?}");
    assert_eq!(runs[0].2, "second", "{runs:?}");
    assert_eq!(runs.last().unwrap().2, "first", "{runs:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_fence_a_paused_leader_overwrites() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("runs.txt");
    let (mut first, _second) = pause_first_until_second_leads(&live, &file, &["--unfenced"]).await;
    first.signal(Signal::CONT);
    first.wait_for_line("ran").await;
    let runs = runs(&file);
    assert!(
        !runs.is_sorted_by_key(|run| run.1),
        "a run with an older token must follow a newer one: {runs:?}"
    );
    let at = runs.iter().position(|run| run.2 == "first").unwrap();
    assert!(at > 0 && runs[at].0 <= runs[at - 1].0, "the late run repeats an earlier due time: {runs:?}");
}
