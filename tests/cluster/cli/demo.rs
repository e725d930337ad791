//! Tests `palisade demo`. The demo freezes worker A past its lease, lets worker B take over, and then lets A write again. It
//! does that in two *rounds*: first with a file that doesn't check tokens (unfenced), and then with one that does (fenced).

use std::process::{Output, Stdio};

use palisade_testkit::live::{HttpClient, Turn, eventually, soon};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncBufReadExt;

use super::palisade;

/// Runs the demo. Its temporary files are below the returned directory.
fn demo(arguments: &[&str]) -> (Output, TempDir) {
    let _turn = Turn::for_nodes(3);
    let folder = tempfile::tempdir().unwrap();
    let mut demo = palisade();
    demo.args(["demo"]).args(arguments).env("TMPDIR", folder.path());
    (demo.output().unwrap(), folder)
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

/// Returns the events of a round that have this kind.
fn events<'a>(round: &'a Value, kind: &str) -> Vec<&'a Value> {
    round["events"].as_array().unwrap().iter().filter(|event| event["what"] == kind).collect()
}

/// Returns the texts that the file contains at the end of a round.
fn file_lines(round: &Value) -> Vec<&str> {
    round["file"].as_array().unwrap().iter().map(|line| line["text"].as_str().unwrap()).collect()
}

#[test]
fn demo_shows_an_accepted_and_a_rejected_late_write() {
    let (output, folder) = demo(&["-o", "json"]);
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(0), "{message}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["schema"], "palisade.demo/1");
    assert_eq!(report["ok"], true);
    let [unfenced, fenced] = report["rounds"].as_array().unwrap().as_slice() else { panic!("{report:#}") };

    // Worker A writes A1 and freezes, B takes over and writes B1, and then A continues with A2.
    assert_eq!((&unfenced["verdict"], &unfenced["stale_write"]), (&"corrupt".into(), &"accepted".into()));
    assert_eq!(file_lines(unfenced), ["A1", "B1", "A2"]);
    assert_eq!((&fenced["verdict"], &fenced["stale_write"]), (&"correct".into(), &"refused".into()));
    assert_eq!(file_lines(fenced), ["A1", "B1"]);

    // Each grant has a higher token than the one before, and A's hold expired before B's grant.
    let rounds = [unfenced, fenced];
    let granted: Vec<u64> = rounds
        .iter()
        .flat_map(|round| events(round, "acquired"))
        .map(|event| number(&event["token"]))
        .collect();
    assert!(granted.len() == 4 && granted.is_sorted_by(|one, next| one < next), "{granted:?}");
    for (round, grants) in rounds.iter().zip(granted.chunks(2)) {
        assert_eq!(number(&events(round, "expired")[0]["token"]), grants[0]);
        // The late release failed and returned the token of the new holder.
        assert_eq!(number(&events(round, "release_refused")[0]["superseded_by"]), grants[1]);
        let held = events(round, "still_held")[0];
        assert_eq!((&held["by"], number(&held["token"])), (&"B".into(), grants[1]));
    }
    let refused = events(fenced, "refused")[0];
    assert_eq!((number(&refused["token"]), number(&refused["lowest_accepted"])), (granted[2], granted[3]));
    assert_left_nothing(&folder);
}

