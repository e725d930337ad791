//! The edge is the part of a node that its clients talk to. Every node accepts every request. A follower forwards it to the
//! leader, which never forwards it again.
//!
//! Clients send *frames*. A frame has any number of requests, and a keepalive if one is due. The *relay* is the stream on which a
//! follower forwards the frames of all its clients.
//!
//! The *generation* counts how often this node's route to the leader has changed. After each change, the node sends the new
//! generation to its clients, and they repeat their unanswered requests. So the node doesn't have to keep these requests.
//! `Caller::generation` is unrelated: it belongs to an access token.
//!
//! Start reading at `Router`, which knows the route, and at `EdgeStream::frame`, which handles one frame.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use palisade_core::access::Caller;
use palisade_proto::raft::v1::{RelayFrame, relay_frame};
use palisade_proto::v1::{self, ClientFrame, request::Op};
use parking_lot::{Mutex, RwLock};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::ClientQueue;
use super::intake::{Intake, Lane};
use super::io_threads::Wakeups;
use crate::coordinator::operation::Operation;
use crate::coordinator::{ClientStream, Coordinator, Deliver, StreamKind};
use crate::error;
use crate::node_state::NodeState;
use crate::node_state::dns::no_leader_error;

/// The destination of the frames of clients.
#[derive(Clone)]
pub(crate) enum Route {
    /// No leader is known, or it doesn't serve yet.
    NoLeader,
    /// This node leads and serves.
    Local,
    /// Another node leads. This relay takes the frames to it.
    Remote(mpsc::Sender<RelayFrame>),
}

