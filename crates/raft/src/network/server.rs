//! The server of the gRPC service `Peer`: it passes the messages of other nodes to openraft.
//!
//! Each call first checks its sender (`caller.rs`).

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, Stream, StreamExt};
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use openraft::type_config::async_runtime::watch::WatchReceiver;

use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::peer_server::{Peer, PeerServer};
use palisade_proto::raft::v1::{Body, IdentifyRequest, IdentifyResponse};
use tonic::{Request, Response, Status, Streaming};

use crate::codec::DecodeError;
use crate::codec::peer::{
    MESSAGE_BYTES_MAX, SnapshotHead, SnapshotPart, decode_append, decode_message, decode_part, encode_message,
};
use crate::codec::snapshot::decode_snapshot_meta;
use crate::codec::wire::{Message, name_transferring_leader};
use crate::raft_replica::Replica;
use crate::snapshot_data::SnapshotData;
use crate::types::{AppendRequest, LogId, Snapshot, Types, Vote};

/// Maximum size of a snapshot in bytes.
const SNAPSHOT_BYTES_MAX: u64 = 8 << 30;
const ROLLED_BACK: &str = "the leader lacks entries that this node has committed, so the other nodes were restored from older \
    disks; stop this node, save what only it has with `palisade backup --data-dir` and load that with `palisade restore`, and then \
    start it with an empty data directory";

type RpcResult<T> = Result<Response<T>, Status>;

struct PeerService {
    replica: Replica,
}

