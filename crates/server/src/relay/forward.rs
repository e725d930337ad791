//! Forwards the requests of a follower's clients to the leader, and the responses and later events back. The frames (batches of
//! requests) of all these clients share one gRPC stream on the peer port: the *relay*. `follow.rs` is the follower's side. At the
//! leader, a `Link` reads the relay, and a `RelayQueue` collects the messages for the follower.
//!
//! A new leader *serves*, that is, accepts requests, only after it has applied its own `LeaderReady` entry.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use palisade_core::access::Caller;
use palisade_core::ids::Principal;
use palisade_proto::raft::v1::relay_frame::What;
use palisade_proto::raft::v1::relay_server;
use palisade_proto::raft::v1::{
    JoinRequest, JoinResponse, NodeStatusRequest, NodeStatusResponse, Padding, RelayFrame,
};
use palisade_proto::v1;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

use crate::coordinator::{ClientStream, Coordinator, Deliver, StreamKind};
use crate::limits::principal_shares::{Buffered, Share};
use crate::members;
use crate::node_state::Serving;
use crate::status;
use crate::stream::{FRAME_BYTES, LARGE_BYTES, Router, refuse_without_room};

/// Maximum number of items (responses and events) in one relayed frame.
const FRAME_ITEMS_MAX: usize = 1_024;
/// Items that a follower may leave unread before the leader closes its relay.
const UNREAD_MAX: usize = 1 << 20;
/// A node that doesn't serve yet returns an error to the follower after this time. It must be shorter than `follow::LEADING_WAIT`, so
/// that the follower still receives the error.
const SERVING_WAIT: Duration = Duration::from_secs(1);
/// Maximum size of a relayed message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Maximum size of an item (a response or an event). A larger one could exceed `MESSAGE_BYTES_MAX` together with the other
/// items of its frame, which would end the relay for all clients.
const ITEM_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 2 * FRAME_BYTES;

/// The leader's side of the relay.
pub(crate) struct RelayService {
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) router: Arc<Router>,
}

#[tonic::async_trait]
impl relay_server::Relay for RelayService {
    type LinkStream = RelayAnswers;

    async fn link(&self, request: Request<Streaming<RelayFrame>>) -> Result<Response<RelayAnswers>, Status> {
        self.coordinator.state.replica.admit(&request)?;
        // A follower often learns of a new leader before that leader serves. Its request waits here, instead of failing and
        // being retried, so that the relay opens as early as possible.
        let wait = self.coordinator.state.replica.stretch(SERVING_WAIT);
        let Ok(serving) = tokio::time::timeout(wait, self.coordinator.state.starts_serving()).await else {
            return Err(Status::unavailable("this node doesn't lead, or doesn't serve yet"));
        };
        let queue = Arc::new(RelayQueue::default());
        queue.push(0, What::LeadingTerm(serving.term.0));
        let link =
            Link { coordinator: self.coordinator.clone(), queue: queue.clone(), streams: BTreeMap::new() };
        let task = tokio::spawn(link.run(request.into_inner(), serving));
        let mut response = Response::new(RelayAnswers { queue, task });
        // A follower that has just joined needs the token base for its clients, but may not have it in its own table yet.
        let token_base = self.coordinator.state.replica.read(|table| table.header().token_base.get());
        response.metadata_mut().insert(palisade_proto::TOKEN_BASE_HEADER, token_base.into());
        Ok(response)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let node = self.coordinator.state.replica.admit(&request)?;
        members::admit(&self.coordinator.state, node, request.get_ref()).await.map(Response::new)
    }

    async fn node_status(
        &self,
        request: Request<NodeStatusRequest>,
    ) -> Result<Response<NodeStatusResponse>, Status> {
        self.coordinator.state.replica.admit(&request)?;
        Ok(Response::new(status::own(&self.coordinator.state, &self.router).await))
    }

    async fn echo(&self, request: Request<Padding>) -> Result<Response<Padding>, Status> {
        self.coordinator.state.replica.admit(&request)?;
        Ok(Response::new(request.into_inner()))
    }
}

