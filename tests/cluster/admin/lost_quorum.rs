//! Tests the recovery from a lost quorum: backups from the disks of stopped nodes, and the steps of `palisade help lost-quorum`.

use std::fs;
use std::process::Command;

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, palisade};

use super::backup::{
    UPGRADE_AT_ONCE, assert_fails, assert_work_continues, configure, items, output_of, read_settings, run,
    save_checkpoints,
};
use crate::cluster::security::principals::{HOUR, start_with_worker};

/// Runs the commands of one step of the help page, on n1.
async fn follow_step(live: &Live, number: u32) {
    let help = String::from_utf8(palisade().args(["help", "lost-quorum"]).output().unwrap().stdout).unwrap();
    let step = help.split(&format!("\n{number}. ")).nth(1).unwrap();
    let step = step.split(&format!("\n{}. ", number + 1)).next().unwrap();
    let commands: Vec<_> = step.lines().filter_map(|line| line.strip_prefix("     ")).collect();
    assert!(!commands.is_empty(), "{step}");
    for line in commands {
        let line = line.replace("/var/lib/palisade", "n1");
        let (program, arguments) = line.split_once(' ').unwrap();
        let mut command = if program == "palisade" { live.palisade() } else { Command::new(program) };
        command.args(arguments.split(' ')).current_dir(live.cluster.directory());
        output_of(command, 0).await;
    }
}

#[tokio::test]
async fn help_page_recovers_a_cluster_from_one_disk() {
    let (mut live, _, worker) = start_with_worker(3, &[UPGRADE_AT_ONCE]).await;
    save_checkpoints(live.context(&worker), 1, "row 7").await;
    let settings = configure(&live).await;
    let last_token = live.client(HOUR).backup("").await.unwrap().header.unwrap().last_token;
    eventually("n1 has all entries", async || {
        live.status(0).await.filter(|status| status.token_base + status.nodes[0].applied >= last_token)
    })
    .await;
    let lost = [1, 2].map(|node| (node, live.cluster.data_directory(node)));
    for (node, directory) in &lost {
        live.cluster.kill(*node);
        fs::rename(directory, directory.with_extension("copy")).unwrap();
    }

    assert_eq!(live.cluster.terminate(0, WAIT_TIMEOUT), Some(0));
    // Step 2 saves a backup from the disk of n1, and moves its directory away. The nodes then bootstrap an empty cluster.
    // Step 5 restores the backup, and step 6 lists the principals.
    follow_step(&live, 2).await;
    live.cluster.start_all().unwrap();
    follow_step(&live, 5).await;
    follow_step(&live, 6).await;
    assert_eq!(read_settings(&live).await, settings);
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
        assert_eq!(read_settings(&live).await, settings, "the node can still use its directory");
        run(&live, "backup running.jsonl").await;
        // `behind` is a copy of the directory from before the restart. Its backup must not replace the newer one.
        assert_fails(&live, "backup --data-dir behind running.jsonl", 2, "is not an earlier backup").await;
    }
}
