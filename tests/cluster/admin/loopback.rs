//! Starts a node whose peer port is on loopback, although its cluster is on other machines.

use std::io;
use std::sync::Arc;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::{ClusterName, NodeName};
use palisade_host::{BoxFuture, BoxedIo, Host, Listener, Net, TcpNet};
use palisade_server::{Node, ServerConfig};
use palisade_testkit::live::eventually;

/// Refuses all outgoing connections, so that the test sends nothing beyond loopback.
struct OnlyListening;

impl Net for OnlyListening {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        TcpNet.listen(address)
    }

    fn connect<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_loopback_names_its_own_mistake() {
    let mut config =
        ServerConfig::new(NodeName::new("n4").unwrap(), ClusterName::new("test").unwrap(), Vec::new());
    config.join = vec!["127.0.1.1:7171".to_owned(), "192.0.2.2:7171".to_owned()];
    config.peer_advertise = Some("192.0.2.4:7171".to_owned());
    config.insecure = true;
    let node = Node::start(config, Host { net: Arc::new(OnlyListening), ..Host::system() }).await.unwrap();
    let client = Client::new(ClientConfig::new([node.client_address().to_string()])).unwrap();
    let problem = eventually("the node reports its peer port", async || {
        let problems = client.status(false).await.ok()?.problems;
        problems.into_iter().find(|problem| problem.code == "peer_loopback")
    })
    .await;
    assert_eq!(problem.node, "n4");
    let addresses = format!("{}, but its cluster includes 192.0.2.2:7171", node.peer_address());
    assert!(problem.text.contains(&addresses), "{}", problem.text);
    let problem = eventually("the node reports its client port", async || {
        let problems = client.status(false).await.ok()?.problems;
        problems.into_iter().find(|problem| problem.code == "client_address")
    })
    .await;
    assert!(
        problem.text.contains(&format!("loopback address {}", node.client_address())),
        "{}",
        problem.text
    );
}
