//! Damages stored files. The node must not start, and must say which file is damaged and how to rejoin the cluster
//! (`docs/internals/spec.md`, section 11).

use std::fs;
use std::path::Path;

use palisade_raft::EngineKind;
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::init;

use super::holder::Holder;
use super::{WAIT_TIMEOUT, data_dir, log_file, log_name, prepare_cluster, until, with_flags};

/// Runs a node, writes some data, and stops the node normally.
async fn stopped_node_with_data(kind: EngineKind, arguments: &[&str]) -> ProcessCluster {
    let mut cluster = with_flags(prepare_cluster(kind, 1), kind, arguments);
    cluster.start_all().expect("the node starts");
    init(&cluster, 0).await;
    Holder::open(&cluster, 0).await.acquire_many("damaged", 60).await;
    assert_eq!(cluster.terminate(0, WAIT_TIMEOUT), Some(0));
    cluster
}

fn corrupt_8_bytes(file: &Path, at: usize) {
    let mut bytes = fs::read(file).expect("the file can be read");
    bytes[at..at + 8].iter_mut().for_each(|byte| *byte ^= 0x5a);
    fs::write(file, bytes).expect("the file can be written");
}

async fn assert_does_not_start(cluster: &mut ProcessCluster, file: &Path) {
    let before = cluster.log(0).len();
    cluster.start_all().expect("the process is spawned");
    let code = until("the node exits", || cluster.ended(0)).await;
    let log = cluster.log(0)[before..].to_owned();
    assert!(code.is_some_and(|code| code != 0), "{code:?}: {log}");
    assert!(log.contains(&format!("{} is damaged", file.display())), "{log}");
    assert!(log.contains("must not continue with this data"), "{log}");
}

#[tokio::test]
async fn a_node_with_a_damaged_log_does_not_start() {
    for kind in EngineKind::ALL {
        check_damaged_log(kind).await;
    }
}

async fn check_damaged_log(kind: EngineKind) {
    let mut cluster = stopped_node_with_data(kind, &[]).await;
    let log = log_file(&cluster, kind, 0);
    let original = fs::read(&log).expect("the file can be read");
    // The file can end with zeros that are not part of any entry.
    let written = original.iter().rposition(|byte| *byte != 0).expect("the log has data") + 1;
    // These positions are near the start, in the middle, and in the last entry.
    for at in [written / 10, written / 2, written - 20] {
        corrupt_8_bytes(&log, at);
        // The node prints the path from its command line. `log_file` returns the one without symbolic links, as
        // strace prints it.
        let printed_path = cluster.data_directory(0).join(log_name(kind));
        // During the first start, the storage engine may cut off the damaged end of the file, so that the rest looks intact. The
        // second start must still fail, or the node would run without entries that it has acknowledged.
        assert_does_not_start(&mut cluster, &printed_path).await;
        assert_does_not_start(&mut cluster, &printed_path).await;
        fs::write(&log, &original).expect("the file can be written");
    }
}

#[tokio::test]
async fn a_node_with_a_damaged_snapshot_does_not_start() {
    let mut cluster = stopped_node_with_data(
        EngineKind::default(),
        &["--snapshot-count", "20", "--snapshot-catchup-entries", "5"],
    )
    .await;
    let snapshots =
        fs::read_dir(data_dir(&cluster, 0).join("snapshots")).expect("the directory can be read").flatten();
    let newest = snapshots.map(|entry| entry.file_name()).max().expect("a snapshot");
    let newest = cluster.data_directory(0).join("snapshots").join(newest);
    let middle = fs::read(&newest).expect("the file can be read").len() / 2;
    corrupt_8_bytes(&newest, middle);
    assert_does_not_start(&mut cluster, &newest).await;
}
