//! Tests that a node exits if its lock table differs from that of the majority, as it could after a bug or a memory error.
//!
//! The test changes one byte in a snapshot of node n3 (index 2) and restarts the node. The nodes compare hashes of their tables
//! every 4,096 log entries, so the test then writes entries until n3 notices the difference.

use std::io::Write;
use std::time::Duration;

use futures_util::future::join_all;
use palisade_raft::{FileSnapshots, SnapshotStore};
use palisade_testkit::live::{Live, eventually, hold};

/// Changes "original" to "Original" in the newest snapshot of a stopped node, and gives the file valid checksums.
fn alter_snapshot(live: &Live, node: usize) {
    let store = FileSnapshots::open(&live.cluster.data_directory(node).join("snapshots")).unwrap();
    let index = (0..4_096).rev().find(|index| store.read(*index).unwrap().is_some()).unwrap();
    let mut bytes = store.read(index).unwrap().unwrap().to_vec();
    let position = bytes.windows(8).position(|text| text == b"original").unwrap();
    bytes[position] = b'O';
    store.save(index, &mut |file: &mut dyn Write| file.write_all(&bytes)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_different_lock_table_ends() {
    let mut live = Live::start_with(3, &["--snapshot-count=500"]).await;
    let session = live.client(Duration::from_secs(60)).open_session().await.unwrap();
    let (marked, busy) = (hold(&session, "marked").await, hold(&session, "busy").await);
    marked.set_metadata("original").await.unwrap();
    // Adds 200 entries to the log. The requests fail because the lock is held, but each one still gets an entry.
    let append_entries = async || {
        drop(join_all((0..200).map(|_| session.lock(busy.lock().clone()).try_now().acquire())).await)
    };
    // 600 entries are enough for a snapshot.
    for _ in 0..3 {
        append_entries().await;
    }
    eventually("n3 has a snapshot", async || {
        live.status(2).await.filter(|status| status.nodes[0].snapshot > 0)
    })
    .await;
    live.cluster.kill(2);
    alter_snapshot(&live, 2);
    live.cluster.start_node(2).unwrap();
    live.ready().await;

    // With these 3,600 entries, the log passes index 4,096, where the nodes compare their hashes.
    for _ in 0..18 {
        append_entries().await;
    }
    let code = eventually("n3 ends", async || {
        append_entries().await;
        live.cluster.ended(2)
    });
    assert_eq!(code.await, Some(2));
    assert!(live.cluster.log(2).contains("differs from that of the majority"));
    // The node also refuses to start again with this data.
    live.cluster.start_node(2).unwrap();
    live.wait_for_refusal(2, "cannot be used after this error").await;
    hold(&session, "later").await.release().await.unwrap();
    assert_eq!([live.cluster.ended(0), live.cluster.ended(1)], [None, None]);
}
