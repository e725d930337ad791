//! Drops large messages between the nodes, as a wrong MTU does. Heartbeats pass, but log entries don't.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{GetStatusRequest, GetStatusResponse};
use palisade_testkit::live::{Caller, Live, TRY, acquire, eventually, hold, open_session, soon, status_name};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Relays the calls of other nodes to one node. While `is_narrow` is set, a connection hangs at its first large message.
async fn relay(listener: TcpListener, target: String, is_narrow: Arc<AtomicBool>) {
    while let Ok((caller, _)) = listener.accept().await {
        let Ok(node) = TcpStream::connect(&target).await else { continue };
        for stream in [&caller, &node] {
            stream.set_nodelay(true).unwrap();
        }
        let ((mut requests, mut to_caller), (mut responses, mut to_node)) =
            (caller.into_split(), node.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_caller).await });
        let is_narrow = is_narrow.clone();
        tokio::spawn(async move {
            let mut buffer = vec![0; 65_536];
            while let Ok(count @ 1..) = requests.read(&mut buffer).await {
                if count > 3_000 && is_narrow.load(Ordering::Relaxed) {
                    // Close the connection when the path works again, so that the test needn't wait for a timeout of TCP.
                    while is_narrow.load(Ordering::Relaxed) {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    return;
                }
                if to_node.write_all(&buffer[..count]).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// Starts three nodes. Each flag narrows the path to one of them.
async fn start() -> (Live, Vec<Arc<AtomicBool>>) {
    let (mut live, mut flags) = (Live::prepare(3), Vec::new());
    for node in 0..3 {
        let address = live.cluster.nodes()[node].peer_address.clone();
        let hidden = format!(
            "{}:{}",
            address.rsplit_once(':').unwrap().0,
            address.rsplit_once(':').unwrap().1.parse::<u16>().unwrap() + 5
        );
        let script = format!(
            r#"for word; do shift; case $word in --peer-listen=*) word=--peer-listen={hidden};; esac; set -- "$@" "$word"; done
               exec "$@" --peer-advertise={address}"#
        );
        live.cluster.wrap(node, ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec());
        flags.push(Arc::new(AtomicBool::new(false)));
        tokio::spawn(relay(TcpListener::bind(&address).await.unwrap(), hidden, flags[node].clone()));
    }
    live.cluster.start_all().unwrap();
    live.init().await;
    (live, flags)
}

/// Returns the status that a node derives from those of all members.
async fn cluster_status(live: &Live, node: usize) -> Option<GetStatusResponse> {
    let status =
        LockServiceClient::new(live.channel(node)).get_status(GetStatusRequest { local: false }).await;
    Some(status.ok()?.into_inner())
}

/// Asks the leader for a lock whose entry is large. Returns the name of the error, if any.
async fn send_large_entry(live: &Live, leader: usize, narrow: &[&AtomicBool]) -> Option<String> {
    let session = open_session(live.channel(leader), Duration::from_secs(60), "large").await;
    for flag in narrow {
        flag.store(true, Ordering::Relaxed);
    }
    let request =
        palisade_proto::v1::AcquireRequest { metadata: "x".repeat(4_000), ..acquire(1, "large", TRY) };
    let mut caller = Caller::new(live.channel(leader), &session);
    soon("the call ends", caller.acquire(request)).await.err().map(|status| status_name(&status))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_entries_reach_nobody_hands_over() {
    let (live, narrow) = start().await;
    let ((leader, term), [first, second]) = (live.leader_and_term().await, live.followers().await);
    let error = send_large_entry(&live, leader, &[&narrow[first], &narrow[second]]).await;
    assert_eq!(error.as_deref(), Some("OUTCOME_UNKNOWN"));
    assert_ne!(live.leader_after(term).await, leader);
    let client = live.client(Duration::from_secs(60));
    drop(hold(&client.open_session().await.unwrap(), "small").await);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_gets_no_entries_is_not_ready() {
    let (live, narrow) = start().await;
    let (leader, [behind, _]) = (live.leader().await, live.followers().await);
    assert_eq!(send_large_entry(&live, leader, &[&narrow[behind]]).await, None);
    let has_state =
        async |state| cluster_status(&live, leader).await.filter(|status| status.state() == state);
    eventually("the node is not ready", async || {
        live.http(behind).get("/readyz").await.filter(|response| response.status == 503)
    })
    .await;
    let members = live.members_at(leader).await.unwrap();
    assert_eq!(members.iter().filter(|member| member.ready).count(), 2);
    narrow[behind].store(false, Ordering::Relaxed);
    live.node_ready(behind).await;
    eventually("the cluster is healthy", async || has_state(State::Healthy).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_notices_a_narrow_path() {
    let (live, narrow) = start().await;
    let (leader, [behind, _]) = (live.leader().await, live.followers().await);
    let has_state =
        async |state| cluster_status(&live, leader).await.filter(|status| status.state() == state);
    narrow[behind].store(true, Ordering::Relaxed);
    eventually("the status names the link", async || {
        has_state(State::Degraded).await?.problems.into_iter().find(|problem| problem.code == "link_broken")
    })
    .await;
    narrow[behind].store(false, Ordering::Relaxed);
    eventually("the cluster is healthy", async || has_state(State::Healthy).await).await;
}

/// The periodic tests need five seconds to give up on a link (seed 4017 of the simulation).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_has_never_worked_is_reported_at_once() {
    let (mut live, narrow) = start().await;
    let (leader, [behind, restarted]) = (live.leader().await, live.followers().await);
    let name = live.cluster.nodes()[restarted].name.clone();
    let has_link = |status: &GetStatusResponse| {
        status.problems.iter().any(|problem| problem.code == "link_broken" && problem.node == name)
    };
    narrow[behind].store(true, Ordering::Relaxed);
    eventually("the status names the link", async || cluster_status(&live, leader).await.filter(has_link))
        .await;
    live.cluster.kill(restarted);
    live.cluster.start_node(restarted).unwrap();
    let status = eventually("all nodes are ready", async || {
        cluster_status(&live, leader)
            .await
            .filter(|status| status.serving && status.nodes.iter().all(|node| node.ready))
    })
    .await;
    assert!(has_link(&status), "{:?}", status.problems);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_leader_without_a_successor_says_so_and_recovers() {
    let (mut live, narrow) = start().await;
    let (leader, [dead, other]) = (live.leader().await, live.followers().await);
    live.cluster.kill(dead);
    let error = send_large_entry(&live, leader, &[&narrow[other]]).await;
    assert_eq!(error.as_deref(), Some("OUTCOME_UNKNOWN"));
    let status = eventually("the status shows the outage", async || {
        live.status(leader).await.filter(|status| status.state() == State::NoQuorum)
    })
    .await;
    assert!(status.problems[0].text.contains("can't store its log entries"), "{:?}", status.problems);
    narrow[other].store(false, Ordering::Relaxed);
    live.node_ready(leader).await;
}
