//! Damages the snapshots of a running leader, and then replaces a follower, which needs one of them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold};

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[100] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_replaces_its_damaged_snapshot() {
    let delete = |file: &Path| fs::remove_file(file).unwrap();
    for (damage, logged) in [(flip_a_bit as fn(&Path), "is damaged"), (delete, "is missing")] {
        let mut live = Live::start_with(3, &["--snapshot-count=40", "--snapshot-catchup-entries=2"]).await;
        let client = live.client(Duration::from_secs(60));
        let session = client.open_session().await.unwrap();
        let mut guards = Vec::new();
        // The second snapshot shortens the log, and the entries of the replacement don't lead to a third one.
        for number in 0..84 {
            guards.push(hold(&session, &format!("jobs/{number}")).await);
        }
        let (leader, [lost, _]) = (live.leader().await, live.followers().await);
        let folder = live.cluster.data_directory(leader).join("snapshots");
        let after_first = folder.join(format!("snap-{:020}", 60));
        let saved = async || {
            let files = fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
            files.filter(|file| file.extension().is_none() && *file > after_first).max()
        };
        damage(&eventually("the leader has its second snapshot", saved).await);
        live.cluster.kill(lost);
        fs::remove_dir_all(live.cluster.data_directory(lost)).unwrap();
        live.cluster.start_node(lost).unwrap();
        live.node_ready(lost).await;
        let log = live.cluster.log(leader);
        assert!(log.contains("could not read its snapshot") && log.contains(logged), "{log}");
        client.close().await;
    }
}
