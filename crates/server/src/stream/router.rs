//! Knows this node's route to the leader, and tells all client streams when it changes.
//!
//! The *generation* counts how often this node's route to the leader has changed. After each change, the node sends the new
//! generation to its clients, and they repeat their unanswered requests. So the node doesn't have to keep these requests.
//! `Caller::generation` is unrelated: it belongs to an access token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use palisade_core::access::Caller;
use palisade_proto::raft::v1::RelayFrame;
use palisade_proto::v1;
use parking_lot::{Mutex, RwLock};
use tokio::sync::mpsc;

use super::io_threads::Wakeups;
use super::{EdgeStream, Intake};
use crate::coordinator::{Coordinator, Deliver, StreamKind};
use crate::node_state::NodeState;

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

pub(super) struct CurrentRoute {
    pub(super) route: Route,
    /// The leader as clients see it. Its generation rises with each change of the route.
    pub(super) leader: v1::Leader,
}

/// Knows the route to the leader, and all streams of this node's clients.
pub(crate) struct Router {
    pub(super) current: RwLock<CurrentRoute>,
    streams: Mutex<BTreeMap<u64, Weak<EdgeStream>>>,
    next_stream: AtomicU64,
    /// These two connect the I/O threads with the request thread. Without I/O threads, both are `None`.
    pub(super) intake: Option<Intake>,
    pub(super) wakeups: Option<Arc<Wakeups>>,
}

impl Router {
    /// Returns whether this node can serve clients: there is a leader with a majority, and this node is it or reaches it.
    pub(crate) fn reaches_leader(&self, state: &NodeState) -> bool {
        let leader = self.leader();
        (leader.is_self || !leader.client_address.is_empty()) && state.has_quorum()
    }

    /// Returns whether another node is known to lead.
    pub(crate) fn has_remote_leader(&self) -> bool {
        matches!(self.current.read().route, Route::Remote(_))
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
            if stream.generation() == current.leader.generation {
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
        let id = self.next_stream.fetch_add(1, Ordering::Relaxed);
        let stream = Arc::new(EdgeStream::new(id, coordinator.clone(), self.clone(), caller, kind));
        self.streams.lock().insert(id, Arc::downgrade(&stream));
        stream.reroute(coordinator, &current);
        stream
    }

    pub(super) fn forget(&self, stream: u64) {
        self.streams.lock().remove(&stream);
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
