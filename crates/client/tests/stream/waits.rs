//! Tests three things: waiting for a lock, the limit on unanswered requests, and how the client finds the leader.

use palisade_client::{AcquireError, Client, ClientConfig, LostReason, SessionState};
use palisade_core::reply::EndReason;
use palisade_proto::v1;
use palisade_proto::v1::event::Event;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{
    Node, Setup, acquire, cancel, client, finished, granted, leader, orders, release, within_timeout,
};

#[tokio::test]
async fn a_queued_request_returns_when_it_is_granted() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.queue(&request).await;
    setup.stream.send_event(7, Event::Granted(granted(7, acquire(&request).number, 55))).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.token().get(), 55);
}

#[tokio::test]
async fn a_dropped_wait_is_cancelled() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.queue(&request).await;
    setup.sync().await;
    acquiring.abort();
    assert_eq!(cancel(&setup.stream.next_request().await), acquire(&request).number);
}

fn timed_out(request: &v1::Request) -> Event {
    let error = Some(v1::Error { name: "WAIT_TIMED_OUT".to_owned(), ..v1::Error::default() });
    Event::WaitEnded(v1::WaitEnded { number: acquire(request).number, error })
}

#[tokio::test]
async fn a_limited_wait_times_out() {
    let mut setup = Setup::start().await;
    let limit = std::time::Duration::from_millis(100);
    let acquiring = tokio::spawn(setup.session.lock(orders()).timeout(limit).acquire());
    let request = setup.stream.next_request().await;
    // The flag `wait` means to wait without a timeout, so it must be false here.
    assert_eq!((acquire(&request).wait, acquire(&request).wait_ms), (false, 100));
    setup.stream.queue(&request).await;
    tokio::time::sleep(limit).await;
    setup.stream.send_event(7, timed_out(&request)).await;
    let outcome = finished(acquiring).await;
    assert!(matches!(outcome, Err(AcquireError::TimedOut { .. })), "{outcome:?}");
}

#[tokio::test]
async fn a_wait_that_the_leader_ends_early_continues() {
    let mut setup = Setup::start().await;
    let limit = std::time::Duration::from_secs(3_600);
    let acquiring = tokio::spawn(setup.session.lock(orders()).timeout(limit).acquire());
    let first = setup.stream.next_request().await;
    setup.stream.queue(&first).await;
    setup.stream.send_event(7, timed_out(&first)).await;
    let second = setup.stream.next_request().await;
    assert!((3_000_000..3_600_000).contains(&acquire(&second).wait_ms), "{second:?}");
    setup.stream.grant(&second, 40).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 40);
}

#[tokio::test]
async fn a_wait_times_out_even_if_the_cluster_never_ends_it() {
    let mut setup = Setup::start().await;
    let limit = std::time::Duration::from_millis(100);
    let acquiring = tokio::spawn(setup.session.lock(orders()).timeout(limit).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.queue(&request).await;
    let outcome = finished(acquiring).await;
    assert!(matches!(outcome, Err(AcquireError::TimedOut { .. })), "{outcome:?}");
    // The cancel releases the lock if the cluster has granted it in the meantime.
    assert_eq!(cancel(&setup.stream.next_request().await), acquire(&request).number);
}

#[tokio::test]
async fn a_grant_that_arrives_as_the_wait_ends_is_released() {
    let mut setup = Setup::start().await;
    let mut acquiring = Box::pin(setup.session.lock(orders()).acquire());
    let request = tokio::select! {
        biased;
        _ = &mut acquiring => panic!("the node has granted nothing"),
        request = setup.stream.next_request() => request,
    };
    setup.stream.grant(&request, 40).await;
    // The client has processed the grant, but the caller hasn't seen it yet. A timeout drops the future like this.
    setup.sync().await;
    drop(acquiring);
    assert_eq!(release(&setup.stream.next_request().await).token, 40);
}

#[tokio::test]
async fn try_now_returns_the_holder_of_a_held_lock() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).try_now().acquire());
    let request = setup.stream.next_request().await;
    let holder = v1::Holder {
        session: 3,
        number: 1,
        client: "worker-a".to_owned(),
        mode: v1::Mode::Exclusive.into(),
        token: 33,
        ..v1::Holder::default()
    };
    let error = v1::Error { name: "LOCK_HELD".to_owned(), holder: Some(holder), ..v1::Error::default() };
    setup.stream.respond(&request, ResponseBody::Error(error)).await;
    match finished(acquiring).await {
        Err(AcquireError::Held { holder: Some(holder), .. }) => assert_eq!(holder.token.get(), 33),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_expired_session_ends_its_waits_and_guards() {
    let mut setup = Setup::start().await;
    let holding = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(holding).await.expect("the lock is granted");
    let waiting = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.queue(&request).await;
    setup
        .stream
        .send_event(7, Event::SessionEnded(v1::SessionEnded { ended: v1::EndReason::Expired.into() }))
        .await;
    let expired = LostReason::Ended(EndReason::Expired);
    let outcome = finished(waiting).await;
    assert_eq!(outcome.err(), Some(AcquireError::SessionLost(expired)));
    assert_eq!(within_timeout(guard.lost()).await, expired);
    assert!(guard.check().is_err());
    assert_eq!(setup.session.state(), SessionState::Lost(expired));
    // The session accepts no more requests.
    let outcome = within_timeout(setup.session.lock(orders()).acquire()).await;
    assert_eq!(outcome.err(), Some(AcquireError::SessionLost(expired)));
}

#[tokio::test]
async fn a_holder_is_notified_of_a_waiter() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    setup
        .stream
        .send_event(7, Event::Contended(v1::Contended { number: 1, lock: "orders".to_owned() }))
        .await;
    within_timeout(guard.contended()).await;
}