impl Route {
    /// Returns the client addresses of all members. A node without a leader returns none, because it may have been removed from
    /// the cluster.
    fn members(&self, state: &NodeState) -> Vec<String> {
        if matches!(self, Self::NoLeader) {
            return Vec::new();
        }
        let addresses = state.replica.members().into_iter().map(|(_, peer, _)| peer.client_address);
        addresses.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

struct CurrentRoute {
    route: Route,
    /// The leader as clients see it. Its generation rises with each change of the route.
    leader: v1::Leader,
}

/// Knows the route to the leader, and all streams of this node's clients.
pub(crate) struct Router {
    current: RwLock<CurrentRoute>,
    streams: Mutex<BTreeMap<u64, Weak<EdgeStream>>>,
    next_stream: AtomicU64,
    /// These two connect the I/O threads with the request thread. Without I/O threads, both are `None`.
    intake: Option<Intake>,
    wakeups: Option<Arc<Wakeups>>,
}

impl Router {
    /// Returns whether this node can serve clients: there is a leader with a majority, and this node is it or reaches it.
    pub(crate) fn reaches_leader(&self, state: &NodeState) -> bool {
        let leader = self.leader();
        (leader.is_self || !leader.client_address.is_empty()) && state.has_quorum()
    }

    pub(crate) fn new(intake: Option<Intake>, wakeups: Option<Arc<Wakeups>>) -> Self {
        let leader = v1::Leader { generation: 1, ..v1::Leader::default() };
        let current = CurrentRoute { route: Route::NoLeader, leader };
        Self {
            current: RwLock::new(current),
            streams: Mutex::default(),
            next_stream: AtomicU64::new(1),
            intake,
            wakeups,
        }
    }

    pub(crate) fn leader(&self) -> v1::Leader {
        self.current.read().leader.clone()
    }

    /// Returns the number of client streams, including unary calls.
    pub(crate) fn stream_count(&self) -> usize {
        self.streams.lock().len()
    }

    /// Changes the route of all streams and sends each the new leader. The generation and the members are set here.
    pub(crate) fn set(&self, coordinator: &Coordinator, route: Route, leader: v1::Leader) {
        {
            let mut current = self.current.write();
            if matches!((&route, &current.route), (Route::NoLeader, Route::NoLeader)) {
                return;
            }
            let generation = current.leader.generation + 1;
            let members = route.members(&coordinator.state);
            *current = CurrentRoute { route, leader: v1::Leader { generation, members, ..leader } };
        }
        let streams: Vec<Arc<EdgeStream>> = self.streams.lock().values().filter_map(Weak::upgrade).collect();
        for stream in streams {
            stream.reroute(coordinator, &self.current.read());
        }
    }

    /// Sends the members' addresses to all clients if they have changed. The generation stays the same, so the clients don't have
    /// to bind their sessions again.
    pub(crate) fn announce_members(&self, state: &NodeState) {
        {
            let mut current = self.current.write();
            let members = current.route.members(state);
            if members == current.leader.members {
                return;
            }
            current.leader.members = members;
        }
        let streams: Vec<_> = self.streams.lock().values().filter_map(Weak::upgrade).collect();
        // Skip unary calls. They would mistake the message for a change of the leader, and send their request again.
        for stream in streams.iter().filter(|stream| !stream.kind.is_unary()) {
            let current = self.current.read();
            // A stream of an earlier generation gets the members when it is rerouted.
            if stream.link.lock().generation == current.leader.generation {
                stream.queue.leader(current.leader.clone());
            }
        }
    }

    /// Opens a stream for a client of this node.
    pub(crate) fn open(
        self: &Arc<Self>,
        coordinator: &Arc<Coordinator>,
        caller: Caller,
        kind: StreamKind,
    ) -> Arc<EdgeStream> {
        let current = self.current.read();
        let window = super::window(&coordinator.state.config.api_limits);
        let share = coordinator.state.shares.of(Some(&caller.principal));
        let stream = Arc::new(EdgeStream {
            id: self.next_stream.fetch_add(1, Ordering::Relaxed),
            queue: Arc::new(ClientQueue::new(window, share, self.wakeups.clone())),
            caller,
            kind,
            coordinator: coordinator.clone(),
            router: self.clone(),
            unanswered: AtomicUsize::new(0),
            lane: Lane::new(),
            link: Mutex::new(LeaderLink { generation: 0, client_stream: None }),
        });
        self.streams.lock().insert(stream.id, Arc::downgrade(&stream));
        stream.reroute(coordinator, &current);
        stream
    }

    /// Passes a frame from the leader to its stream.
    pub(crate) fn deliver(&self, stream: u64, frame: v1::ServerFrame) {
        let Some(stream) = self.streams.lock().get(&stream).and_then(Weak::upgrade) else { return };
        for item in frame.items {
            stream.queue.relayed(item);
        }
        if let Some(renewed) = frame.renewed {
            stream.queue.renewed(renewed);
        }
    }

    /// Ends a stream because the leader has dropped a message for it. That happens if the client's principal has too many unread
    /// bytes there, or if the message is too large for the relay.
    pub(crate) fn end_overflowed(&self, stream: u64) {
        let Some(stream) = self.streams.lock().get(&stream).and_then(Weak::upgrade) else { return };
        stream.queue.end(super::queue::too_slow());
    }

    /// Ends all streams with `status`, after everything that is queued.
    pub(crate) fn end_all(&self, status: &tonic::Status) {
        // Unlock the list first, because dropping the last reference to a stream locks it again.
        let streams: Vec<_> = self.streams.lock().values().filter_map(Weak::upgrade).collect();
        for stream in streams {
            stream.queue.end(status.clone());
        }
    }
}

/// A client stream or unary call of this node.
pub(crate) struct EdgeStream {
    id: u64,
    /// Frames to the client.
    pub(crate) queue: Arc<ClientQueue>,
    caller: Caller,
    kind: StreamKind,
    coordinator: Arc<Coordinator>,
    router: Arc<Router>,
    /// Requests without a response, as of the last frame.
    unanswered: AtomicUsize,
    lane: Lane,
    link: Mutex<LeaderLink>,
}

/// The leader that a stream currently uses.
struct LeaderLink {
    /// The generation of the route that the stream uses. 0 until it has been routed.
    generation: u64,
    /// The state of this stream in the coordinator, which handles requests at the leader. `None` if this node doesn't lead.
    client_stream: Option<Arc<ClientStream>>,
}

impl EdgeStream {
    /// Switches the stream to the current leader, unless it already uses this leader or a later one.
    fn reroute(&self, coordinator: &Coordinator, current: &CurrentRoute) {
        let old = {
            let mut link = self.link.lock();
            if link.generation >= current.leader.generation {
                return;
            }
            let new = matches!(current.route, Route::Local).then(|| {
                let to: Arc<dyn Deliver> = self.queue.clone();
                let client_stream =
                    ClientStream::new(&coordinator.state.shares, to, self.caller.clone(), self.kind);
                coordinator.attach(&client_stream);
                client_stream
            });
            link.generation = current.leader.generation;
            std::mem::replace(&mut link.client_stream, new)
        };
        if let Some(old) = old {
            coordinator.detach(&old);
        }
        // The client repeats its unanswered requests, so count them from 0 again.
        self.queue.take_answered();
        self.unanswered.store(0, Ordering::Relaxed);
        self.queue.leader(current.leader.clone());
    }

    /// Handles a frame from the client. An error means that the client broke the limits of its stream, which ends with
    /// this status.
    pub(crate) async fn frame(&self, mut frame: ClientFrame) -> Result<(), tonic::Status> {
        let limits = &self.coordinator.state.config.api_limits;
        if frame.requests.len() > limits.frame_requests_max {
            let text = format!(
                "a frame can have at most {1} requests, but this one has {0}",
                frame.requests.len(),
                limits.frame_requests_max
            );
            return Err(tonic::Status::resource_exhausted(text));
        }
        let (generation, route) = {
            let current = self.router.current.read();
            // The client sent this frame before it learned of the current leader. It will repeat the requests. Frames
            // with generation 0, for example those of unary calls, are never dropped here.
            if frame.generation != 0 && frame.generation != current.leader.generation {
                return Ok(());
            }
            // Count while the route is locked, because a new route resets the count from another thread.
            self.count_requests(frame.requests.len())?;
            (current.leader.generation, current.route.clone())
        };
        // The principal has too many unread responses on this node, so refuse the reads that would add large ones.
        if self.queue.is_buffer_full()? {
            self.refuse(
                frame.requests.extract_if(.., |request| is_large_read(request)).collect(),
                &error::overloaded(),
            );
        }
        match route {
            Route::NoLeader => {
                let error = no_leader_error(&self.coordinator.state);
                self.refuse(frame.requests, &error);
                if let Some(renew) = frame.renew {
                    let error = Some(error);
                    self.queue.renewed(v1::SessionsRenewed {
                        number: renew.number,
                        ended: Vec::new(),
                        error,
                    });
                }
            }
            Route::Local => {
                // If the route has changed since, drop the frame. The client sends its requests again.
                let client_stream = {
                    let link = self.link.lock();
                    link.client_stream.clone().filter(|_| link.generation == generation)
                };
                if let Some(client_stream) = client_stream {
                    self.pass_to_coordinator(client_stream, frame).await;
                }
            }
            Route::Remote(relay) => {
                // If the relay is closed, drop the frame. The route is about to change, and the client sends its
                // requests again.
                match relay.try_reserve() {
                    Ok(room) => room.send(self.to_relay_frame(relay_frame::What::Client(frame))),
                    Err(TrySendError::Closed(())) => {}
                    Err(TrySendError::Full(())) => self.relay_only_keepalive(&relay, frame).await,
                }
            }
        }
        Ok(())
    }

    async fn pass_to_coordinator(&self, stream: Arc<ClientStream>, frame: ClientFrame) {
        match &self.router.intake {
            Some(intake) => intake.send(&self.lane, stream, frame).await,
            // On one thread, the queue would only cost throughput.
            None => self.coordinator.handle(&stream, frame, self.coordinator.state.host.clock.now()).await,
        }
    }

    /// Waits until all frames have been handled. Dropping the stream earlier would discard them.
    pub(crate) async fn flush(&self) {
        self.lane.flush().await;
    }

    /// Refuses the requests of a frame, but still handles its keepalive, so that a client never loses its lease because
    /// of a rate limit.
    pub(crate) async fn frame_refused(
        &self,
        mut frame: ClientFrame,
        error: &v1::Error,
    ) -> Result<(), tonic::Status> {
        let requests = std::mem::take(&mut frame.requests);
        self.count_requests(requests.len())?;
        self.refuse(requests, error);
        if frame.renew.is_some() { self.frame(frame).await } else { Ok(()) }
    }

    /// Handles a frame while the relay is full. Its requests fail with `OVERLOADED`, but its keepalive waits for room, so that
    /// the client keeps its leases. So do the other requests that a lease depends on.
    async fn relay_only_keepalive(&self, relay: &mpsc::Sender<RelayFrame>, mut frame: ClientFrame) {
        let (kept, refused) = std::mem::take(&mut frame.requests).into_iter().partition(keeps_lease);
        self.refuse(refused, &error::overloaded());
        frame.requests = kept;
        if frame.renew.is_some() || !frame.requests.is_empty() {
            let _ = relay.send(self.to_relay_frame(relay_frame::What::Client(frame))).await;
        }
    }

    /// Counts new requests. Fails if the client now has too many unanswered ones.
    fn count_requests(&self, requests: usize) -> Result<(), tonic::Status> {
        let window = self.coordinator.state.config.api_limits.stream_requests_max as usize;
        let answered = self.queue.take_answered();
        let count = |before: usize| before.saturating_sub(answered) + requests;
        let now = count(self.unanswered.update(Ordering::Relaxed, Ordering::Relaxed, count));
        if now > window {
            let text = format!("this stream has {now} unanswered requests; the limit is {window}");
            return Err(tonic::Status::resource_exhausted(text));
        }
        Ok(())
    }

    fn refuse(&self, requests: Vec<v1::Request>, error: &v1::Error) {
        for request in requests {
            let response = error::response(request.tag, request.session, error.clone());
            self.queue.item(v1::Item { item: Some(v1::item::Item::Response(response)) });
        }
    }

    fn to_relay_frame(&self, what: relay_frame::What) -> RelayFrame {
        RelayFrame {
            stream: self.id,
            what: Some(what),
            principal: self.caller.principal.as_str().to_owned(),
            generation: self.caller.generation,
            address: self.caller.address.map(|address| address.to_string()).unwrap_or_default(),
            unary: self.kind.is_unary(),
        }
    }
}

/// Unary calls renew with `KeepAlive` or `Poll`. A stream needs `Bind`, because its keepalive renews only bound sessions.
fn keeps_lease(request: &v1::Request) -> bool {
    matches!(request.op, Some(Op::Bind(_) | Op::KeepAlive(_) | Op::Poll(_)))
}

fn is_large_read(request: &v1::Request) -> bool {
    request.op.as_ref().is_some_and(|op| Operation::of(op).is_large_read)
}

impl Drop for EdgeStream {
    fn drop(&mut self) {
        if let Some(client_stream) = self.link.lock().client_stream.take() {
            self.coordinator.detach(&client_stream);
        }
        self.router.streams.lock().remove(&self.id);
        let relay = match &self.router.current.read().route {
            Route::Remote(relay) => relay.clone(),
            Route::Local | Route::NoLeader => return,
        };
        // Don't wait if the relay is full. The leader also forgets the stream when the relay ends.
        let _ = relay.try_send(self.to_relay_frame(relay_frame::What::Closed(true)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_relay_refuses_new_work_but_no_renewal() {
        let is_kept = |op| keeps_lease(&v1::Request { op: Some(op), ..v1::Request::default() });
        assert!(is_kept(Op::Poll(v1::PollRequest::default())));
        assert!(is_kept(Op::KeepAlive(v1::KeepAliveRequest::default())));
        assert!(!is_kept(Op::Acquire(v1::AcquireRequest::default())));
    }

    #[test]
    fn a_full_buffer_refuses_all_pages_but_no_renewal() {
        let is_refused = |op| is_large_read(&v1::Request { op: Some(op), ..v1::Request::default() });
        assert!(is_refused(Op::ListLocks(v1::ListLocksRequest::default())));
        assert!(is_refused(Op::Backup(v1::BackupRequest::default())));
        assert!(is_refused(Op::ListPrincipals(v1::ListPrincipalsRequest::default())));
        assert!(!is_refused(Op::Bind(v1::BindRequest::default())));
        assert!(!is_refused(Op::KeepAlive(v1::KeepAliveRequest::default())));
    }
}
