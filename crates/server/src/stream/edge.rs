//! The edge is the part of a node that its clients talk to. Every node accepts every request. A follower forwards it to the
//! leader, which never forwards it again.
//!
//! Clients send *frames*. A frame has any number of requests, and a keepalive if one is due. The *relay* is the stream on which a
//! follower forwards the frames of all its clients.
//!
//! Start reading at `EdgeStream::frame`, which handles one frame. `router.rs` knows the route, and explains its *generation*.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use palisade_core::access::Caller;
use palisade_proto::raft::v1::{RelayFrame, relay_frame};
use palisade_proto::v1::{self, ClientFrame, request::Op};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::ClientQueue;
use super::intake::Lane;
use super::router::{CurrentRoute, Route, Router};
use crate::coordinator::operation::Operation;
use crate::coordinator::{ClientStream, Coordinator, Deliver, StreamKind};
use crate::error;
use crate::node_state::dns::no_leader_error;

/// A client stream or unary call of this node.
pub(crate) struct EdgeStream {
    id: u64,
    /// Frames to the client.
    pub(crate) queue: Arc<ClientQueue>,
    caller: Caller,
    pub(super) kind: StreamKind,
    pub(super) coordinator: Arc<Coordinator>,
    router: Arc<Router>,
    /// Requests without a response, as of the last frame.
    unanswered: AtomicUsize,
    pub(super) lane: Lane,
    /// A unary call's place among the calls in progress. Its frame can outlive the call.
    pub(crate) permit: OnceLock<OwnedSemaphorePermit>,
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
    /// Creates a stream that has no route yet.
    pub(super) fn new(
        id: u64,
        coordinator: Arc<Coordinator>,
        router: Arc<Router>,
        caller: Caller,
        kind: StreamKind,
    ) -> Self {
        let window = super::window(&coordinator.state.config.api_limits);
        let share = coordinator.state.shares.of(Some(&caller.principal));
        Self {
            id,
            queue: Arc::new(ClientQueue::new(window, share, router.wakeups.clone())),
            caller,
            kind,
            coordinator,
            router,
            unanswered: AtomicUsize::new(0),
            lane: Lane::new(),
            permit: OnceLock::new(),
            link: Mutex::new(LeaderLink { generation: 0, client_stream: None }),
        }
    }

    pub(super) fn generation(&self) -> u64 {
        self.link.lock().generation
    }

    /// Switches the stream to the current leader, unless it already uses this leader or a later one.
    pub(super) fn reroute(&self, coordinator: &Coordinator, current: &CurrentRoute) {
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
        self.queue.leader(match (self.kind, &current.route) {
            // A call only needs to know that there is a leader, and copying the addresses would take six allocations.
            (StreamKind::Unary, Route::Local) => v1::Leader { is_self: true, ..v1::Leader::default() },
            _ => current.leader.clone(),
        });
    }

    /// Handles a frame from the client. An error means that the client broke the limits of its stream, which ends with
    /// this status.
    pub(crate) async fn frame(self: &Arc<Self>, mut frame: ClientFrame) -> Result<(), tonic::Status> {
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

    async fn pass_to_coordinator(self: &Arc<Self>, stream: Arc<ClientStream>, frame: ClientFrame) {
        match &self.router.intake {
            Some(intake) => intake.send(self.clone(), stream, frame).await,
            // On one thread, the queue would only cost throughput.
            None => self.coordinator.handle(&stream, frame, self.coordinator.state.host.clock.now()).await,
        }
    }

    /// Waits until all frames have been handled.
    pub(crate) async fn flush(&self) {
        self.lane.flush().await;
    }

    /// Refuses the requests of a frame, but still handles its keepalive, so that a client never loses its lease because
    /// of a rate limit.
    pub(crate) async fn frame_refused(
        self: &Arc<Self>,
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
        self.router.forget(self.id);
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
