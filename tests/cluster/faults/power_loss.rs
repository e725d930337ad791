//! Kills all nodes at the same time, as a power failure does. No acknowledged grant or release may be lost.
//!
//! A real power failure also loses data that was written but not yet flushed to the disk. This test doesn't, because the
//! operating system keeps running. The test suite `durability` checks the flushes.

use palisade_testkit::live::Live;

use super::load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_nodes_loses_nothing_acknowledged() {
    let mut live = Live::start(3).await;
    let load = Load::start(&live, 6, 3).await;
    for _ in 0..2 {
        live.cluster.kill_all();
        assert!(live.leader_now().await.is_none(), "no node is running");
        live.cluster.start_all().unwrap();
        live.ready().await;
        load.wait_for_progress().await;
        load.check().await;
    }
    load.finish().await;
}
