//! The client of the gRPC service `Peer`, which openraft uses to call other nodes.
//!
//! openraft asks `Peers` for `PeerClient`s, each of which calls one node. Log entries go out on a long-lived stream,
//! and `AppendResults` reads the responses. Heartbeats have their own client and their own stream. A snapshot is sent
//! as a stream of chunks. Votes and leadership transfers are unary calls.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory};

use openraft::OptionalSend;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::Body;
use palisade_proto::raft::v1::peer_client::PeerClient as Grpc;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::Timeouts;
use super::append_pacing::{PacedAppends, PendingRequests};
use super::credentials::Credentials;
use super::directory::{Connections, Directory};
use crate::codec::peer::{
    CHUNK_BYTES, SnapshotHead, SnapshotPart, decode_append_result, decode_message, encode_append,
    encode_message, encode_part,
};
use crate::replica::PeerNode;
use crate::snapshot_data::SnapshotData;
use crate::types::{AppendRequest, AppendResult, RpcError, Snapshot, Types, Vote};

/// Creates clients for openraft. Clients of the same node share its connections.
pub(crate) struct Peers {
    pub(crate) directory: Arc<Directory>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) timeouts: Timeouts,
    /// The ID of this node.
    pub(crate) node: u64,
}

impl Peers {
    fn client(&self, target: u64, node: &PeerNode, is_for_heartbeats: bool) -> PeerClient {
        let (credentials, timeouts) = (self.credentials.clone(), self.timeouts);
        PeerClient {
            node: self.node,
            target,
            target_node: node.clone(),
            directory: self.directory.clone(),
            is_for_heartbeats,
            heartbeat_stream: None,
            credentials,
            timeouts,
        }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> PeerClient {
        self.client(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> PeerClient {
        self.client(target, node, true)
    }
}

/// Calls one node.
pub(crate) struct PeerClient {
    /// The ID of this node, which makes the calls.
    node: u64,
    /// The ID of the node that is called.
    target: u64,
    /// The name and the address that the target had when this client was created. `directory` has the current ones.
    target_node: PeerNode,
    directory: Arc<Directory>,
    /// Whether openraft uses this client for heartbeats only.
    is_for_heartbeats: bool,
    /// The stream that heartbeats share. `None` before the first heartbeat and after an error.
    heartbeat_stream: Option<HeartbeatStream>,
    credentials: Arc<Credentials>,
    timeouts: Timeouts,
}

/// A stream with at most one pending request.
struct HeartbeatStream {
    requests: mpsc::Sender<Body>,
    responses: Streaming<Body>,
}

impl PeerClient {
    /// Sends a heartbeat. openraft calls this client once for each heartbeat, and cancels the call if it is slow. A new
    /// gRPC call each time would be expensive, so all heartbeats share one gRPC stream until there is an error.
    async fn send_heartbeat(&mut self, request: &AppendRequest) -> Result<AppendResult, RpcError> {
        let request = Body { body: encode_append(request) };
        let stalled = self.timeouts.stalled;
        // Take the stream out of `self`, so that it is dropped if openraft cancels this call. Otherwise the next
        // heartbeat would mistake the late response to this heartbeat for its own.
        let stream = self.heartbeat_stream.take();
        let sent = tokio::time::timeout(stalled, self.send_on_stream(stream, request)).await;
        let (stream, result) = sent.map_err(|_| self.timed_out(RPCTypes::AppendEntries, stalled))??;
        self.heartbeat_stream = result.is_ok().then_some(stream);
        Ok(result)
    }

    /// Sends a request on `stream`, or on a new stream if it is `None`. Returns the stream and the response.
    async fn send_on_stream(
        &self,
        stream: Option<HeartbeatStream>,
        request: Body,
    ) -> Result<(HeartbeatStream, AppendResult), RpcError> {
        let mut stream = match stream {
            Some(stream) => {
                // If the stream has ended, reading the response below returns the error.
                let _ = stream.requests.send(request).await;
                stream
            }
            None => {
                let (requests, queue) = mpsc::channel(1);
                let _ = requests.send(request).await;
                let call = self.request(ReceiverStream::new(queue));
                let responses =
                    self.small_connection()?.append(call).await.map_err(|status| unreachable(&status))?;
                HeartbeatStream { requests, responses: responses.into_inner() }
            }
        };
        let response = stream.responses.message().await.map_err(|status| unreachable(&status))?;
        let response = response.ok_or_else(|| Unreachable::from_string("the peer closed the stream"))?;
        let result = decode_append_result(&response.body).map_err(|why| NetworkError::new(&why))?;
        Ok((stream, self.directory.check_result(self.target, result)?))
    }

    /// Returns the connection for heartbeats, votes and other small messages.
    fn small_connection(&self) -> Result<Grpc<Channel>, RpcError> {
        self.connections().map(|connections| connections.small)
    }

    fn connections(&self) -> Result<Connections, RpcError> {
        self.directory.connect(self.target, &self.target_node)
    }

    /// Wraps a message in a gRPC request with this node's credentials.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.credentials.stamp(request.metadata_mut(), NodeId(self.target));
        request
    }

    fn encode_request(&self, message: &impl Serialize) -> Request<Body> {
        self.request(Body { body: encode_message(message) })
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RpcError {
        Timeout { action, id: self.node, target: self.target, timeout }.into()
    }

    /// Waits for the single response of `call`, and decodes it.
    async fn response<T: DeserializeOwned>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        call: impl Future<Output = Result<Response<Body>, Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => decode_message(&response.into_inner().body, "a response of a peer")
                .map_err(|why| NetworkError::new(&why).into()),
            Ok(Err(status)) => Err(unreachable(&status)),
            Err(_) => Err(self.timed_out(action, timeout)),
        }
    }
}

/// Reports every failed call as an unreachable node. openraft waits before it calls such a node again, but repeats a
/// call immediately after other errors.
fn unreachable(status: &Status) -> RpcError {
    Unreachable::from_string(status.message()).into()
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = SnapshotData;

    /// Never called, because openraft uses [`stream_append`](Self::stream_append) instead.
    async fn append_entries(
        &mut self,
        _request: AppendRequest,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RpcError> {
        Err(Unreachable::from_string("entries are sent with stream_append").into())
    }

    /// Sends log entries or heartbeats.
    ///
    /// After a failed call, openraft calls this function again immediately, and applies its backoff by delaying the
    /// first request of `input`. So this function waits for that request before it connects. Otherwise it would try to
    /// connect to an unreachable node in a tight loop.
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: futures_util::Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.is_for_heartbeats {
                let results = stream::unfold((self, input), |(client, mut input)| async move {
                    let request = input.next().await?;
                    Some((client.send_heartbeat(&request).await, (client, input)))
                });
                return Ok(results.boxed() as BoxStream<'s, _>);
            }
            let Some(first) = input.next().await else {
                return Ok(stream::empty().boxed() as BoxStream<'s, _>);
            };
            let input = stream::iter([first]).chain(input);
            let mut grpc = self.connections()?.bulk;
            let pending = PendingRequests::default();
            let (keep_sending, stopped) = oneshot::channel();
            let outbound = PacedAppends::new(input, pending.clone()).take_until(stopped);
            let outbound = outbound.map(|request| Body { body: encode_append(&request) });
            let stalled = self.timeouts.stalled;
            let inbound = match tokio::time::timeout(stalled, grpc.append(self.request(outbound))).await {
                Ok(Ok(responses)) => responses.into_inner(),
                Ok(Err(status)) => return Err(unreachable(&status)),
                Err(_) => return Err(self.timed_out(RPCTypes::AppendEntries, stalled)),
            };
            let timed_out = self.timed_out(RPCTypes::AppendEntries, stalled);
            let results = AppendResults { inbound, pending, stalled, timed_out, _keep_sending: keep_sending };
            let results = stream::unfold(Some(results), |results| async move {
                let mut results = results?;
                let next = results.next().await?;
                // openraft requires that the stream ends after the first error.
                let continues = matches!(next, Ok(Ok(_)));
                Some((next, continues.then_some(results)))
            });
            let results = results.map(|result| self.directory.check_result(self.target, result?));
            Ok(results.boxed() as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let mut grpc = self.small_connection()?;
        self.response(RPCTypes::Vote, self.timeouts.small, grpc.vote(self.encode_request(&request))).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let mut grpc = self.small_connection()?;
        self.response(RPCTypes::Vote, self.timeouts.small, grpc.pre_vote(self.encode_request(&request))).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut grpc = self.connections()?.bulk;
        let snapshot = snapshot.snapshot.bytes().await;
        let snapshot = snapshot.map_err(|why| RpcError::from(Unreachable::from_string(why)))?;
        let request = self.request(snapshot_parts(vote, snapshot));
        // `hard_ttl` is openraft's timeout for a whole snapshot.
        let call = self.response(RPCTypes::InstallSnapshot, option.hard_ttl(), grpc.snapshot(request));
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            response = call => Ok(response?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let mut grpc = self.small_connection()?;
        let call = grpc.transfer_leader(self.encode_request(&request));
        self.response(RPCTypes::TransferLeader, self.timeouts.small, call).await
    }
}

/// Splits a snapshot into messages: a head, the chunks, and a checksum. The checksum is computed chunk by chunk,
/// because hashing the whole snapshot at once would block other tasks for too long.
fn snapshot_parts(vote: Vote, snapshot: Bytes) -> impl futures_util::Stream<Item = Body> + Send + 'static {
    let head = SnapshotPart::Head(SnapshotHead { vote, bytes: snapshot.len() as u64 });
    let chunks = stream::unfold(Some((snapshot, crc32fast::Hasher::new())), |left| async move {
        let (mut snapshot, mut checksum) = left?;
        if snapshot.is_empty() {
            return Some((SnapshotPart::End(checksum.finalize()), None));
        }
        let chunk = snapshot.split_to(snapshot.len().min(CHUNK_BYTES));
        checksum.update(&chunk);
        Some((SnapshotPart::Chunk(chunk), Some((snapshot, checksum))))
    });
    stream::iter([head]).chain(chunks).map(|part| Body { body: encode_part(&part) })
}

/// The results of the requests on one stream.
struct AppendResults {
    inbound: Streaming<Body>,
    pending: PendingRequests,
    /// How long a request may wait for its response.
    stalled: Duration,
    /// The error to return when a request has waited longer.
    timed_out: RpcError,
    /// Dropping this sender ends the outgoing stream of requests. A task of the connection polls that stream, so it
    /// would otherwise outlive this value. The stream can hold one of openraft's mutexes. If it stayed open after a
    /// timeout, openraft could never send entries to this follower again.
    _keep_sending: oneshot::Sender<()>,
}

impl AppendResults {
    /// Returns the next result, or `None` if the follower has answered all requests and closed the stream. Returns an
    /// error if the oldest request has waited longer than `stalled`, because the request or its response may be lost.
    async fn next(&mut self) -> Option<Result<AppendResult, RpcError>> {
        loop {
            let oldest = self.pending.oldest();
            let until = oldest.unwrap_or_else(Instant::now) + self.stalled;
            match tokio::time::timeout_at(until, self.inbound.message()).await {
                Ok(Ok(Some(response))) => {
                    self.pending.completed();
                    return Some(
                        decode_append_result(&response.body).map_err(|why| NetworkError::new(&why).into()),
                    );
                }
                Ok(Ok(None)) if self.pending.oldest().is_none() => return None,
                Ok(Ok(None)) => {
                    return Some(Err(Unreachable::from_string("the peer closed the stream").into()));
                }
                Ok(Err(status)) => return Some(Err(unreachable(&status))),
                Err(_) if self.pending.oldest().is_some_and(|at| at.elapsed() >= self.stalled) => {
                    return Some(Err(self.timed_out.clone()));
                }
                // No request is pending, or the oldest one was sent during this wait and still has time. Wait again.
                Err(_) => {}
            }
        }
    }
}