/// The leader's end of the relay of one follower.
struct Link {
    coordinator: Arc<Coordinator>,
    queue: Arc<RelayQueue>,
    streams: BTreeMap<u64, Arc<ClientStream>>,
}

impl Link {
    async fn run(mut self, mut frames: Streaming<RelayFrame>, serving: Serving) {
        loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = self.coordinator.state.stopped_serving(serving) => None,
            };
            match frame {
                Some(Ok(frame)) => self.handle(frame).await,
                Some(Err(_)) | None => break,
            }
        }
    }

    async fn handle(&mut self, mut frame: RelayFrame) {
        let received = self.coordinator.state.host.clock.now();
        match frame.what.take() {
            Some(What::Client(client)) => {
                let Some(client_stream) = self.client_stream(&frame) else { return };
                self.coordinator.handle(&client_stream, client, received).await;
            }
            Some(What::Closed(_)) => {
                if let Some(client_stream) = self.streams.remove(&frame.stream) {
                    self.coordinator.detach(&client_stream);
                }
            }
            Some(What::Server(_) | What::LeadingTerm(_) | What::NotLeading(_)) | None => {}
        }
    }

    /// Returns the leader's view of a client stream. The first frame of the stream creates it.
    /// Returns `None` if the frame names no valid caller.
    fn client_stream(&mut self, frame: &RelayFrame) -> Option<Arc<ClientStream>> {
        let RelayFrame { stream, unary, generation, .. } = *frame;
        if let Some(known) = self.streams.get(&stream) {
            return Some(known.clone());
        }
        let principal = Principal::new(&frame.principal).ok()?;
        // `anonymous` has all rights. So a leader that checks access tokens must not accept it from a follower.
        if principal.as_str() == Principal::ANONYMOUS && !self.coordinator.state.config.insecure {
            return None;
        }
        let caller = Caller { principal, generation, address: frame.address.parse().ok() };
        let (shares, queue) = (&self.coordinator.state.shares, self.queue.clone());
        let share = shares.of(Some(&caller.principal));
        let kind = if unary { StreamKind::Unary } else { StreamKind::Client };
        let to = RelayedStream { stream, kind, queue, share, has_overflowed: AtomicBool::new(false) };
        let client_stream = ClientStream::new(shares, Arc::new(to), caller, kind);
        self.coordinator.attach(&client_stream);
        self.streams.insert(stream, client_stream.clone());
        Some(client_stream)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for client_stream in self.streams.values() {
            self.coordinator.detach(client_stream);
        }
        self.queue.push(0, What::NotLeading(true));
        self.queue.end();
    }
}

/// Everything that goes back over one relay, for all of its client streams.
#[derive(Default)]
struct RelayQueue {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Responses to keepalives, each with the number of its stream. They are sent first, because the client counts its local
    /// lease from when it sent the keepalive. The later the response arrives, the less of that lease is left.
    renewed: VecDeque<(u64, v1::SessionsRenewed)>,
    /// All other messages, in log order.
    ordered: VecDeque<(u64, Outgoing)>,
    ended: bool,
    waker: Option<Waker>,
}

/// A message in the queue.
enum Outgoing {
    /// A response or an event. Consecutive items for the same stream share a frame.
    Item(v1::Item, Buffered),
    Other(What),
}

impl RelayQueue {
    /// Adds a message for a client stream. Stream 0 is for messages to the follower itself.
    fn push(&self, stream: u64, what: What) {
        self.update(|inner| inner.ordered.push_back((stream, Outgoing::Other(what))));
    }

    fn end(&self) {
        self.update(|inner| inner.ended = true);
    }

