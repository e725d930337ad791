//! Attacks the peer port, on which nodes talk to each other. The caller has a wrong certificate, or has the certificate of one
//! member and poses as another.

use std::io::ErrorKind;
use std::time::Duration;

use palisade_core::ids::NodeName;
use palisade_host::tls::{Certificate, ClientTls, NODE_NAME, PortSettings, PortTls};
use palisade_host::{Host, SharedNet};
use palisade_proto::raft::v1::peer_client::PeerClient;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_proto::raft::v1::{Body, IdentifyRequest, NodeStatusRequest};
use palisade_server::ClusterKey;
use palisade_testkit::live::{Live, eventually};
use tokio::io::AsyncReadExt;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Returns a network whose connections present the peer certificate of `name`, and expect the certificate of `n1`.
fn net_of(name: &str, certificate: Certificate, authorities: &str) -> SharedNet {
    let tls = PortTls::new(PortSettings::for_peers(certificate, authorities, name).unwrap());
    tls.to_peer(Host::system().net, Some("n1"))
}

/// Connects to the peer port of the first node.
pub(super) fn connect(live: &Live, net: SharedNet) -> Channel {
    palisade_host::channel(net, &live.cluster.nodes()[0].peer_address, Duration::from_secs(30)).unwrap()
}

/// Connects with a certificate that `key` has issued for `name`.
pub(super) fn connect_as(live: &Live, key: &ClusterKey, name: &str) -> Channel {
    let certificate = key.peer_certificate(&NodeName::new(name).unwrap()).unwrap();
    connect(live, net_of(name, certificate, &live.cluster.key().peer_authorities()))
}

pub(super) async fn identify(channel: &Channel) -> Result<String, Status> {
    let request = IdentifyRequest { cluster_name: "test".to_owned(), node_id: 0, ..Default::default() };
    Ok(PeerClient::new(channel.clone()).identify(request).await?.into_inner().node_name)
}

/// Returns a request from the node with the ID `from` to that with the ID `to`.
fn request<T>(message: T, [from, to]: [u64; 2]) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("palisade-cluster", "test".parse().unwrap());
    request.metadata_mut().insert("palisade-from", from.into());
    request.metadata_mut().insert("palisade-to", to.into());
    request
}

/// Encodes the Raft vote request of a candidate with an empty log.
fn vote(term: u64, candidate: u64) -> Body {
    Body {
        body: [&[1][..], &term.to_le_bytes(), &[1], &candidate.to_le_bytes(), &[0, 0, 0]].concat().into(),
        wall_us: 0,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_accepts_only_certificates_of_members() {
    let live = Live::start(3).await;
    let key = live.cluster.key();
    assert_eq!(identify(&connect_as(&live, &key, "n2")).await.unwrap(), "n1");

    assert!(identify(&connect(&live, Host::system().net)).await.is_err(), "without TLS");
    let foreign = ClusterKey::generate_for(key.cluster_id(), &Host::system());
    assert!(identify(&connect_as(&live, &foreign, "n2")).await.is_err(), "with another key");
    let stranger = identify(&connect_as(&live, &key, "n4")).await.unwrap_err();
    assert!(stranger.message().contains("isn't a member"), "{stranger}");

    // These callers accept the node's certificate, so it is the node that ends the handshake.
    let of_client_port = key.client_port_certificate(vec!["n2".to_owned()]).unwrap();
    for (certificate, alert) in [(None, "CertificateRequired"), (Some(&of_client_port), "UnknownCA")] {
        let tls = ClientTls::new(&key.peer_authorities(), Some(NODE_NAME), certificate).unwrap();
        let mut io =
            tls.over(Host::system().net).connect(&live.cluster.nodes()[0].peer_address).await.unwrap();
        let error = io.read_u8().await.unwrap_err();
        assert!(error.to_string().contains(alert) || error.kind() == ErrorKind::ConnectionReset, "{error}");
    }
}

/// The caller has the certificate of n2, and sends vote requests to n1. Requests in the name of n3 must fail. So must one with
/// the term `u64::MAX`, after which no later term would be left for an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_cannot_pose_as_another_or_use_up_the_terms() {
    let live = Live::start(3).await;
    let mut ids = [0; 3];
    for (node, id) in ids.iter_mut().enumerate() {
        *id = eventually("the node responds", async || live.status(node).await).await.nodes[0].id;
    }
    let [n1, n2, n3] = ids;
    let key = live.cluster.key();
    let channel = connect_as(&live, &key, "n2");
    let (mut peer, mut relay) = (PeerClient::new(channel.clone()), RelayClient::new(channel));
    peer.vote(request(vote(0, n2), [n2, n1])).await.unwrap();
    for (message, from, reason) in [
        (vote(0, n3), n3, "has the certificate of n2"),
        (vote(0, n3), n2, "in the name of"),
        (vote(u64::MAX, n2), n2, "ahead"),
    ] {
        let error = peer.vote(request(message, [from, n1])).await.unwrap_err();
        assert!(error.message().contains(reason), "{error}");
    }
    relay.node_status(request(NodeStatusRequest {}, [n2, n1])).await.unwrap();
    relay.node_status(request(NodeStatusRequest {}, [n3, n1])).await.unwrap_err();

    // A calling node checks the name, too: it refuses the certificate of n1 if it wanted to reach n3.
    let certificate = key.peer_certificate(&NodeName::new("n2").unwrap()).unwrap();
    let tls = PortTls::new(PortSettings::for_peers(certificate, &key.peer_authorities(), "n2").unwrap());
    let address = &live.cluster.nodes()[0].peer_address;
    let net = tls.to_peer(Host::system().net, Some("n3"));
    let error = net.connect(address).await.err().unwrap();
    assert!(error.to_string().contains("certificate of n1, not of n3"), "{error}");
}
