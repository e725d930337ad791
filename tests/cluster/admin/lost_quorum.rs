//! Tests the recovery from a lost quorum: backups from the disks of stopped nodes, and the steps of `palisade help lost-quorum`.

use std::fs;
use std::process::Command;

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, palisade};

use super::backup::{
    assert_fails, assert_work_continues, configure, items, output_of, run, save_checkpoints,
};
use crate::cluster::security::principals::{HOUR, start_with_worker};

/// Runs the commands of one step of the help page, on n1. The suite `deploy` runs all steps on machines with systemd.
async fn follow_step(live: &Live, number: u32) {
    let help = String::from_utf8(palisade().args(["help", "lost-quorum"]).output().unwrap().stdout).unwrap();
    let step = help.split(&format!("\n## {number}. ")).nth(1).unwrap().split("\n## ").next().unwrap();
    let block = step.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let script = format!(
        "palisade() {{ \"$PROGRAM\" \"$@\"; }}; hostname() {{ echo n1; }}\n{}",
        block.replace("/var/lib/palisade", "n1")
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(live.cluster.directory());
    shell.env("PROGRAM", palisade().get_program()).env("PALISADE_CONTEXT", live.root_context_file());
    output_of(shell, 0).await;
}

#[tokio::test]
async fn help_page_recovers_a_cluster_from_one_disk() {
    let (mut live, _, worker) = start_with_worker(3, &[]).await;
    save_checkpoints(live.context(&worker), 1, "row 7").await;
    let settings = configure(&live).await;
    let last_token = live.client(HOUR).backup("").await.unwrap().header.unwrap().last_token;
    live.wait_until_applied(0).await;
    let lost = [1, 2].map(|node| (node, live.cluster.data_directory(node)));
    for (node, directory) in &lost {
        live.cluster.kill(*node);
        fs::rename(directory, directory.with_extension("copy")).unwrap();
    }

    assert_eq!(live.cluster.terminate(0, WAIT_TIMEOUT), Some(0));
    follow_step(&live, 2).await;
    fs::rename(live.cluster.data_directory(0), live.cluster.directory().join("n1.old")).unwrap();
    live.cluster.start_all().unwrap();
    follow_step(&live, 5).await;
    follow_step(&live, 6).await;
    live.ready().await;
    assert_eq!(run(&live, "admin settings").await, settings);
    assert_work_continues(&live, &worker, "row 7", last_token).await;

    // The old nodes come back at their addresses. Together they would be a majority of the old cluster, so they must
    // exit when they learn from n1 that a new one exists.
    for (node, directory) in &lost {
        live.cluster.kill(*node);
        fs::remove_dir_all(directory).unwrap();
        fs::rename(directory.with_extension("copy"), directory).unwrap();
    }
    live.cluster.start_all().unwrap();
    for (node, _) in lost {
        assert_eq!(eventually("the old node ends", async || live.cluster.ended(node)).await, Some(2));
    }
    assert_eq!(live.cluster.ended(0), None);
}

#[tokio::test]
async fn backup_of_a_killed_node_has_its_snapshot_and_its_log() {
    for engine in ["segments", "sled"] {
        let mut live = Live::start_with(1, &["--storage", engine, "--snapshot-count", "50"]).await;
        save_checkpoints(live.root_context(), 17, "row 7").await;
        eventually("a snapshot", async || live.status(0).await.filter(|status| status.nodes[0].snapshot > 0))
            .await;
        assert_fails(&live, "backup --data-dir n1 stopped.jsonl", 1, "in use by a running node").await;
        assert_fails(&live, "backup --data-dir typo stopped.jsonl", 2, "has no data").await;
        let settings = configure(&live).await;
        run(&live, "backup running.jsonl").await;

        live.cluster.kill_all();
        run(&live, "backup --data-dir n1 stopped.jsonl").await;
        assert_eq!(items(&live, "stopped.jsonl"), items(&live, "running.jsonl"), "{engine}");
        let mut copy = Command::new("cp");
        copy.args(["-r", "n1", "behind"]).current_dir(live.cluster.directory());
        output_of(copy, 0).await;
        live.cluster.start_all().unwrap();
        live.ready().await;
        assert_eq!(run(&live, "admin settings").await, settings, "the node can still use its directory");
        run(&live, "backup running.jsonl").await;
        // `behind` is a copy of the directory from before the restart. Its backup must not replace the newer one.
        assert_fails(&live, "backup --data-dir behind running.jsonl", 2, "is not an earlier backup").await;
    }
}
