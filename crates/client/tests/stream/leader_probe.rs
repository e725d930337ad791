//! Tests when the client leaves a node that doesn't respond (`src/driver/leader_probe.rs`).
//!
//! If a response is late, the client opens a second stream and asks another node who the leader is. It moves if that node names
//! a leader of a later Raft term. Otherwise it stays, because its own leader may only be slow. While a request waits in the
//! queue of a lock, no response is due. The client then sends *pings* (keepalives without sessions) to notice that its node
//! hangs.

use std::sync::Arc;
use std::time::Duration;

use palisade_client::{AcquireError, Client, ClientConfig, LockGuard, Session};
use palisade_host::ManualClock;
use palisade_proto::v1;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::fake::{Node, Stream, acquire, client_with, finished, granted, orders};

/// How long `expect_silence` checks that the client sends nothing to the node that it has asked for the leader. It must be less
/// than 2 s, because the client then closes that stream and asks the next node.
const SILENCE: Duration = Duration::from_millis(700);

type Acquiring = JoinHandle<Result<LockGuard, AcquireError>>;

fn leader(term: u64, is_self: bool, client_address: &str) -> v1::Leader {
    v1::Leader {
        generation: term,
        is_self,
        term,
        client_address: client_address.to_owned(),
        ..Default::default()
    }
}

/// Sends the first frame of a stream, which names the leader.
async fn send_hello(stream: &Stream, leader: v1::Leader) {
    stream.send(v1::ServerFrame { window: 64, leader: Some(leader), ..Default::default() }).await;
}

/// A client with an open session at the leader of term 5. That leader stops responding during the test.
struct Setup {
    stream: Stream,
    session: Session,
    clock: Arc<ManualClock>,
    _client: Client,
}

impl Setup {
    async fn start(node: &mut Node, others: &[&Node]) -> Self {
        let endpoints = std::iter::once(&*node).chain(others.iter().copied());
        let mut config = ClientConfig::new(endpoints.map(|node| node.address.clone()));
        // The client derives the interval of HTTP/2 pings from the configured TTL, so a long TTL keeps them out of the test.
        // The session still gets the fake node's TTL of 10 s. Leases and keepalives use the manual clock, so no keepalive is
        // due until a test advances that clock.
        config.ttl = Duration::from_secs(600);
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_secs(1_000));
        let client = client_with(config, &clock);
        let mut stream = node.accept().await;
        send_hello(&stream, leader(5, true, "")).await;
        let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
        let renew = stream.next_renewal().await;
        stream.confirm_renewal(renew.number).await;
        Self { stream, session: session.expect("an open session"), clock, _client: client }
    }

    /// Requests a lock. The node receives the request and doesn't respond.
    async fn request_lock(&mut self) -> (Acquiring, v1::Request) {
        let acquiring = tokio::spawn(self.session.lock(orders()).acquire());
        let request = self.stream.next_request().await;
        assert_eq!(acquire(&request).number, 1);
        (acquiring, request)
    }
}

/// Expects that the client binds its session on this stream and repeats its request. Grants the lock.
async fn grant_on(mut stream: Stream, acquiring: Acquiring) {
    stream.bind(Vec::new()).await;
    let again = stream.next_request().await;
    assert_eq!(acquire(&again).number, 1);
    stream.grant(&again, 60).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 60);
}

async fn expect_silence(stream: &mut Stream) {
    let frame = timeout(SILENCE, stream.next_frame()).await;
    assert!(frame.is_err(), "the client must keep the stream and send nothing: {frame:?}");
}

#[tokio::test]
async fn a_client_moves_as_soon_as_another_node_is_the_new_leader() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, _) = setup.request_lock().await;
    let mut stream = other.accept().await;
    send_hello(&stream, leader(5, false, &node.address)).await;
    expect_silence(&mut stream).await;
    // During an election, the other node first knows no leader. Then it is elected itself.
    stream.send_leader(leader(0, false, "")).await;
    stream.send_leader(leader(6, true, "")).await;
    grant_on(stream, acquiring).await;
    setup.stream.closed().await;
}

