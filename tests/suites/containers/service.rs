//! Checks the cluster without faults: clients on the host and in a container can acquire locks, and the client container can't
//! reach the peer ports or the cluster key.

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;

use crate::cluster::{Cluster, NODES};
use crate::docker::output;

/// Acquires a lock through each node. The tokens must increase.
pub(crate) async fn each_node_grants(cluster: &Cluster) {
    let mut last_token = 0;
    for node in NODES {
        let config = ClientConfig {
            endpoints: vec![cluster.endpoint(node)],
            follow_leader: false,
            ..cluster.config()
        };
        let client = Client::new(config).unwrap();
        let session = client.open_session().await.unwrap();
        let guard = session.lock(LockName::new("through-each").unwrap()).acquire().await.unwrap();
        assert!(guard.token().get() > last_token, "{node}: {} after {last_token}", guard.token());
        last_token = guard.token().get();
        guard.release().await.unwrap();
        session.close().await.unwrap();
    }
    // The nodes address each other by host name. So a working cluster also proves that name resolution works in the image.
    let status = cluster.status("n1").await.unwrap();
    let addresses: Vec<_> = status.nodes.iter().map(|node| node.peer_address.as_str()).collect();
    assert_eq!(addresses, ["n1-peer:7171", "n2-peer:7171", "n3-peer:7171"]);
}

/// Runs `palisade lock nightly -- palisade who nightly` on the host and then in a container. Both times, `who` must show a
/// holder.
pub(crate) async fn lock_works_from_host_and_container(cluster: &Cluster) {
    let environment = [("PALISADE_CONTEXT".to_owned(), cluster.host_context().display().to_string())];
    let program = env!("CARGO_BIN_EXE_palisade");
    let from_host = ["lock", "nightly", "--", program, "who", "nightly"];
    let first = holder_token(&output(program, &from_host, &environment).await);

    let from_container = ["run", "--rm", "client", "lock", "nightly", "--", "palisade", "who", "nightly"];
    let second = holder_token(&cluster.compose(&from_container).await);
    assert!(second > first, "{second} after {first}");
}

/// Checks that the client container can't reach the peer ports, read the cluster key, or connect without a context.
pub(crate) async fn clients_reach_neither_peer_ports_nor_the_key(cluster: &Cluster) {
    let fails_with = async |arguments: &[&str], expected: &str| {
        let output = cluster.run_client(arguments).await;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success() && printed.contains(expected), "{arguments:?}: {printed}");
    };
    // `palisade` prints the first two messages only if no endpoint accepts a TCP connection. In the network of the clients,
    // nothing listens on the peer port. An address in the peer network times out, because Docker drops packets between
    // networks.
    fails_with(&["status", "--endpoints", "n1:7171,n2:7171,n3:7171"], "nothing listens at").await;
    let peer = format!("{}:7171", cluster.peer_address("n1").await);
    fails_with(&["status", "--timeout", "2s", "--endpoints", &peer], "could not reach any node").await;
    fails_with(&["status", "--context", "/etc/palisade/key/cluster.key"], "No such file").await;
    fails_with(&["status", "--context=", "--endpoints", "n1:7170"], "uses TLS").await;
}

/// Returns the token in the output of `palisade who`.
fn holder_token(who: &str) -> u64 {
    let token = who.split("token ").nth(1).and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    token.filter(|_| who.contains(" held by ")).unwrap_or_else(|| panic!("no holder: {who}"))
}