impl Replica {
    /// Returns the service for calls of other nodes.
    pub fn peer_server(&self) -> PeerServer<impl Peer + use<>> {
        PeerServer::new(PeerService { replica: self.clone() })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

impl PeerService {
    /// Decodes a request that belongs to an election, and checks its sender. Fails if this node has just started and
    /// may not vote yet. `vote_of` returns the term and the sender that the message states.
    fn admit_election_request<T: Message>(
        &self,
        request: Request<Body>,
        vote_of: fn(&T) -> &Vote,
    ) -> Result<T, Status> {
        let from = self.replica.admit(&request)?;
        let message = decode_message(&request.into_inner().body, "a peer's message");
        let message = message.map_err(|why| invalid_message(&self.replica, &why))?;
        self.replica.check_vote(from, vote_of(&message))?;
        if !self.replica.may_vote() {
            return Err(Status::unavailable(
                "this node has just started, and takes no part in elections yet",
            ));
        }
        Ok(message)
    }

    fn response(&self, message: &impl Message) -> RpcResult<Body> {
        Ok(Response::new(body(&self.replica, message)))
    }
}

/// Returns the error for a message that can't be decoded, and logs it once.
fn invalid_message(replica: &Replica, why: &DecodeError) -> Status {
    Status::invalid_argument(replica.credentials().reject(why.to_string()).message())
}

fn stopped(fatal: Fatal<Types>) -> Status {
    Status::unavailable(format!("this node has stopped: {fatal}"))
}

fn body(replica: &Replica, message: &impl Message) -> Body {
    Body { body: encode_message(message), wall_us: replica.wall_micros() }
}

/// Returns whether a leader's log differs from the entries that this node has committed. Raft rules that out, unless a majority of
/// the disks was rolled back. openraft doesn't check it, and this node's lock table would silently diverge.
fn contradicts(append: &AppendRequest, committed: Option<LogId>) -> bool {
    let Some(committed) = committed else { return false };
    let ids = append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
    ids.take_while(|id| id.index <= committed.index).any(|id| id > committed)
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<Body, Status>> + Send>>;

    async fn append(&self, request: Request<Streaming<Body>>) -> RpcResult<Self::AppendStream> {
        let from = self.replica.admit(&request)?;
        // An invalid message ends the stream. The sender repeats the requests that got no response.
        let state = (request.into_inner(), self.replica.clone());
        let appends = stream::unfold(state, move |(mut messages, replica)| async move {
            let message = messages.message().await.ok()??;
            let bytes = message.body.len() as u64;
            let append = decode_append(message.body).map_err(|why| invalid_message(&replica, &why)).ok()?;
            replica.check_vote(from, &append.vote).ok()?;
            if append.vote.leader_id().term >= replica.leadership().borrow().term.0
                && contradicts(&append, replica.directory().local_committed())
            {
                replica.credentials().reject(ROLLED_BACK.to_owned());
                return None;
            }
            if !append.entries.is_empty() {
                replica.compaction().slow_down(bytes).await;
            }
            Some((append, (messages, replica)))
        });
        let replica = self.replica.clone();
        let responses = self.replica.raft().stream_append(appends).map(move |result| {
            let result = result.map_err(stopped)?;
            replica.leader_contact().record(&result);
            Ok(body(&replica, &result))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn vote(&self, request: Request<Body>) -> RpcResult<Body> {
        let mut request =
            self.admit_election_request(request, |request: &VoteRequest<Types>| &request.vote)?;
        name_transferring_leader(&mut request, self.replica.raft().metrics().borrow_watched().vote);
        let result = self.replica.raft().vote(request).await;
        self.response(&result.map_err(|error| Status::unavailable(error.to_string()))?)
    }

    async fn pre_vote(&self, request: Request<Body>) -> RpcResult<Body> {
        let request = self.admit_election_request(request, |request: &VoteRequest<Types>| &request.vote)?;
        let result = self.replica.raft().pre_vote(request.clone()).await;
        let mut result = result.map_err(|error| Status::unavailable(error.to_string()))?;
        // Ask only now, because openraft may have been storing a vote when the request arrived.
        result.vote_granted &= self.replica.elections().may_grant(&request);
        self.response(&result)
    }

    async fn transfer_leader(&self, request: Request<Body>) -> RpcResult<Body> {
        let request = self.admit_election_request(request, TransferLeaderRequest::<Types>::from_leader)?;
        self.response(&self.replica.raft().handle_transfer_leader(request).await.map_err(stopped)?)
    }

    async fn snapshot(&self, request: Request<Streaming<Body>>) -> RpcResult<Body> {
        let from = self.replica.admit(&request)?;
        let (head, snapshot) = receive_snapshot(request.into_inner(), self.replica.timeouts().bulk()).await?;
        self.replica.check_vote(from, &head.vote.0)?;
        let meta = decode_snapshot_meta(&snapshot).map_err(|why| {
            // If this program is too old for the snapshot's cluster version, the node must stop. Only the current
            // leader may cause that, not any caller.
            if self.replica.leadership().borrow().leader == Some(from) {
                self.replica.shared().fail_if_too_old(&why);
            }
            invalid_message(&self.replica, &why)
        })?;
        let snapshot = Snapshot { meta, snapshot: SnapshotData::in_memory(snapshot) };
        self.response(
            &self.replica.raft().install_full_snapshot(head.vote.0, snapshot).await.map_err(stopped)?,
        )
    }

    async fn identify(&self, request: Request<IdentifyRequest>) -> RpcResult<IdentifyResponse> {
        self.replica.admit_name(&request)?;
        let identity = self.replica.credentials().identity();
        self.replica.credentials().note_stranger(request.metadata(), Some(&request.get_ref().peer_address));
        let IdentifyRequest { cluster_name: requested, node_id, .. } = request.into_inner();
        if requested != identity.cluster.as_str() {
            return Err(Status::failed_precondition(format!(
                "it belongs to cluster {}, not {requested}; give all nodes the same --cluster",
                identity.cluster
            )));
        }
        if node_id == identity.node.0 {
            self.replica.calls_from_own_id().fetch_add(1, Ordering::Relaxed);
        }
        Ok(Response::new(self.replica.describe(NodeId(node_id))))
    }
}

/// Receives all parts of a snapshot, and checks that it is complete. `wait` is the timeout for each part.
async fn receive_snapshot(
    mut parts: Streaming<Body>,
    wait: Duration,
) -> Result<(SnapshotHead, Bytes), Status> {
    let SnapshotPart::Head(head) = next_part(&mut parts, wait).await? else {
        return Err(Status::invalid_argument("the first part of a snapshot must be its head"));
    };
    if head.bytes > SNAPSHOT_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "a snapshot can have at most {SNAPSHOT_BYTES_MAX} bytes, but has {}",
            head.bytes
        )));
    }
    let (mut snapshot, mut hasher) = (BytesMut::new(), crc32fast::Hasher::new());
    loop {
        match next_part(&mut parts, wait).await? {
            SnapshotPart::Chunk(chunk) if (snapshot.len() + chunk.len()) as u64 <= head.bytes => {
                hasher.update(&chunk);
                snapshot.extend_from_slice(&chunk);
            }
            SnapshotPart::End(checksum)
                if snapshot.len() as u64 == head.bytes && hasher.clone().finalize() == checksum =>
            {
                return Ok((head, snapshot.freeze()));
            }
            SnapshotPart::Head(_) | SnapshotPart::Chunk(_) | SnapshotPart::End(_) => {
                return Err(Status::data_loss("the snapshot was damaged on the way"));
            }
        }
    }
}

async fn next_part(parts: &mut Streaming<Body>, wait: Duration) -> Result<SnapshotPart, Status> {
    let part = tokio::time::timeout(wait, parts.message()).await;
    let part =
        part.map_err(|_| Status::deadline_exceeded("the next part of the snapshot did not arrive in time"))??;
    let part = part.ok_or_else(|| Status::cancelled("the snapshot ended early"))?;
    decode_part(part.body).map_err(|why| Status::invalid_argument(why.to_string()))
}
