//! Tests `palisade lock` with shared locks, semaphores, several locks, checkpoints and deadlines.
//!
//! The exit code 124 means that the lock was not acquired, 125 that `palisade` failed, and 143 that SIGTERM ended the command.

use std::time::Duration;

use palisade_client::Client;
use palisade_proto::v1;
use palisade_testkit::live::{Live, eventually, name};
use serde_json::Value;

use super::wrapper::{Wrapper, run_lock};

async fn view(client: &Client, lock: &str) -> v1::Lock {
    client.get_lock(&name(lock)).await.unwrap()
}

fn held_slots(view: &v1::Lock) -> Vec<v1::HeldSlot> {
    view.slots.iter().filter_map(|slot| slot.held.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exclusive_holder_waits_for_all_shared_holders() {
    let live = Live::start(3).await;
    let client = live.client(Duration::from_secs(10));
    let script = ["sh", "-c", "echo $PALISADE_TOKEN; exec sleep 1000"];
    let reader = [&["catalog", "--shared", "--"][..], &script].concat();
    let mut readers = [Wrapper::start(&live, &reader), Wrapper::start(&live, &reader)];
    let tokens = [readers[0].line().await.unwrap(), readers[1].line().await.unwrap()];
    assert_eq!(tokens[0], tokens[1], "shared holders have the same token");
    // The next `palisade lock` gets the readers' token for `catalog`, and a new token for `orders`. Its single release request
    // must free both locks, although their tokens differ.
    assert_eq!(run_lock(&live, &["catalog", "orders", "--shared", "--", "true"]).await, Some(0));
    assert_eq!(held_slots(&view(&client, "catalog").await)[0].holders.len(), 2);
    let mut writer = Wrapper::start(&live, &[&["catalog", "--"][..], &script].concat());
    let waits = async || (view(&client, "catalog").await.queue.len() == 1).then_some(());
    eventually("the writer waits", waits).await;
    // A later reader doesn't overtake the writer.
    assert_eq!(run_lock(&live, &["catalog", "--shared", "--nonblock", "--", "true"]).await, Some(124));
    for reader in &mut readers {
        reader.signal(rustix::process::Signal::TERM);
        assert_eq!(reader.code().await, Some(143));
    }
    let token: u64 = writer.line().await.unwrap().parse().unwrap();
    assert!(token > tokens[0].parse().unwrap());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_holder_of_a_semaphore_has_its_own_slot() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let script = ["sh", "-c", "echo $PALISADE_SLOT $PALISADE_TOKEN; exec sleep 1000"];
    let arguments = [&["gpu", "--capacity", "2", "--"][..], &script].concat();
    let mut holders = [Wrapper::start(&live, &arguments), Wrapper::start(&live, &arguments)];
    let mut slots = Vec::new();
    for holder in &mut holders {
        let line = holder.line().await.unwrap();
        slots.push(line.split(' ').next().unwrap().to_owned());
    }
    slots.sort();
    assert_eq!(slots, ["0", "1"]);
    assert_eq!(run_lock(&live, &["gpu", "--capacity", "2", "-n", "--", "true"]).await, Some(124));
    // A request fails if its capacity differs from that of the lock.
    assert_eq!(run_lock(&live, &["gpu", "--capacity", "3", "-n", "--", "true"]).await, Some(125));
    // One process can acquire all slots.
    let all = "echo $PALISADE_HELD";
    let mut both = Wrapper::start(&live, &["cpu", "--capacity", "2", "--slots", "2", "--", "sh", "-c", all]);
    let held: Value = serde_json::from_str(&both.line().await.unwrap()).unwrap();
    assert_eq!((held[0]["slot"].as_u64(), held[1]["slot"].as_u64()), (Some(0), Some(1)));
    assert_eq!(held[0]["token"], held[1]["token"]);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_locks_are_acquired_together_or_not_at_all() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let mut one = Wrapper::start(&live, &["accounts/9", "--", "sh", "-c", "echo ready; exec sleep 1000"]);
    assert_eq!(one.line().await.as_deref(), Some("ready"));
    let script = "echo $PALISADE_HELD; exec sleep 1000";
    let mut both = Wrapper::start(&live, &["accounts/7", "accounts/9", "--", "sh", "-c", script]);
    let waits = async || (view(&client, "accounts/9").await.queue.len() == 1).then_some(());
    eventually("the second process waits for both locks", waits).await;
    assert_eq!(held_slots(&view(&client, "accounts/7").await), [], "it holds no lock while it waits");
    one.signal(rustix::process::Signal::TERM);
    let held: Value = serde_json::from_str(&both.line().await.unwrap()).unwrap();
    let locks: Vec<_> = held.as_array().unwrap().iter().map(|part| part["lock"].as_str().unwrap()).collect();
    assert_eq!(locks, ["accounts/7", "accounts/9"]);
    // A sequencer is a JWT, which has three parts.
    assert!(held[1]["sequencer"].as_str().unwrap().split('.').count() == 3);
    for lock in ["accounts/7", "accounts/9"] {
        assert_eq!(held_slots(&view(&client, lock).await).len(), 1, "{lock}");
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_holder_gets_the_checkpoint_even_after_a_crash() {
    let live = Live::start(1).await;
    let run = async |script: &str| {
        let mut wrapper = Wrapper::start(
            &live,
            &["nightly", "--checkpoint", "--lock-delay", "0s", "--", "sh", "-c", script],
        );
        let line = wrapper.line().await;
        (line, wrapper.code().await)
    };
    let save = "cat $PALISADE_CHECKPOINT_FILE; echo; printf 'page 7' > $PALISADE_CHECKPOINT_FILE";
    assert_eq!(run(save).await, (Some(String::new()), Some(0)));
    let load = "echo $(cat $PALISADE_CHECKPOINT_FILE) after $PALISADE_PREVIOUS_ENDED";
    assert_eq!(run(load).await.0.as_deref(), Some("page 7 after released"));
    // A command that is killed before it saves a checkpoint leaves the old one.
    let mut killed = Wrapper::start(
        &live,
        &[
            "nightly",
            "--checkpoint",
            "--ttl",
            "2s",
            "--lock-delay",
            "0s",
            "--",
            "sh",
            "-c",
            "echo ready; exec sleep 1000",
        ],
    );
    assert_eq!(killed.line().await.as_deref(), Some("ready"));
    killed.kill().await;
    assert_eq!(run(load).await.0.as_deref(), Some("page 7 after expired"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_is_stopped_after_its_own_deadlines() {
    // The test must pause the node well before the 2 s deadlines, so other tests must not delay it.
    let live = Live::start_busy(1, &[]).await;
    let client = live.client(Duration::from_secs(10));
    let common = ["--lock-delay", "0s", "--kill-after", "300ms"];
    let sleeps = ["--", "sh", "-c", "echo ready; exec sleep 1000"];
    for (lock, flags) in [("long", ["--hold-max", "2s"]), ("stalled", ["--progress-timeout", "2s"])] {
        let rest = ["--ttl", "60s", "--", "sh", "-c", "echo $$; exec sleep 1000"];
        let mut wrapper = Wrapper::start(&live, &[&[lock][..], &common, &flags, &rest].concat());
        let command = wrapper.read_pid().await;
        // Both `palisade lock` and the node enforce the deadline, and the node does so only 40 ms later. Pausing the node ensures
        // that `palisade lock` stops the command on its own.
        live.pause(0).await;
        let has_ended = async || rustix::process::test_kill_process(command).err();
        eventually("the holder stops its command", has_ended).await;
        live.cluster.wake(0);
        // This exit code means that the lock was lost.
        assert_eq!(wrapper.code().await, Some(123), "{lock}");
        let free = async || held_slots(&view(&client, lock).await).is_empty().then_some(());
        eventually("the lock is free", free).await;
    }
    // `palisade lock` also releases the lock. The node has added the time of its pause to the progress timeout. So the release
    // arrives before that timeout, and the hold ends as released instead of overdue.
    let page = client.history(&name("stalled"), 1, 0).await.unwrap();
    assert_eq!(page.holds[0].ended(), v1::EndReason::Released);
    // If the holder is paused, the cluster ends the hold.
    let arguments = [&["stopped"][..], &common, &["--ttl", "60s", "--hold-max", "2s"], &sleeps].concat();
    let mut wrapper = Wrapper::start(&live, &arguments);
    assert_eq!(wrapper.line().await.as_deref(), Some("ready"));
    wrapper.signal(rustix::process::Signal::STOP);
    let free = async || held_slots(&view(&client, "stopped").await).is_empty().then_some(());
    eventually("the cluster ends the hold", free).await;
    let page = client.history(&name("stopped"), 1, 0).await.unwrap();
    assert_eq!(page.holds[0].ended(), v1::EndReason::Overdue);
    wrapper.signal(rustix::process::Signal::CONT);
    assert_eq!(wrapper.code().await, Some(123));
    // A command that reports progress can run for longer than the timeout.
    let works = "for i in $(seq 16); do : > $PALISADE_PROGRESS_FILE; sleep 0.5; done; exit 7";
    let arguments =
        [&["works"][..], &common, &["--progress-timeout", "5s", "--", "sh", "-c", works]].concat();
    assert_eq!(run_lock(&live, &arguments).await, Some(7));
    client.close().await;
}