#[tokio::test]
async fn a_client_leaves_a_leader_that_only_says_no_quorum() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, mut request) = setup.request_lock().await;
    let refuse = async {
        loop {
            setup.stream.refuse(&request, "NO_QUORUM").await;
            request = setup.stream.next_request().await;
        }
    };
    let stream = tokio::select! {
        stream = other.accept() => stream,
        never = refuse => never,
    };
    send_hello(&stream, leader(6, true, "")).await;
    grant_on(stream, acquiring).await;
}

#[tokio::test]
async fn a_client_moves_to_the_new_leader_that_another_node_names() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut leading = Node::start().await;
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, _) = setup.request_lock().await;
    let stream = other.accept().await;
    send_hello(&stream, leader(6, false, &leading.address)).await;
    let stream = leading.accept().await;
    send_hello(&stream, leader(6, true, "")).await;
    grant_on(stream, acquiring).await;
}

/// Behind a port mapping, the client can't reach the address that the leader advertises.
#[tokio::test]
async fn a_client_does_not_return_to_a_frozen_leader() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, _) = setup.request_lock().await;
    let stream = other.accept().await;
    send_hello(&stream, leader(6, false, "127.0.0.1:1")).await;
    grant_on(stream, acquiring).await;
    assert!(!node.has_new_stream());
}

#[tokio::test]
async fn a_client_that_does_not_follow_leaders_moves_to_another_node() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut config = ClientConfig::new([node.address.clone(), other.address.clone()]);
    config.follow_leader = false;
    config.ttl = Duration::from_secs(600);
    let client = client_with(config, &Arc::new(ManualClock::default()));
    let mut stream = node.accept().await;
    // Nobody listens at the address of the leader, so the test would fail if the client moved there.
    send_hello(&stream, leader(5, false, "127.0.0.1:1")).await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    let session = session.expect("an open session");
    let acquiring = tokio::spawn(session.lock(orders()).acquire());
    let stream = other.accept().await;
    send_hello(&stream, leader(6, false, "127.0.0.1:1")).await;
    grant_on(stream, acquiring).await;
}

#[tokio::test]
async fn a_slow_leader_keeps_its_clients() {
    let (mut node, mut one, mut two) = (Node::start().await, Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&one, &two]).await;
    let (acquiring, request) = setup.request_lock().await;
    // The client asks one of the other two nodes, which it chooses at random.
    let (mut stream, idle) = tokio::select! {
        stream = one.accept() => (stream, &mut two),
        stream = two.accept() => (stream, &mut one),
    };
    send_hello(&stream, leader(5, false, &node.address)).await;
    // A node that was isolated can still believe that it leads, in an older term. The client doesn't move there.
    stream.send_leader(leader(4, true, "")).await;
    expect_silence(&mut stream).await;
    assert!(!idle.has_new_stream(), "the client asks one node at a time");
    setup.stream.grant(&request, 40).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 40);
}

#[tokio::test]
async fn a_client_asks_the_next_node_if_one_does_not_respond() {
    let (mut node, mut one, mut two) = (Node::start().await, Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&one, &two]).await;
    let (acquiring, _) = setup.request_lock().await;
    let (_unresponsive, next) = tokio::select! {
        stream = one.accept() => (stream, &mut two),
        stream = two.accept() => (stream, &mut one),
    };
    let stream = next.accept().await;
    send_hello(&stream, leader(6, true, "")).await;
    grant_on(stream, acquiring).await;
}

#[tokio::test]
async fn a_waiting_client_leaves_a_leader_that_hangs() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, request) = setup.request_lock().await;
    setup.stream.queue(&request).await;
    // The clock of the client stands still, so no keepalive is due. From here on, the node sends nothing.
    let mut stream = other.accept().await;
    send_hello(&stream, leader(6, true, "")).await;
    stream.bind(vec![v1::BoundAcquisition { number: 1, grant: Some(granted(7, 1, 60)) }]).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 60);
}

