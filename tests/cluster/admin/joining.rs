//! Starts nodes with an empty disk, an old disk, a name that is in use, and new addresses.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use palisade_client::{Client, LockGuard, Session};
use palisade_core::token::Token;
use palisade_testkit::live::{Live, eventually, hold};

/// A client that holds a lock during a whole test. It shows that changes of the members lose no lock and never lower the tokens.
pub(super) struct Witness {
    client: Client,
    session: Session,
    guard: LockGuard,
    last_token: Token,
}

impl Witness {
    pub(super) async fn start(live: &Live) -> Self {
        let client = live.client(Duration::from_secs(60));
        let session = client.open_session().await.unwrap();
        let guard = hold(&session, "witness").await;
        Self { client, session, last_token: guard.token(), guard }
    }

    /// Acquires and releases another lock several times. Its tokens must rise.
    pub(super) async fn work(&mut self, cycles: usize) {
        for _ in 0..cycles {
            let guard = hold(&self.session, "work").await;
            assert!(guard.token() > self.last_token);
            self.last_token = guard.token();
            guard.release().await.unwrap();
        }
    }

    /// Checks that the cluster grants locks, and that the first lock is still held.
    pub(super) async fn finish(mut self) {
        self.work(1).await;
        self.guard.release().await.unwrap();
        self.client.close().await;
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disk_takes_its_old_place() {
    let mut live = Live::start_with(3, &["--snapshot-count=20", "--snapshot-catchup-entries=5"]).await;
    let mut witness = Witness::start(&live).await;
    witness.work(40).await;
    // n1 has created the cluster. With an empty disk, it must rejoin that cluster without `palisade init`.
    live.cluster.wipe(0).unwrap();
    live.cluster.start_node(0).unwrap();
    live.wait_for_members(&[0, 1, 2], &[]).await;
    // Without n2, a majority needs the vote of n1. So the last grant proves that n1 works as a voter again.
    live.cluster.kill(1);
    witness.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn name_gets_a_new_address_only_if_its_node_has_stopped() {
    let mut live = Live::start(3).await;
    let witness = Witness::start(&live).await;
    // Another node with other addresses starts under the name n2, while n2 still runs.
    let (second_n2, old_address) = (live.add_node(), live.cluster.nodes()[1].peer_address.clone());
    live.cluster.rename(second_n2, "n2");
    live.cluster.start_node(second_n2).unwrap();
    live.wait_for_refusal(second_n2, &format!("n2 already runs at {old_address}")).await;
    live.wait_for_members(&[0, 1, 2], &[]).await;

    // Now the first n2 stops, and the second one starts with its data directory.
    live.cluster.wipe(second_n2).unwrap();
    live.cluster.kill(1);
    fs::rename(live.cluster.data_directory(1), live.cluster.data_directory(second_n2)).unwrap();
    live.cluster.start_node(second_n2).unwrap();
    live.wait_for_members(&[0, second_n2, 2], &[]).await;
    // After this kill, a majority needs n2. So the last grant proves that n2 is reached at its new address.
    let leader = live.leader().await;
    live.cluster.kill(if leader == 0 { 2 } else { 0 });
    witness.finish().await;
}

/// A follower confirms log entries, and then restarts with a copy of its disk from before these entries. It must exit,
/// because the cluster relies on entries that it no longer has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_old_copy_of_its_disk_exits() {
    let mut live = Live::start(3).await;
    let mut witness = Witness::start(&live).await;
    let [node, _] = live.followers().await;
    let (data, old) = (live.cluster.data_directory(node), live.cluster.directory().join("old"));
    live.cluster.kill(node);
    copy(&data, &old);
    live.cluster.start_node(node).unwrap();
    // The copy is only noticed if the current leader remembers which entries the node has confirmed. A new leader doesn't
    // know that, so the attempt is repeated if an election happens meanwhile.
    let code = eventually("the node exits", async || {
        live.node_ready(node).await;
        let (leader, term) = live.leader_and_term().await;
        for _ in 0..2 {
            // A commit doesn't wait for this node, so the leader may not have its latest confirmation yet. That is why there are
            // two batches: when the node has applied the second one, it has long confirmed the first one.
            witness.work(25).await;
            live.wait_until_applied(node).await;
        }
        live.cluster.wipe(node).unwrap();
        copy(&old, &data);
        live.cluster.start_node(node).unwrap();
        // `None` keeps waiting, `Some(None)` repeats the attempt, and `Some(Some(code))` ends it with the node's exit code.
        let ended = async || match live.cluster.ended(node) {
            Some(code) => Some(Some(code)),
            None => (live.leader_now().await? != (leader, term) && live.status(node).await?.serving)
                .then_some(None),
        };
        eventually("the node exits, or the leader changes", ended).await
    })
    .await;
    assert_eq!(code, Some(2));
    assert!(live.cluster.log(node).contains("is an old copy: its log ends at entry"));
    assert!((0..3).all(|node| !live.cluster.log(node).contains("panicked")));

    live.cluster.wipe(node).unwrap();
    live.cluster.start_node(node).unwrap();
    live.wait_for_members(&[0, 1, 2], &[]).await;
    witness.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_can_start_above_a_given_token() {
    let live = Live::start_with(1, &["--tokens-above=7000000000000000"]).await;
    let witness = Witness::start(&live).await;
    assert!(witness.last_token.get() > 7_000_000_000_000_000);
    witness.finish().await;
}
