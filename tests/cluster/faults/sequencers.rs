//! Tests the `Check` call, which says whether a sequencer is current. The tests send it to every node, and to a node that
//! has lost its majority.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::check_result::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_testkit::live::{Live, eventually, name, soon};

/// Number of sequencers in one call.
const BATCH: usize = 32;

/// Checks sequencers at one node. Each item is a sequencer and the lock that it must be for, or "" for any lock.
async fn check(
    live: &Live,
    node: usize,
    items: &[(String, &str)],
) -> Result<Vec<v1::CheckResult>, tonic::Status> {
    let mut results = Vec::new();
    for batch in items.chunks(BATCH) {
        let items = batch.iter().map(|(sequencer, lock)| v1::CheckItem {
            sequencer: sequencer.clone(),
            lock: (*lock).to_owned(),
            ..v1::CheckItem::default()
        });
        let check = v1::CheckRequest { items: items.collect() };
        let mut client = LockServiceClient::new(live.channel(node));
        results.extend(soon("the result of a check", client.check(check)).await?.into_inner().results);
    }
    Ok(results)
}

async fn check_one(
    live: &Live,
    node: usize,
    sequencer: &str,
    lock: &str,
) -> Result<v1::CheckResult, tonic::Status> {
    Ok(check(live, node, &[(sequencer.to_owned(), lock)]).await?.remove(0))
}

/// Returns one copy of the text for each of its characters, in which that character is changed.
fn altered(text: &str) -> impl Iterator<Item = String> {
    (0..text.len()).map(|at| {
        let mut bytes = text.as_bytes().to_vec();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        String::from_utf8(bytes).unwrap()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_sequencers_are_invalid_at_every_node() {
    let live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = session.lock(name("orders")).with_sequencer().acquire().await.unwrap();
    let other = session.lock(name("another")).with_sequencer().acquire().await.unwrap();
    let genuine = guard.sequencer().await.unwrap();
    let others = other.sequencer().await.unwrap();
    // This forgery has the header and payload of one sequencer, and the signature of another.
    let spliced = format!("{}.{}", genuine.rsplit_once('.').unwrap().0, others.rsplit_once('.').unwrap().1);
    let mut forged: Vec<_> = altered(&genuine).map(|text| (text, "")).collect();
    forged.push((spliced, ""));
    for node in 0..3 {
        assert_eq!(check_one(&live, node, &genuine, "orders").await.unwrap().state(), State::Current);
        let wrong = check_one(&live, node, &genuine, "another").await.unwrap();
        assert_eq!(wrong.state(), State::WrongLock, "{wrong:?}");
        let results = check(&live, node, &forged).await.unwrap();
        assert_eq!(results.len(), forged.len());
        for (verdict, (text, _)) in results.iter().zip(&forged) {
            // If the changed character is in the key ID, the node finds no key for it.
            let refused = matches!(verdict.state(), State::InvalidSignature | State::UnknownKey);
            assert!(refused && verdict.token == 0, "{verdict:?}\n{text}");
        }
        assert_eq!(results.last().unwrap().state(), State::InvalidSignature);
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_majority_rejects_superseded_sequencers() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let take = async || session.lock(name("orders")).with_sequencer().acquire().await.unwrap();
    let first = take().await;
    let stale = first.sequencer().await.unwrap();
    first.release().await.unwrap();
    let second = take().await;
    let current = second.sequencer().await.unwrap();

    let leader = live.leader().await;
    let [survivor, other] = live.followers().await;
    live.wait_until_applied(survivor).await;
    // Kill the follower first. If the leader died first, the two followers could elect `survivor` between the two kills.
    live.cluster.kill(other);
    live.cluster.kill(leader);
    eventually("the node has no leader", async || {
        let status = live.status(survivor).await?;
        (!status.serving).then_some(())
    })
    .await;

    let verdict = check_one(&live, survivor, &stale, "orders").await.unwrap();
    assert_eq!(verdict.state(), State::Superseded, "{verdict:?}");
    assert_eq!(verdict.superseded_by, second.token().get());
    let unconfirmed = check_one(&live, survivor, &current, "orders").await;
    assert_eq!(
        unconfirmed.unwrap_err().code(),
        tonic::Code::Unavailable,
        "only a majority can confirm a current sequencer"
    );
}

/// Number of concurrent calls, which is several times the nodes' `--verifications-max`.
const AT_ONCE: usize = 300;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_sequencers_are_checked_also_under_load() {
    let live = Live::start_busy(3, &["--verifications-max", "64"]).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = session.lock(name("orders")).with_sequencer().acquire().await.unwrap();
    let sequencer = guard.sequencer().await.unwrap();
    for node in 0..3 {
        // The node remembers the signature that it verifies here. So the limit of concurrent verifications doesn't
        // affect the calls below.
        check_one(&live, node, &sequencer, "orders").await.unwrap();
        let channel = live.channel(node);
        let checks = (0..AT_ONCE).map(|_| {
            let item = v1::CheckItem {
                sequencer: sequencer.clone(),
                lock: "orders".to_owned(),
                ..v1::CheckItem::default()
            };
            let mut client = LockServiceClient::new(channel.clone());
            async move { client.check(v1::CheckRequest { items: vec![item] }).await }
        });
        for response in soon("all results", futures_util::future::join_all(checks)).await {
            assert_eq!(response.unwrap().into_inner().results[0].state(), State::Current);
        }
    }
}