#[test]
fn a_single_round_has_its_own_text_and_picture() {
    let picture = tempfile::NamedTempFile::new().unwrap();
    let (output, folder) = demo(&["--round", "unfenced", "--svg", picture.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("ROUND 1  the file doesn't check tokens"), "{stdout}");
    assert!(stdout.contains("✗ CORRUPT") && !stdout.contains("ROUND 2"), "{stdout}");
    let picture = std::fs::read_to_string(picture.path()).unwrap();
    assert!(picture.contains("✗ CORRUPT") && !picture.contains(r#"class="fenced""#));
    assert_left_nothing(&folder);
}

#[tokio::test]
async fn the_console_of_the_demo_stays_until_ctrl_c() {
    let _turn = Turn::for_nodes(3);
    let mut demo = tokio::process::Command::from(palisade());
    demo.args(["demo", "--round", "fenced", "--console"]).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut demo = demo.kill_on_drop(true).spawn().unwrap();
    let mut messages = tokio::io::BufReader::new(demo.stderr.take().unwrap()).lines();
    let address = loop {
        let line = soon("the demo continues", messages.next_line()).await.unwrap().unwrap();
        if let Some((_, address)) = line.split_once("the file checks tokens: http://") {
            break address.to_owned();
        }
    };
    let (node, page) = address.split_at(address.find('/').unwrap());
    for (path, text) in [
        (page, "<script"),
        ("/v1/list_incidents", "worker-a"),
        ("/v1/list_writes?lock=shard-7", "fenced file"),
    ] {
        eventually(path, async || HttpClient::plain(node).get(path).await?.body.find(text)).await;
    }
    kill_process(Pid::from_raw(demo.id().unwrap().try_into().unwrap()).unwrap(), Signal::INT).unwrap();
    assert!(soon("the demo ends", demo.wait()).await.unwrap().success());
}

#[test]
fn a_pause_shorter_than_the_lease_is_an_error() {
    let (output, _) = demo(&["--ttl", "3s", "--pause", "2s"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
}

/// A busy machine can stall any process. Only worker A is meant to lose its lock.
#[cfg(target_os = "linux")] // Finds the worker in /proc.
#[tokio::test]
async fn worker_b_keeps_its_lock_if_it_stalls_for_longer_than_the_ttl() {
    // One wait covers the cluster's start and all of worker A's turn, so other tests must not delay them.
    let _turn = Turn::for_cores(2);
    let folder = tempfile::tempdir().unwrap();
    let mut demo = tokio::process::Command::from(palisade());
    demo.args(["demo", "--round", "unfenced", "--pause", "7s"]).env("TMPDIR", folder.path());
    let demo = demo.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let worker_b = eventually("worker B writes", async || {
        let files = std::fs::read_dir(folder.path()).ok()?.next()?.ok()?.path();
        std::fs::read_to_string(files.join("unfenced.txt")).ok()?.find("B1")?;
        processes_in(&folder).into_iter().find(|(_, line)| line.contains("--name=worker-b"))
    });
    let (worker_b, _) = worker_b.await;
    kill_process(worker_b, Signal::STOP).unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    kill_process(worker_b, Signal::CONT).unwrap();
    let output = soon("the demo ends", demo.wait_with_output()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Checks that the demo left neither files nor processes.
fn assert_left_nothing(folder: &TempDir) {
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    #[cfg(target_os = "linux")]
    assert_eq!(processes_in(folder), []);
}

/// Returns the IDs and command lines of the running processes whose command line contains the directory.
#[cfg(target_os = "linux")]
fn processes_in(folder: &TempDir) -> Vec<(Pid, String)> {
    let name = folder.path().to_str().unwrap();
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let entry = entry.ok()?;
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        Some((pid, String::from_utf8_lossy(&line).replace('\0', " ")))
    });
    processes.filter(|(_, line)| line.contains(name)).collect()
}

#[cfg(target_os = "linux")] // Finds the workers in /proc.
#[test]
fn killing_the_demo_ends_its_workers() {
    use std::io::{BufRead, BufReader};

    let folder = tempfile::tempdir().unwrap();
    let mut demo = palisade();
    demo.arg("demo").env("TMPDIR", folder.path()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut demo = demo.spawn().unwrap();
    let mut messages = BufReader::new(demo.stderr.take().unwrap()).lines().map_while(Result::ok);
    // The demo logs the leader when its nodes run. Then it starts the workers.
    assert!(messages.any(|line| line.contains("leader")));
    while processes_in(&folder).is_empty() {
        assert!(demo.try_wait().unwrap().is_none(), "the demo ended before it started workers");
        std::thread::yield_now();
    }
    demo.kill().unwrap();
    demo.wait().unwrap();
    while !processes_in(&folder).is_empty() {
        std::thread::yield_now();
    }
}
