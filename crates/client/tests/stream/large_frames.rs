//! Tests that the client keeps its frames (the messages of its gRPC stream) within the size limits of a node.

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_client::CallError;
use tokio::task::JoinSet;

use crate::fake::{Setup, check_request, orders, within_timeout};

#[tokio::test]
async fn large_requests_are_spread_over_several_frames() {
    let mut setup = Setup::start().await;
    let metadata = "m".repeat(4_096);
    let _acquiring: JoinSet<_> =
        (0..60).map(|_| setup.session.lock(orders()).metadata(&metadata).acquire()).collect();
    for _ in 0..60 {
        setup.stream.next_request().await;
    }
    // A frame takes no further request once it has 32 KiB, which 8 requests with 4 KiB of metadata reach.
    assert!(setup.stream.frames.iter().all(|requests| *requests <= 8), "{:?}", setup.stream.frames);
}

/// Opens 17,000 sessions, which is more than the 16,384 that one keepalive may name.
#[tokio::test]
async fn many_sessions_are_renewed_in_several_frames() {
    let mut setup = Setup::start().await;
    let (mut sessions, mut due) = (Vec::new(), BTreeSet::new());
    for first in (1_000..18_000).step_by(500) {
        let clients = std::iter::repeat_n(setup.client.clone(), 500);
        let opening: JoinSet<_> = clients.map(|client| async move { client.open_session().await }).collect();
        for id in first..first + 500 {
            setup.stream.open(id).await;
            due.insert(id);
        }
        sessions.extend(within_timeout(opening.join_all()).await);
    }
    // Keepalives are at most a third of the TTL apart (3.3 s), so all sessions are due after this.
    setup.clock.advance(Duration::from_secs(4));
    while !due.is_empty() {
        let renew = setup.stream.next_renewal().await;
        setup.stream.confirm_renewal(renew.number).await;
        assert!(renew.sessions.len() <= 16_384);
        for id in renew.sessions {
            due.remove(&id);
        }
    }
}

#[tokio::test]
async fn huge_sequencer_is_refused_without_a_request() {
    let setup = Setup::start().await;
    let checked = within_timeout(setup.client.check_sequencer(check_request(&"x".repeat(1 << 20)))).await;
    assert!(matches!(checked, Err(CallError::Refused { name, .. }) if name == "TOO_LARGE"));
}
