//! Tests that `palisade lock` and `palisade elect` leave nothing behind. After a signal or a lost lease, they end the command's
//! whole process group. If they get SIGKILL, the kernel kills the command. The next run then removes the temporary file in which
//! they had passed the sequencer to the command.
//!
//! The exit code 123 means that the lock was lost.
#![cfg(target_os = "linux")] // Counts processes in /proc, and needs the guard process.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use palisade_testkit::live::{Live, eventually, holder, name};
use rustix::process::{Pid, Signal};

use super::wrapper::{WRAPPERS, Wrapper, count_processes};

/// The reason why `palisade lock` ends.
#[derive(Clone, Copy, Debug)]
enum End {
    /// It receives this signal.
    Signal(Signal),
    /// It is paused until its lease has ended.
    LeaseEnded,
}

/// A command that ends on a signal, with child and grandchild processes that ignore signals.
const PROCESS_TREE: &str = "(trap '' TERM INT HUP QUIT; sleep 1000 & sleep 1000) & echo $$; exec sleep 1000";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_processes_of_the_command_end_with_palisade() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let table = [
        (End::Signal(Signal::TERM), 143),
        (End::Signal(Signal::INT), 130),
        (End::Signal(Signal::HUP), 129),
        (End::Signal(Signal::QUIT), 131),
        (End::LeaseEnded, 123),
    ];
    for (wrapper, (end, expected)) in WRAPPERS.into_iter().flat_map(|w| table.map(|t| (w, t))) {
        let ttl = if matches!(end, End::LeaseEnded) { "2s" } else { "60s" };
        let arguments = [
            "jobs",
            "--ttl",
            ttl,
            "--lock-delay",
            "0s",
            "--kill-after",
            "300ms",
            "--",
            "sh",
            "-c",
            PROCESS_TREE,
        ];
        let mut wrapper = Wrapper::start_as(wrapper, &live, &arguments);
        let group = wrapper.read_pid().await;
        eventually("all processes have started", async || (group_size(group) >= 3).then_some(())).await;
        match end {
            End::Signal(signal) => wrapper.signal(signal),
            End::LeaseEnded => {
                wrapper.signal(Signal::STOP);
                let ended =
                    async || holder(&client.get_lock(&name("jobs")).await.ok()?).is_none().then_some(());
                eventually("the lease has ended", ended).await;
                wrapper.signal(Signal::CONT);
            }
        }
        assert_eq!(wrapper.code().await, Some(expected), "{end:?}");
        assert_eq!(group_size(group), 0, "{end:?}");
        let view = client.get_lock(&name("jobs")).await.unwrap();
        assert_eq!(holder(&view), None, "{end:?}");
    }
    client.close().await;
}

fn group_size(group: Pid) -> usize {
    count_processes(|_, process_group| process_group == group)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_palisade_removes_the_file_of_a_killed_one() {
    let live = Live::start(1).await;
    let script = "echo $$; echo $PALISADE_SEQUENCER_FILE; exec sleep 1000";
    // A killed `palisade elect` can't stop its command, so the kernel does it.
    let mut leader = Wrapper::start_as("elect", &live, &["scheduler", "--", "sh", "-c", script]);
    let leader_command = leader.read_pid().await;
    leader.kill().await;
    eventually("the command of the leader has ended", async || {
        (count_processes(|pid, _| pid == leader_command) == 0).then_some(())
    })
    .await;

    let mut wrapper = Wrapper::start(&live, &["jobs", "--", "sh", "-c", script]);
    let command = wrapper.read_pid().await;
    let file = PathBuf::from(wrapper.line().await.unwrap());
    let mut running =
        Wrapper::start(&live, &["others", "--", "sh", "-c", "echo $PALISADE_SEQUENCER_FILE; sleep 1000"]);
    let file_in_use = PathBuf::from(running.line().await.unwrap());
    wrapper.kill().await;
    eventually("the command has ended", async || {
        (count_processes(|pid, _| pid == command) == 0).then_some(())
    })
    .await;
    assert!(file.exists(), "a killed process leaves its sequencer file behind");

    // Files younger than a minute aren't removed, because their owner may not have taken its file lock yet. That file lock
    // is what shows that a sequencer file is still in use.
    backdate(&file);
    backdate(&file_in_use);
    assert_eq!(super::wrapper::run_lock(&live, &["third", "--", "true"]).await, Some(0));
    assert!(!file.exists(), "the next process removes the file");
    assert!(file_in_use.exists(), "a file that is in use stays");
    running.signal(Signal::TERM);
    assert_eq!(running.code().await, Some(143));
}

/// Sets the modification time of a file to five minutes ago.
fn backdate(file: &Path) {
    let file = std::fs::OpenOptions::new().append(true).open(file).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(300)).unwrap();
}
