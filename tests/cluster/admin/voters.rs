//! Tests adding and removing voters, and transferring the leadership.
//!
//! Nodes are numbered from 0, so node 0 has the name n1. A `Witness` is a client whose lock must survive the whole test.

use std::process::Output;
use std::time::Duration;

use palisade_proto::v1::{self, lock_service_client::LockServiceClient};
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually};
use tokio::time::timeout;

use super::joining::Witness;

/// Runs `palisade admin`.
async fn admin(live: &Live, line: &str) -> Output {
    let mut command = tokio::process::Command::from(live.palisade());
    command.args(["--timeout=30s", "admin"]).args(line.split(' ')).output().await.unwrap()
}

/// Runs `palisade admin`, and checks that it prints `text`. Repeats the command while the cluster refuses it (exit code 1),
/// because a slow node may have to catch up first.
async fn succeeds(live: &Live, line: &str, text: &str) {
    let accepted = async || Some(admin(live, line).await).filter(|output| output.status.code() != Some(1));
    let output = eventually(line, accepted).await;
    assert!(String::from_utf8_lossy(&output.stdout).contains(text), "{line}: {output:?}");
}

/// Returns the names of the voters, as one node sees them. Also checks that their number is odd, which the
/// cluster must ensure at all times.
async fn voters_at(live: &Live, node: usize) -> Vec<String> {
    let members = eventually("the node responds", async || live.members_at(node).await).await;
    let voters: Vec<_> =
        members.into_iter().filter(|member| member.votes).map(|member| member.name).collect();
    assert!(voters.len() % 2 == 1, "{voters:?}");
    voters
}

/// Waits until the node `observer` lists `node` as a voter.
async fn wait_until_voter(live: &Live, observer: usize, node: usize) {
    let name = &live.cluster.nodes()[node].name;
    eventually("the node votes", async || voters_at(live, observer).await.contains(name).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_removed_once_another_one_has_joined() {
    let mut live = Live::start(3).await;
    let witness = Witness::start(&live).await;
    // SIGKILL could end n3 before it has saved that it is a member. It would then return as a new node.
    assert_eq!(live.cluster.terminate(2, WAIT_TIMEOUT), Some(0));
    let refused = admin(&live, "remove-node n3").await;
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("start a new node first"));

    live.join_node().await;
    succeeds(&live, "remove-node n3", "n3 removed. Voters: n1 n2 n4.").await;
    for node in [0, 1, 3] {
        eventually("n3 is gone", async || (live.members_at(node).await?.len() == 3).then_some(())).await;
    }
    succeeds(&live, "remove-node n3", "n3 is not a member.").await;
    live.cluster.start_node(2).unwrap();
    live.wait_for_refusal(2, "n3 was removed from the cluster").await;
    // Without n1, the cluster has a majority only if n4 really votes.
    live.cluster.kill(0);
    witness.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_to_five_voters_and_shrinks_again() {
    let mut live = Live::start(3).await;
    let witness = Witness::start(&live).await;
    // n3 is down while n4 and n5 join. When it returns, it must follow the leader n5, which is not among the members that it
    // knows.
    live.cluster.kill(2);
    live.join_node().await;
    live.join_node().await;
    wait_until_voter(&live, 0, 4).await;
    succeeds(&live, "move-leader n5", "n5 is the leader.").await;
    live.cluster.start_node(2).unwrap();
    live.node_ready(2).await;
    live.wait_for_members(&[0, 1, 2, 3, 4], &[]).await;

    // `voters_at` checks during the removal that there are never four voters.
    let three_voters =
        eventually("three voters remain", async || (voters_at(&live, 0).await.len() == 3).then_some(()));
    tokio::join!(succeeds(&live, "remove-node n4 n5", "Voters: n1 n2 n3."), three_voters);
    for node in [3, 4] {
        live.wait_for_refusal(node, "was removed from the cluster").await;
    }
    let (_, term) = live.leader_and_term().await;
    succeeds(&live, "move-leader", "is the leader.").await;
    live.leader_after(term).await;
    witness.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_replaces_a_silent_voter_without_a_command() {
    let mut live = Live::start_with(3, &["--replace-after=4s"]).await;
    live.cluster.kill(2);
    let spare = live.join_node().await;
    wait_until_voter(&live, 0, spare).await;
    live.cluster.start_node(2).unwrap();
    live.wait_for_members(&[0, 1, spare], &[2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_can_be_replaced() {
    let mut live = Live::start(1).await;
    live.join_node().await;
    let witness = Witness::start(&live).await;
    succeeds(&live, "remove-node n1", "n1 removed. Voters: n2.").await;
    live.wait_for_refusal(0, "n1 was removed from the cluster").await;
    witness.finish().await;
}

/// The learner n4 replaces a voter. Raft does that in steps: first a *joint* entry, under which decisions need majorities of
/// both the old and the new voters, and then an entry with only the new voters. The test kills the leader after n4 has
/// joined, after the joint entry, and after the change. The next leader must continue each time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_survives_a_killed_leader_after_each_entry() {
    let mut live = Live::start(3).await;
    let witness = Witness::start(&live).await;
    let new = live.join_node().await;
    restart_leader(&mut live).await;
    // Start again if an election or a slow machine keeps the leader from writing the joint entry.
    let (leader, staying, removed) = eventually("the leader writes the joint entry", async || {
        live.ready().await;
        let leader = live.leader().await;
        let (staying, removed) = ((leader + 1) % 3, (leader + 2) % 3);
        let mut client = LockServiceClient::new(live.channel(leader));
        let names = vec![live.cluster.nodes()[removed].name.clone()];
        // The leader needs a second to notice that these two nodes are dead, so it still accepts the removal and writes the joint
        // entry. The entry can't be committed, because only one of the three new voters runs: the leader.
        live.cluster.kill(staying);
        live.cluster.kill(new);
        let _ = timeout(Duration::from_secs(2), client.remove_nodes(v1::RemoveNodesRequest { names })).await;
        let has_joint_entry = voters_at(&live, removed).await.contains(&"n4".to_owned());
        live.cluster.kill(leader);
        live.cluster.start_all().unwrap();
        has_joint_entry.then_some((leader, staying, removed))
    })
    .await;
    live.wait_for_members(&[leader, staying, new], &[]).await;
    restart_leader(&mut live).await;
    live.wait_for_refusal(removed, "was removed from the cluster").await;
    live.wait_for_members(&[leader, staying, new], &[]).await;
    witness.finish().await;
}

async fn restart_leader(live: &mut Live) {
    let leader = live.leader().await;
    live.cluster.kill(leader);
    live.cluster.start_node(leader).unwrap();
}
