//! Finds the client streams to which the leader sends an event, such as a later grant or the end of a session. The events come
//! from the loop that applies committed log entries. Only the leader has routes.
//!
//! The events of a session go to every open stream that has bound it, by opening it or presenting its key. The leader can't tell
//! which of them the client still uses, because a request on a stream that the client has left can arrive after those on its new one.
//!
//! There is one exception: if unary calls wait for an acquisition, the event that ends this wait goes to them instead.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use palisade_core::ids::{AcquisitionId, SessionId};
use parking_lot::Mutex;

use super::ClientStream;

/// Only this many of a session's streams get its events: those that bound it last. That limits the work for one event.
const STREAMS_PER_SESSION_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct EventRoutes {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The streams of each session, in the order in which they bound it. Invariant: no list is empty.
    sessions: HashMap<SessionId, Vec<Arc<ClientStream>>>,
    /// Unary calls, by the acquisition that they wait for. A client can send the same call to several nodes, and each copy
    /// needs the result. Invariant: no list is empty.
    calls: HashMap<AcquisitionId, Vec<Arc<ClientStream>>>,
}

impl EventRoutes {
    /// Sends the session's events to this stream too, from now on.
    pub(crate) fn bind(&self, session: SessionId, stream: &Arc<ClientStream>) {
        let mut inner = self.inner.lock();
        // As in `wait`, nothing would remove the route of a stream that has ended.
        if stream.is_closed() {
            return;
        }
        let streams = inner.sessions.entry(session).or_default();
        streams.retain(|bound| !Arc::ptr_eq(bound, stream));
        if streams.len() == STREAMS_PER_SESSION_MAX {
            streams.remove(0);
        }
        streams.push(stream.clone());
    }

    /// Registers a unary call, so that it gets the event that ends the acquisition's wait.
    pub(crate) fn wait(&self, acquisition: AcquisitionId, call: &Arc<ClientStream>) {
        let mut inner = self.inner.lock();
        // The caller may have disconnected while its request was being committed. `detach` has already run then, so it
        // wouldn't remove a route that is added now.
        if !call.is_closed() {
            inner.calls.entry(acquisition).or_default().push(call.clone());
        }
    }

    /// Returns the streams for the events of an acquisition that holds its locks. These are always the session's streams, because
    /// a unary call ends with the grant.
    pub(crate) fn of_holder(&self, holder: AcquisitionId) -> Vec<Arc<ClientStream>> {
        self.inner.lock().sessions.get(&holder.session).cloned().unwrap_or_default()
    }

    /// Returns the streams for the event that ends an acquisition's wait, and forgets the unary calls.
    pub(crate) fn take_acquisition(&self, acquisition: AcquisitionId) -> Vec<Arc<ClientStream>> {
        let mut inner = self.inner.lock();
        let calls = inner.calls.remove(&acquisition);
        calls.or_else(|| inner.sessions.get(&acquisition.session).cloned()).unwrap_or_default()
    }

    /// Returns the streams for the event that ends a session, and forgets the session.
    pub(crate) fn take_session(&self, session: SessionId) -> Vec<Arc<ClientStream>> {
        self.inner.lock().sessions.remove(&session).unwrap_or_default()
    }

    /// Closes a stream that has ended, or that this node no longer serves, and removes all routes to it.
    pub(crate) fn detach(&self, stream: &Arc<ClientStream>) {
        let (sessions, acquisitions) = stream.close();
        let mut inner = self.inner.lock();
        for session in sessions {
            remove_route(&mut inner.sessions, session, stream);
        }
        for acquisition in acquisitions {
            remove_route(&mut inner.calls, acquisition, stream);
        }
    }

    pub(crate) fn clear(&self) {
        *self.inner.lock() = Inner::default();
    }
}

fn remove_route<K: Eq + Hash>(
    routes: &mut HashMap<K, Vec<Arc<ClientStream>>>,
    key: K,
    stream: &Arc<ClientStream>,
) {
    let Some(streams) = routes.get_mut(&key) else { return };
    streams.retain(|other| !Arc::ptr_eq(other, stream));
    if streams.is_empty() {
        routes.remove(&key);
    }
}