#[tokio::test]
async fn a_waiting_client_reconnects_after_an_unanswered_ping() {
    let mut node = Node::start().await;
    let mut setup = Setup::start(&mut node, &[]).await;
    let (acquiring, request) = setup.request_lock().await;
    setup.stream.queue(&request).await;
    // There is no other node that could name a newer leader. The old stream stays open, but the node sends nothing on
    // it.
    let mut stream = node.accept().await;
    send_hello(&stream, leader(5, true, "")).await;
    stream.bind(vec![v1::BoundAcquisition { number: 1, grant: Some(granted(7, 1, 60)) }]).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 60);
}

#[tokio::test]
async fn a_waiting_client_stays_until_a_keepalive_is_unanswered() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let (acquiring, request) = setup.request_lock().await;
    setup.stream.queue(&request).await;
    // The node responds to pings, so the client keeps the stream.
    for _ in 0..2 {
        let ping = setup.stream.next_renewal_or_ping().await;
        assert!(ping.sessions.is_empty(), "no session needs a keepalive yet: {ping:?}");
        setup.stream.confirm_renewal(ping.number).await;
    }
    // Now a keepalive is due. The node receives it and doesn't respond, so the client asks the other node.
    setup.clock.advance(Duration::from_secs(300));
    setup.stream.next_renewal().await;
    let mut stream = other.accept().await;
    send_hello(&stream, leader(6, true, "")).await;
    stream.bind(vec![v1::BoundAcquisition { number: 1, grant: None }]).await;
    let renew = stream.next_renewal().await;
    assert_eq!(renew.sessions, [7]);
    stream.confirm_renewal(renew.number).await;
    acquiring.abort();
}

#[tokio::test]
async fn a_client_continues_at_its_standby_without_a_new_connection() {
    let (mut node, mut other, mut leading) = (Node::start().await, Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    // No response is late, so this stream is the standby.
    let mut standby = other.accept().await;
    send_hello(&standby, leader(5, false, &node.address)).await;
    expect_silence(&mut standby).await;
    standby.send_leader(leader(0, false, "")).await;
    let _acquiring = setup.request_lock().await;
    drop(setup.stream);
    standby.send_leader(leader(6, false, &leading.address)).await;
    standby.bind(Vec::new()).await;
    assert!(!other.has_new_stream() && !node.has_new_stream());
    let renew = standby.next_renewal().await;
    standby.confirm_renewal(renew.number).await;
    // The client doesn't stay at a node that only forwards its requests, but it renews there until the leader responds.
    let mut stream = leading.accept().await;
    setup.clock.advance(Duration::from_secs(4));
    let renew = standby.next_renewal().await;
    standby.confirm_renewal(renew.number).await;
    send_hello(&stream, leader(6, true, &leading.address)).await;
    stream.bind(Vec::new()).await;
}

#[tokio::test]
async fn a_client_connects_again_if_its_standby_has_no_news() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let mut setup = Setup::start(&mut node, &[&other]).await;
    let mut standby = other.accept().await;
    send_hello(&standby, leader(5, false, &node.address)).await;
    expect_silence(&mut standby).await;
    let (acquiring, _) = setup.request_lock().await;
    drop(setup.stream);
    let stream = other.accept().await;
    send_hello(&stream, leader(6, true, "")).await;
    grant_on(stream, acquiring).await;
}

#[tokio::test]
async fn a_client_replaces_a_standby_that_leads_to_its_own_leader() {
    let (mut node, mut balancer) = (Node::start().await, Node::start().await);
    let _setup = Setup::start(&mut node, &[&balancer]).await;
    let standby = balancer.accept().await;
    send_hello(&standby, leader(5, true, "")).await;
    standby.closed().await;
    balancer.accept().await;
}

/// The first node accepts the connection, but never sends the first frame of the stream.
#[tokio::test]
async fn a_client_leaves_a_node_that_opens_no_stream() {
    let (mut node, mut other) = (Node::start().await, Node::start().await);
    let config = ClientConfig::new([node.address.clone(), other.address.clone()]);
    let client = client_with(config, &Arc::new(ManualClock::default()));
    let mut unresponsive = node.accept().await;
    let mut stream = tokio::select! {
        biased;
        _ = unresponsive.next_frame() => panic!("the client closed the stream before it asked another node"),
        stream = other.accept() => stream,
    };
    send_hello(&stream, leader(5, true, "")).await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    assert_eq!(session.expect("an open session").id().0, 7);
}
