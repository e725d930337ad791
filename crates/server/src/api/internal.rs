//! Sends the requests of one call to the leader, as one *frame* of an internal stream. So a call takes the same path as the
//! requests on a client's stream. `InternalStream` acts as the client on that stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::access::Caller;
use palisade_proto::SecondCopy;
use palisade_proto::v1::{self, ClientFrame, item::Item, request::Op, response};
use tokio::time::{Instant, timeout, timeout_at};

use super::Api;
use crate::coordinator::StreamKind;
use crate::coordinator::operation::Limit;
use crate::error;
use crate::node_state::dns::no_leader_error;
use crate::security::signer::Signed;
use crate::stream::EdgeStream;

/// How long a call waits for the leader's first response. The slowest request, a removal of nodes, needs several log entries.
pub(super) const RESPONSE_WAIT: Duration = Duration::from_secs(30);

/// What a call does if the leader changes after its requests were sent. A call that fails then has an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnNewLeader {
    Fail,
    /// It sends the requests again if their second copies are harmless, and fails otherwise.
    Repeat,
}

/// What a call needs of a `ServerFrame`, which is too large to keep while the call waits.
struct Frame {
    /// Is set in the first frame, and after each change of the leader.
    has_leader: Option<bool>,
    items: Vec<v1::Item>,
}

pub(super) struct InternalStream<'a> {
    api: &'a Api,
    stream: Arc<EdgeStream>,
    /// The sequencers for the items of the next frame, which the leader has queued already.
    signed: Signed,
    /// The tag of a request is its position. With `OnNewLeader::Fail`, sending empties the list.
    requests: Vec<v1::Request>,
    on_new_leader: OnNewLeader,
    /// True once the requests were sent to a leader, so that they may be in the log.
    is_sent: bool,
}

impl<'a> InternalStream<'a> {
    /// Opens the stream, unless too many calls are in progress. The first `receive` sends the requests.
    pub(super) fn open(
        api: &'a Api,
        caller: &Caller,
        limit: Limit,
        requests: Vec<v1::Request>,
        on_new_leader: OnNewLeader,
    ) -> Result<Self, v1::Error> {
        let permits = match limit {
            Limit::Calls => &api.calls,
            Limit::Keepalives => &api.keepalives,
            Limit::Releases => &api.releases,
        };
        let permit = permits.clone().try_acquire_owned().map_err(|_| error::overloaded())?;
        let stream = api.router.open(&api.coordinator, caller.clone(), StreamKind::Unary);
        stream.permit.get_or_init(|| permit);
        Ok(Self { api, stream, signed: Signed::default(), requests, on_new_leader, is_sent: false })
    }

    /// Returns the responses and events of the next frame, or `None` if the deadline passes first.
    ///
    /// An item has more than 1 KiB, so callers should work on the items in place.
    pub(super) async fn receive(
        &mut self,
        deadline: Option<Instant>,
    ) -> Result<Option<Vec<v1::Item>>, v1::Error> {
        let Some(Frame { has_leader, mut items }) = self.next_frame(deadline).await? else { return Ok(None) };
        if let Some(has_leader) = has_leader {
            self.send(has_leader).await?;
        }
        self.sign().await?;
        for item in items.iter_mut().filter_map(|item| item.item.as_mut()) {
            self.keep_request_number(item);
            self.signed.fill_in(item);
        }
        Ok(Some(items))
    }

    async fn next_frame(&self, deadline: Option<Instant>) -> Result<Option<Frame>, v1::Error> {
        let next = poll_fn(|context| self.stream.queue.poll_frame(context));
        let frame = match deadline {
            Some(deadline) => timeout_at(deadline, next).await,
            None => Ok(next.await),
        };
        let Ok(frame) = frame else { return Ok(None) };
        let Some(Ok(frame)) = frame else { return Err(error::outcome_unknown()) };
        // An empty address means that no leader is known, unless this node leads.
        let has_leader = frame.leader.map(|leader| leader.is_self || !leader.client_address.is_empty());
        Ok(Some(Frame { has_leader, items: frame.items }))
    }

    /// Signs the sequencers that this node has left for the call as the leader.
    async fn sign(&mut self) -> Result<(), v1::Error> {
        let unsigned = std::mem::take(&mut *self.stream.queue.unsigned.lock());
        if unsigned.is_empty() {
            return Ok(());
        }
        let key = self.api.state.keyring.key().ok_or_else(error::no_cluster_key)?;
        let signing = self.api.signing_threads.sign(key, unsigned, std::mem::take(&mut self.signed));
        self.signed = signing.await.ok_or_else(error::outcome_unknown)?;
        Ok(())
    }

    /// Sends the requests to the current leader: the first time, and again whenever the leader changes.
    async fn send(&mut self, has_leader: bool) -> Result<(), v1::Error> {
        if !has_leader {
            return Err(if self.is_sent {
                error::outcome_unknown()
            } else {
                no_leader_error(&self.api.state)
            });
        }
        if self.is_sent && !self.may_repeat() {
            return Err(error::outcome_unknown());
        }
        self.is_sent = true;
        let requests = match self.on_new_leader {
            OnNewLeader::Fail => std::mem::take(&mut self.requests),
            OnNewLeader::Repeat => self.requests.clone(),
        };
        let frame = ClientFrame { requests, ..ClientFrame::default() };
        // The log takes no frame while too many proposals are pending.
        let sent = timeout(RESPONSE_WAIT, pin!(self.stream.frame(frame))).await;
        sent.map_err(|_| error::outcome_unknown())?.map_err(|_| error::overloaded())
    }

    fn may_repeat(&self) -> bool {
        let mut operations = self.requests.iter().filter_map(|request| request.op.as_ref());
        self.on_new_leader == OnNewLeader::Repeat
            && operations.all(|op| SecondCopy::of(op) == SecondCopy::Harmless)
    }

    /// If the client sent no request number, the cluster has chosen one. With this number, the next leader recognizes a second
    /// copy of a queued request, so it can be sent again.
    fn keep_request_number(&mut self, item: &Item) {
        if let Item::Response(v1::Response { tag, result: Some(response::Result::Queued(queued)), .. }) = item
            && let Some(v1::Request { op: Some(Op::Acquire(acquire)), .. }) =
                self.requests.get_mut(*tag as usize)
        {
            acquire.number = queued.number;
        }
    }
}
