//! The leader's state of a client stream: the sessions that it may use, and its open requests.
//!
//! There is one [`ClientStream`] for each stream or unary call of this node's clients, and for each one that a follower relays.
//! It lasts for at most one term. When the leader changes, the old `ClientStream` is closed and drops all further messages. The
//! new leader creates its own, and the client repeats its unanswered requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use palisade_core::access::Caller;
use palisade_core::ids::{AcquisitionId, SessionId};
use palisade_core::table::LockTable;
use palisade_host::Moment;
use palisade_proto::v1;
use parking_lot::Mutex;

use super::{Deliver, StreamKind};
use crate::limits::principal_shares::{Share, Shares};
use crate::security::signer::{Signer, Unsigned};

/// Maximum number of pending keepalives of one stream. A client normally waits for one at a time.
const KEEPALIVES_MAX: u32 = 64;
/// A stream forgets its ended sessions only after it has bound at least this many more. Until then, a late request of an ended
/// session gets the reason for the end, instead of an error that the session isn't bound.
const ENDED_SESSIONS_KEPT: usize = 256;

pub(crate) struct ClientStream {
    /// Where messages for the client go: into its queue at this node, or to the follower that the client is connected to.
    output: Arc<dyn Deliver>,
    pub(crate) caller: Caller,
    /// The part of this node's limits that the caller's principal may use.
    pub(super) share: Arc<Share>,
    pub(crate) kind: StreamKind,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    closed: bool,
    /// The sessions that this stream may use, because it has opened them or presented their keys.
    bound: BTreeSet<SessionId>,
    /// The size of `bound` after the last removal of ended sessions.
    bound_live: usize,
    /// The acquisitions for which a unary call waits.
    waits: BTreeSet<AcquisitionId>,
    /// Unanswered requests, by tag: the number with which the client matches a response to its request.
    open: BTreeMap<u64, OpenRequest>,
    /// Number of pending keepalives.
    keepalives: u32,
    /// Waiting acquisitions whose grant must include sequencers.
    want_sequencer: BTreeSet<AcquisitionId>,
}

struct OpenRequest {
    session: SessionId,
    received: Moment,
}

impl ClientStream {
    pub(crate) fn new(
        shares: &Shares,
        output: Arc<dyn Deliver>,
        caller: Caller,
        kind: StreamKind,
    ) -> Arc<Self> {
        Arc::new(Self {
            output,
            share: shares.of(Some(&caller.principal)),
            caller,
            kind,
            state: Mutex::default(),
        })
    }

    /// Returns whether the stream may use a session.
    pub(crate) fn is_bound_to(&self, session: SessionId) -> bool {
        self.state.lock().bound.contains(&session)
    }

    /// Allows the stream to use a session, because it has presented the session's key.
    pub(crate) fn bind(&self, session: SessionId) {
        self.state.lock().bound.insert(session);
    }

    /// Returns whether it is time for [`Self::forget_ended_sessions`]. That function looks at all bound sessions, so it runs
    /// only after their number has doubled. On average, this takes constant time per session.
    pub(super) fn has_many_new_sessions(&self) -> bool {
        let state = self.state.lock();
        state.bound.len() > 2 * state.bound_live + ENDED_SESSIONS_KEPT
    }

    /// Unbinds the sessions that have ended. Otherwise a stream that opens and closes sessions would grow forever.
    pub(super) fn forget_ended_sessions(&self, table: &LockTable) {
        let mut state = self.state.lock();
        state.bound.retain(|session| table.session(*session).is_some());
        state.bound_live = state.bound.len();
    }

    /// Notes that this unary call waits for an acquisition.
    pub(crate) fn add_wait(&self, acquisition: AcquisitionId) {
        self.state.lock().waits.insert(acquisition);
    }

    /// Notes that the grant of a waiting acquisition must include sequencers.
    pub(crate) fn set_wants_sequencer(&self, acquisition: AcquisitionId) {
        self.state.lock().want_sequencer.insert(acquisition);
    }

    /// Returns whether the grant of an acquisition must include sequencers, and forgets it.
    pub(crate) fn take_wants_sequencer(&self, acquisition: AcquisitionId) -> bool {
        let mut state = self.state.lock();
        !state.want_sequencer.is_empty() && state.want_sequencer.remove(&acquisition)
    }

    /// Returns the signed sequencer for a grant to this stream. It is empty for a unary call of this node, which adds it later
    /// (`signer/later.rs`).
    pub(super) fn sign(&self, signer: &Signer, unsigned: Unsigned) -> String {
        let Some(later) = self.output.unsigned().filter(|_| self.kind.is_unary()) else {
            return signer.sign(&unsigned.sequencer);
        };
        later.lock().push(unsigned);
        String::new()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Counts a keepalive as pending until `end_renew`. Returns false, and counts nothing, if too many are pending.
    pub(crate) fn begin_renew(&self) -> bool {
        let mut state = self.state.lock();
        let accepted = state.keepalives < KEEPALIVES_MAX;
        state.keepalives += u32::from(accepted);
        accepted
    }

    pub(crate) fn end_renew(&self) {
        let mut state = self.state.lock();
        state.keepalives = state.keepalives.saturating_sub(1);
    }

    /// Notes an open request. Returns false if a request with this tag is open already.
    pub(crate) fn begin_request(&self, tag: u64, session: SessionId, received: Moment) -> bool {
        self.state.lock().open.insert(tag, OpenRequest { session, received }).is_none()
    }

    /// Sends the response to an open request. Does nothing if it was already answered, for example with `OUTCOME_UNKNOWN`.
    pub(crate) fn answer(&self, response: v1::Response) {
        {
            let mut state = self.state.lock();
            if state.closed || state.open.remove(&response.tag).is_none() {
                return;
            }
        }
        self.output.item(v1::Item { item: Some(v1::item::Item::Response(response)) });
    }

    /// Fails all open requests that were received before this time.
    pub(crate) fn answer_all_before(&self, before: Moment, error: &v1::Error) {
        let overdue: Vec<(u64, SessionId)> = {
            let state = self.state.lock();
            let old = state.open.iter().filter(|(_, open)| open.received < before);
            old.map(|(tag, open)| (*tag, open.session)).collect()
        };
        for (tag, session) in overdue {
            let result = Some(v1::response::Result::Error(error.clone()));
            self.answer(v1::Response { tag, session: session.0, index: 0, renewed: false, result });
        }
    }

    /// Sends an event of a session.
    pub(crate) fn event(&self, event: v1::Event) {
        if !self.state.lock().closed {
            self.output.item(v1::Item { item: Some(v1::item::Item::Event(event)) });
        }
    }

    /// Sends an event that may be dropped if the client reads too slowly.
    pub(crate) fn hint(&self, event: v1::Event) {
        if !self.state.lock().closed {
            self.output.hint(v1::Item { item: Some(v1::item::Item::Event(event)) });
        }
    }

    /// Sends the response to a keepalive.
    pub(crate) fn renewed(&self, renewed: v1::SessionsRenewed) {
        if !self.state.lock().closed {
            self.output.renewed(renewed);
        }
    }

    /// Closes the stream, so that it sends nothing more. Returns its sessions and the acquisitions that it waits for.
    pub(crate) fn close(&self) -> (BTreeSet<SessionId>, BTreeSet<AcquisitionId>) {
        let mut state = self.state.lock();
        state.closed = true;
        state.open.clear();
        (std::mem::take(&mut state.bound), std::mem::take(&mut state.waits))
    }
}
