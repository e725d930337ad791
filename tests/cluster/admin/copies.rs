//! Starts copies of running nodes, as a clone of a virtual machine does.

use std::process::{Command, Stdio};

use palisade_testkit::live::{Live, eventually, palisade, soon};

/// Copies the data directory of a running node.
async fn copy(live: &Live, node: usize, name: &str) {
    live.pause(node).await;
    let (from, to) = (live.cluster.data_directory(node), live.cluster.directory().join(name));
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
    live.cluster.wake(node);
}

/// Starts a copy on other ports, where it claims to have the address `advertised`.
async fn assert_exits(live: &Live, node: usize, name: &str, advertised: &str) {
    let nodes = live.cluster.nodes();
    let peers: Vec<_> = nodes.iter().map(|node| node.peer_address.as_str()).collect();
    let mut command = tokio::process::Command::from(palisade());
    command.args(["serve", "--cluster=test", "--name", &nodes[node].name, "--join", &peers.join(",")]);
    command.args(["--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--peer-advertise", advertised]);
    command
        .arg("--key")
        .arg(live.cluster.key_file())
        .arg("--data-dir")
        .arg(live.cluster.directory().join(name));
    let output =
        soon("the copy exits", command.stdin(Stdio::null()).kill_on_drop(true).output()).await.unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(2) && log.contains("is a copy of its own"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_any_node_exits_and_the_original_keeps_running() {
    for count in [1, 3] {
        let mut live = Live::start(count).await;
        let leader = live.leader().await;
        for node in [leader, (leader + 1) % count] {
            let own = live.cluster.nodes()[node].peer_address.clone();
            // Nothing listens on port 1.
            for (kind, advertised) in [("moved", "127.0.0.1:1"), ("same", &own)] {
                let name = format!("{kind}-{}", live.cluster.directory().read_dir().unwrap().count());
                copy(&live, node, &name).await;
                assert_exits(&live, node, &name, advertised).await;
            }
        }
        eventually("the cluster has a leader", async || live.leader_now().await).await;
        assert!((0..count).all(|node| live.cluster.ended(node).is_none()));
    }
}
