//! Takes files away from idle nodes. Their open files still work, so only a check can notice it.

use std::fs;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold};

use super::status::{run, wait_for_output, wait_ready};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_files_degrade_the_cluster_until_they_are_back() {
    for (engine, log_file) in [("segments", "log/segment-000000"), ("sled", "log/db")] {
        let live = Live::start_with(3, &["--storage", engine]).await;
        wait_ready(&live).await;
        let [moved, without_a_file, replaced] = [0, 1, 2].map(|node| live.cluster.data_directory(node));
        let (file, copied) = (without_a_file.join("log/flushed"), replaced.join(log_file));
        let aside = |name: &str| live.cluster.directory().join(name);
        let moves = [(&moved, aside("folder")), (&file, aside("file")), (&copied, aside("original"))];
        moves.iter().for_each(|(from, to)| fs::rename(from, to).unwrap());
        fs::copy(aside("original"), &copied).unwrap();

        let problems =
            ["[data_missing] n1: ", "[data_missing] n2: ", "[data_missing] n3: ", "palisade backup"];
        let text = wait_for_output(&live, "doctor", 1, &problems).await;
        assert!(!text.contains("survives the loss"), "{text}");
        wait_for_output(&live, "status", 0, &["Degraded: n1: its data is missing"]).await;
        wait_for_output(&live, "status --local", 0, &["Degraded: "]).await;
        wait_for_output(&live, &format!("backup {}", aside("backup").display()), 0, &[]).await;

        moves.iter().for_each(|(to, from)| fs::rename(from, to).unwrap());
        wait_ready(&live).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_node_writes_a_deleted_snapshot_again() {
    let live = Live::start_with(1, &["--snapshot-count=40"]).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    for _ in 0..25 {
        hold(&session, "orders").await.release().await.unwrap();
    }
    let folder = live.cluster.data_directory(0).join("snapshots");
    let snapshot = async || {
        let mut files = fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
        files.find(|file| file.extension().is_none())
    };
    fs::remove_file(eventually("the node has a snapshot", snapshot).await).unwrap();
    eventually("the node has a new one", snapshot).await;
    assert!(live.cluster.log(0).contains("could not read its snapshot"));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_advice_keeps_a_lock_after_all_directories_were_deleted() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    (0..3).for_each(|node| fs::remove_dir_all(live.cluster.data_directory(node)).unwrap());
    for node in 0..3 {
        let wait = format!("status --local --wait-ready --timeout 5m --endpoints {}", live.address(node));
        wait_for_output(&live, "status", 0, &[&format!("Otherwise restart n{}", node + 1), &wait]).await;
        live.cluster.kill(node);
        live.cluster.start_node(node).unwrap();
        assert_eq!(run(&live, &wait).await.0, 0);
    }
    wait_ready(&live).await;
    guard.release().await.unwrap();
    client.close().await;
}
