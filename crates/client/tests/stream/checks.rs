//! Tests a client that has more checks waiting than fit into its queues.

use std::time::Duration;

use palisade_client::{CallError, Client, ClientConfig};
use palisade_proto::v1::request::Op;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::fake::{Node, Setup, check_request, client, finished, orders, release, released};

const CALLERS: usize = 6_000;

fn flood(client: &Client) -> JoinSet<Result<(), CallError>> {
    let check = async |client: Client| client.check_sequencer(check_request("a.b.c")).await.map(drop);
    (0..CALLERS).map(|_| check(client.clone())).collect()
}

#[tokio::test]
async fn a_release_overtakes_a_flood_of_unanswered_checks() {
    let mut setup =
        Setup::with(|config| ClientConfig { request_timeout: Duration::from_secs(600), ..config }).await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("a grant");

    let _checks = flood(&setup.client);
    // Checks may fill three quarters of the node's window of 64 requests.
    for _ in 0..48 {
        assert!(matches!(setup.stream.next_request().await.op, Some(Op::Check(_))));
    }
    let releasing = tokio::spawn(guard.release());
    let request = setup.stream.next_request().await;
    release(&request);
    setup.stream.respond(&request, released()).await;
    finished(releasing).await.expect("a release");
}

#[tokio::test]
async fn timeouts_include_the_time_in_the_queue() {
    let silent = Node::start().await;
    let client = client(&[&silent], &Default::default());
    let limit = ClientConfig::new(["unused:1"]).request_timeout;
    tokio::time::pause();
    let began = Instant::now();
    let mut calls = flood(&client);
    for client in vec![client; CALLERS] {
        calls.spawn(async move { client.get_lock(&orders()).await.map(drop) });
    }
    while let Some(outcome) = calls.join_next().await {
        assert!(matches!(outcome, Ok(Err(CallError::Unavailable { .. }))), "{outcome:?}");
        assert!((limit..limit + Duration::from_secs(1)).contains(&began.elapsed()), "{:?}", began.elapsed());
    }
}