    /// Changes the queue and wakes the transport. Ends the relay if the follower has left too much unread.
    fn update(&self, change: impl FnOnce(&mut Inner)) {
        let waker = {
            let mut inner = self.inner.lock();
            change(&mut inner);
            if inner.ordered.len() + inner.renewed.len() > UNREAD_MAX {
                inner.ordered.clear();
                inner.renewed.clear();
                inner.ended = true;
            }
            inner.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the next frame, with as many consecutive items for the same stream as fit.
    fn poll_frame(&self, context: &mut Context<'_>) -> Poll<Option<RelayFrame>> {
        let mut inner = self.inner.lock();
        // `LeadingTerm` must be the first frame, even before responses to keepalives.
        let is_first_frame =
            matches!(inner.ordered.front(), Some((_, Outgoing::Other(What::LeadingTerm(_)))));
        if !is_first_frame && let Some((stream, renewed)) = inner.renewed.pop_front() {
            let frame = v1::ServerFrame { renewed: Some(renewed), ..v1::ServerFrame::default() };
            return Poll::Ready(Some(RelayFrame {
                stream,
                what: Some(What::Server(frame)),
                ..RelayFrame::default()
            }));
        }
        let Some((stream, first)) = inner.ordered.pop_front() else {
            if inner.ended {
                return Poll::Ready(None);
            }
            inner.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        let what = match first {
            Outgoing::Other(what) => what,
            Outgoing::Item(item, buffered) => {
                let mut bytes = buffered.bytes();
                let mut items = vec![item];
                while items.len() < FRAME_ITEMS_MAX
                    && bytes < FRAME_BYTES
                    && matches!(inner.ordered.front(), Some((next, Outgoing::Item(..))) if *next == stream)
                {
                    if let Some((_, Outgoing::Item(item, buffered))) = inner.ordered.pop_front() {
                        bytes += buffered.bytes();
                        items.push(item);
                    }
                }
                What::Server(v1::ServerFrame { items, ..v1::ServerFrame::default() })
            }
        };
        Poll::Ready(Some(RelayFrame { stream, what: Some(what), ..RelayFrame::default() }))
    }
}

/// Sends the leader's messages for one client stream into the relay of the follower that the client is connected to.
struct RelayedStream {
    stream: u64,
    kind: StreamKind,
    queue: Arc<RelayQueue>,
    share: Arc<Share>,
    /// True once an item was dropped: it was too large to relay, or it was large and the principal's buffer was full. `Closed`
    /// then tells the follower to end the stream, and no later item is sent.
    has_overflowed: AtomicBool,
}

impl Deliver for RelayedStream {
    fn item(&self, mut item: v1::Item) {
        let mut size = refuse_without_room(&mut item, &self.share);
        if size > ITEM_BYTES_MAX
            && let Some(v1::item::Item::Response(response)) = &mut item.item
        {
            response.result = Some(v1::response::Result::Error(crate::error::too_large_to_relay(size)));
            size = item.encoded_len();
        }
        let overflows = size > ITEM_BYTES_MAX || (size > LARGE_BYTES && self.share.is_buffer_full());
        let part = if overflows {
            Outgoing::Other(What::Closed(true))
        } else {
            Outgoing::Item(item, Buffered::with_bytes(self.share.clone(), size))
        };
        self.queue.update(|inner| {
            if !self.has_overflowed.fetch_or(overflows, Relaxed) {
                inner.ordered.push_back((self.stream, part));
            }
        });
    }

    fn hint(&self, item: v1::Item) {
        // A hint is an event that may be dropped if its client reads slowly. Only the follower knows that, so it decides.
        self.item(item);
    }

    fn renewed(&self, renewed: v1::SessionsRenewed) {
        if self.kind.is_unary() {
            // Don't overtake earlier messages: if binding the session failed, a unary call must get that error first.
            let frame = v1::ServerFrame { renewed: Some(renewed), ..v1::ServerFrame::default() };
            return self.queue.push(self.stream, What::Server(frame));
        }
        self.queue.update(|inner| inner.renewed.push_back((self.stream, renewed)));
    }
}

/// The response stream of a relay, which the gRPC server polls. Dropping it ends the task of the `Link`.
pub(crate) struct RelayAnswers {
    queue: Arc<RelayQueue>,
    task: tokio::task::JoinHandle<()>,
}

impl Stream for RelayAnswers {
    type Item = Result<RelayFrame, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.queue.poll_frame(context).map(|frame| frame.map(Ok))
    }
}

impl Drop for RelayAnswers {
    fn drop(&mut self) {
        self.task.abort();
    }
}
