//! Starts nodes with the wrong name, cluster, members or data, and checks that they exit and say why.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::{Live, eventually};

/// A node with a wrong configuration.
struct Misconfigured {
    child: Child,
    log: std::path::PathBuf,
}

impl Misconfigured {
    /// Starts a node that listens on the addresses of `node`. `members` are the indexes of its initial members, and `data` is
    /// its data directory.
    fn start(
        cluster: &ProcessCluster,
        node: usize,
        name: &str,
        cluster_name: &str,
        members: &[usize],
        data: &Path,
    ) -> Self {
        let nodes = cluster.nodes();
        let members: Vec<_> =
            members.iter().map(|at| format!("{}={}", nodes[*at].name, nodes[*at].peer_address)).collect();
        let log = cluster.directory().join(format!("misconfigured-{name}-{cluster_name}.log"));
        let file = fs::File::create(&log).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_palisade"))
            .args(["serve", "--name", name, "--cluster", cluster_name, "--members", &members.join(",")])
            .args(["--listen", &nodes[node].client_address, "--peer-listen", &nodes[node].peer_address])
            .arg("--key")
            .arg(cluster.key_file())
            .arg("--data-dir")
            .arg(data)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .spawn()
            .unwrap();
        Self { child, log }
    }

    /// Returns the log once the process has ended. It must have failed.
    fn failure(&mut self) -> Option<String> {
        let status = self.child.try_wait().unwrap()?;
        let log = fs::read_to_string(&self.log).unwrap();
        assert!(!status.success(), "{log}");
        Some(log)
    }
}

impl Drop for Misconfigured {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_if_its_data_belongs_to_another_node() {
    let mut live = Live::start(3).await;
    live.cluster.kill(1);
    let data = live.cluster.data_directory(1);
    // The first start has the wrong name, and the second one the wrong cluster.
    for (name, cluster_name) in [("n1", "test"), ("n2", "another")] {
        let mut node = Misconfigured::start(&live.cluster, 1, name, cluster_name, &[0, 1, 2], &data);
        let log = eventually("the node exits", async || node.failure()).await;
        assert!(log.contains("belongs to node n2 of cluster test"), "{log}");
    }
    live.cluster.start_node(1).unwrap();
    live.node_ready(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_members_do_not_bootstrap() {
    let live = Live::prepare(4);
    let data = live.cluster.directory().join("lists");
    let mut one = Misconfigured::start(&live.cluster, 0, "n1", "lists", &[0, 1, 2], &data.join("n1"));
    let mut two = Misconfigured::start(&live.cluster, 1, "n2", "lists", &[0, 1, 3], &data.join("n2"));
    // The first node that notices the different lists exits. The other one may never notice, and then keeps waiting for its
    // peers.
    let log = eventually("one node exits", async || one.failure().or_else(|| two.failure())).await;
    assert!(log.contains("another list of initial members"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_logs_that_it_has_no_redundancy() {
    let live = Live::start(1).await;
    assert!(live.cluster.log(0).contains("has only one node"), "{}", live.cluster.log(0));
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap();
    palisade_testkit::live::hold(&session, "orders").await.release().await.unwrap();
    client.close().await;
}
