//! The follower's side of the *relay*, the stream on which it forwards the frames of its clients to the leader (`forward.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_proto::raft::v1::relay_frame::What;
use palisade_proto::raft::v1::{Padding, RelayFrame};
use palisade_proto::v1;
use palisade_raft::PeerNode;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::forward::MESSAGE_BYTES_MAX;
use crate::coordinator::Coordinator;
use crate::node_state::NodeState;
use crate::stream::{Route, Router};

/// Frames of clients that can wait to be sent to the leader.
const RELAY_QUEUE: usize = 1_024;
/// A follower waits at most this long for the leader to serve.
const LEADING_WAIT: Duration = Duration::from_secs(2);
/// Pause between two attempts to reach the leader.
const RETRY: Duration = Duration::from_millis(50);
/// The interval of the pings on the connection. A dead connection is detected within twice this time.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// Relays frames to `leader`, and connects again after each failure. The caller drops this future when the leader changes.
pub(crate) async fn follow(coordinator: &Arc<Coordinator>, router: &Arc<Router>, leader: NodeId) {
    loop {
        let peer = coordinator.state.member(leader);
        if !peer.peer_address.is_empty() {
            if let Err(why) = relay(coordinator, router, leader, peer).await {
                tracing::debug!(%why, leader = leader.0, "the relay to the leader ended");
            }
            router.set(coordinator, Route::NoLeader, v1::Leader::default());
            // If the leader's process has ended, this starts an election immediately.
            coordinator.state.replica.leader_lost(leader).await;
        }
        sleep(RETRY).await;
    }
}

async fn relay(
    coordinator: &Arc<Coordinator>,
    router: &Arc<Router>,
    leader: NodeId,
    peer: PeerNode,
) -> Result<(), Status> {
    let replica = &coordinator.state.replica;
    let net = replica.net_to(Some(&peer.name));
    let channel = palisade_host::channel(net, &peer.peer_address, replica.stretch(KEEPALIVE))
        .map_err(|why| Status::internal(why.to_string()))?;
    let mut client = RelayClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (frames, queue) = mpsc::channel(RELAY_QUEUE);
    let mut request = Request::new(ReceiverStream::new(queue));
    replica.credentials().stamp(request.metadata_mut(), leader);
    let opened = async {
        let (headers, mut answers, _) = client.link(request).await?.into_parts();
        match answers.next().await.transpose()?.and_then(|frame| frame.what) {
            Some(What::LeadingTerm(term)) => Ok((answers, term, palisade_proto::token_base_of(&headers))),
            _ => Err(Status::unavailable("the node doesn't lead")),
        }
    };
    let opened = timeout(replica.stretch(LEADING_WAIT), opened).await;
    let (answers, term, token_base) =
        opened.map_err(|_| Status::deadline_exceeded("the leader doesn't serve yet"))??;
    let route_to = v1::Leader {
        node: leader.0,
        name: peer.name,
        client_address: peer.client_address,
        term,
        token_base,
        ..v1::Leader::default()
    };
    router.set(coordinator, Route::Remote(frames), route_to);
    tokio::select! {
        biased;
        ended = deliver(router, answers) => ended,
        () = is_cut_off(&coordinator.state, leader, client) => Err(Status::unavailable("the leader doesn't respond")),
    }
}

/// Returns once the leader neither sends heartbeats nor responds on the relay's connection.
///
/// If only this link is cut, no election follows, and the connection would look intact for seconds. Meanwhile, the clients of this
/// node would wait here instead of trying another one. The silence alone isn't enough, because a slow disk causes it, too.
async fn is_cut_off(state: &NodeState, leader: NodeId, mut client: RelayClient<Channel>) {
    let (replica, limit) = (&state.replica, state.config.timing.election_timeout());
    loop {
        let silence = replica.leader_silence().unwrap_or(Duration::MAX);
        if silence < limit {
            sleep(limit - silence).await;
            continue;
        }
        let mut request = Request::new(Padding::default());
        replica.credentials().stamp(request.metadata_mut(), leader);
        if timeout(limit, client.echo(request)).await.is_err() {
            return;
        }
        sleep(limit).await;
    }
}

async fn deliver(router: &Router, mut answers: Streaming<RelayFrame>) -> Result<(), Status> {
    while let Some(frame) = answers.next().await {
        let frame = frame?;
        match frame.what {
            Some(What::Server(server)) => router.deliver(frame.stream, server),
            Some(What::NotLeading(_)) => return Err(Status::unavailable("the leader stepped down")),
            Some(What::Closed(_)) => router.end_overflowed(frame.stream),
            Some(What::Client(_) | What::LeadingTerm(_)) | None => {}
        }
    }
    Ok(())
}
