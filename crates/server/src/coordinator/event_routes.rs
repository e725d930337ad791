//! Finds the client stream to which the leader sends an event, such as a later grant or the end of a session. The events come
//! from the loop that applies committed log entries. Only the leader has routes.
//!
//! The events of a session go to the stream that bound it last, by opening it or presenting its key. There is one exception: if
//! unary calls wait for an acquisition, the event that ends this wait goes to them instead of the session's stream.

use std::collections::HashMap;
use std::sync::Arc;

use palisade_core::ids::{AcquisitionId, SessionId};
use parking_lot::Mutex;

use super::ClientStream;

#[derive(Default)]
pub(crate) struct EventRoutes {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The stream that bound each session last.
    sessions: HashMap<SessionId, Arc<ClientStream>>,
    /// Unary calls, by the acquisition that they wait for. A client can send the same call to several nodes, and each copy
    /// needs the result. Invariant: no list is empty.
    calls: HashMap<AcquisitionId, Vec<Arc<ClientStream>>>,
}

impl EventRoutes {
    /// Sends the session's events to this stream from now on.
    pub(crate) fn bind(&self, session: SessionId, stream: &Arc<ClientStream>) {
        self.inner.lock().sessions.insert(session, stream.clone());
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

    /// Returns the stream for the events of an acquisition that holds its locks. This is always the session's stream, because a
    /// unary call ends with the grant.
    pub(crate) fn of_holder(&self, holder: AcquisitionId) -> Option<Arc<ClientStream>> {
        self.inner.lock().sessions.get(&holder.session).cloned()
    }

    /// Returns the streams for the event that ends an acquisition's wait, and forgets the unary calls.
    pub(crate) fn take_acquisition(&self, acquisition: AcquisitionId) -> Vec<Arc<ClientStream>> {
        let mut inner = self.inner.lock();
        let calls = inner.calls.remove(&acquisition);
        calls.unwrap_or_else(|| inner.sessions.get(&acquisition.session).cloned().into_iter().collect())
    }

    /// Returns the stream for the event that ends a session, and forgets the session.
    pub(crate) fn take_session(&self, session: SessionId) -> Option<Arc<ClientStream>> {
        self.inner.lock().sessions.remove(&session)
    }

    /// Closes a stream that has ended, or that this node no longer serves, and removes all routes to it.
    pub(crate) fn detach(&self, stream: &Arc<ClientStream>) {
        let (sessions, acquisitions) = stream.close();
        let mut inner = self.inner.lock();
        for session in sessions {
            // Another stream may have bound the session since.
            if inner.sessions.get(&session).is_some_and(|bound| Arc::ptr_eq(bound, stream)) {
                inner.sessions.remove(&session);
            }
        }
        for acquisition in acquisitions {
            let Some(waiting) = inner.calls.get_mut(&acquisition) else { continue };
            waiting.retain(|waiting| !Arc::ptr_eq(waiting, stream));
            if waiting.is_empty() {
                inner.calls.remove(&acquisition);
            }
        }
    }

    pub(crate) fn clear(&self) {
        *self.inner.lock() = Inner::default();
    }
}