/// The window is the number of unanswered requests that a node allows on a stream. Here it is 3, and 8 requests are ready.
#[tokio::test]
async fn a_client_respects_the_window_of_its_node() {
    let mut node = Node::start().await;
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = client(&[&node], &clock);
    let mut stream = node.accept().await;
    stream.send_hello(3).await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    let session = session.expect("an open session");
    let acquiring: Vec<_> = (0..8).map(|_| tokio::spawn(session.lock(orders()).acquire())).collect();
    let mut unanswered = Vec::new();
    for _ in 0..3 {
        unanswered.push(stream.next_request().await);
    }
    // Keepalives don't count in the window, so the client sends one while three requests have no response.
    clock.advance(std::time::Duration::from_secs(4));
    let renew = stream.next_renewal().await;
    stream.confirm_renewal(renew.number).await;
    // So far the client has sent the request that opened the session, and only three acquire requests.
    assert_eq!(stream.frames.iter().sum::<usize>(), 1 + 3);
    // The response "queued" frees a place in the window, so the client can send another request.
    for _ in 0..5 {
        let oldest = unanswered.remove(0);
        stream.queue(&oldest).await;
        unanswered.push(stream.next_request().await);
    }
    let numbers: Vec<u64> = unanswered.iter().map(|request| acquire(request).number).collect();
    assert_eq!(numbers, [6, 7, 8]);
    acquiring.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn a_client_moves_to_the_leader() {
    let (mut follower, mut leading) = (Node::start().await, Node::start().await);
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = client(&[&follower], &clock);
    let stream = follower.accept().await;
    let first = v1::ServerFrame {
        window: 64,
        leader: Some(leader(1, false, &leading.address)),
        ..v1::ServerFrame::default()
    };
    stream.send(first).await;
    let mut stream = leading.accept_as_leader().await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    assert_eq!(session.expect("an open session").id().0, 7);
}

#[tokio::test]
async fn a_client_can_stay_with_a_follower() {
    let mut follower = Node::start().await;
    let mut config = palisade_client::ClientConfig::new([follower.address.clone()]);
    config.follow_leader = false;
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = crate::fake::client_with(config, &clock);
    let mut stream = follower.accept().await;
    let first = v1::ServerFrame {
        window: 64,
        // Nobody listens at this address, so the test would fail if the client moved to the leader.
        leader: Some(leader(1, false, "127.0.0.1:1")),
        ..v1::ServerFrame::default()
    };
    stream.send(first).await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    assert_eq!(session.expect("an open session").id().0, 7);
}

#[tokio::test]
async fn a_client_leaves_a_node_that_knows_no_leader() {
    let (mut leaderless, mut leading) = (Node::start().await, Node::start().await);
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = client(&[&leaderless, &leading], &clock);
    let stream = leaderless.accept().await;
    let first =
        v1::ServerFrame { window: 64, leader: Some(leader(1, false, "")), ..v1::ServerFrame::default() };
    stream.send(first).await;
    let mut stream = leading.accept_as_leader().await;
    let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
    assert!(session.is_ok());
}

#[tokio::test]
async fn timeout_without_a_cluster_names_the_address() {
    let client = Client::new(ClientConfig::new(["127.0.0.1:1"])).expect("a client");
    // The error below names the address only if a connection attempt has already failed. On a busy machine, that could take
    // longer than the timeout, so this call waits for a failure first.
    client.keys().await.expect_err("no node listens");
    let error = client
        .lock("orders")
        .timeout(std::time::Duration::from_millis(1))
        .await
        .expect_err("no node listens");
    assert_eq!(error.name(), "UNAVAILABLE");
    assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
}
