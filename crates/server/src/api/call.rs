//! Runs a unary call as an internal client stream that sends one message (a *frame*) with one request. So the call takes the
//! same path to the leader as the requests on a client's stream. `Api::call` is the entry point, and `UnaryCall` acts as the
//! client on the internal stream.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::access::Caller;
use palisade_proto::SecondCopy;
use palisade_proto::v1::{self, ClientFrame, request::Op, response};
use tokio::time::{Instant, timeout, timeout_at};

use super::Api;
use super::access::Access;
use super::table::{Limit, Operation};
use crate::error;
use crate::stream::EdgeStream;

/// The tag of the stream's only request. A response has the same tag as its request.
const TAG: u64 = 1;
/// How much longer than `wait_ms` a call waits for the leader's decision. This is enough for an election.
pub(super) const WAIT_GRACE: Duration = Duration::from_secs(5);
/// How long a call waits for the leader's first response. The slowest request, a removal of nodes, needs several log entries.
pub(super) const RESPONSE_WAIT: Duration = Duration::from_secs(30);

pub(crate) struct CallResponse {
    pub(crate) result: response::Result,
    /// True if the call renewed the lease. The new lease starts when the caller sent the call (`docs/spec.md`, section 3).
    pub(crate) renewed: bool,
}

impl Api {
    /// Sends a request to the leader, and returns its response.
    ///
    /// If an acquire request has to queue, the call waits for the grant. With `return_queued_after`, it returns the queue
    /// position after that time instead, and the request stays in the queue.
    ///
    /// If the leader changes meanwhile, a repeatable request (see `operations.rs`) is sent again. Any other request fails with
    /// `OUTCOME_UNKNOWN`, and so does a request that gets no response in time.
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        op: Op,
        return_queued_after: Option<Duration>,
    ) -> Result<CallResponse, v1::Error> {
        self.call_in(0, caller, op, return_queued_after).await
    }

    /// Like `call`, but the key in the request must belong to the session with this ID, unless that is 0.
    pub(super) async fn call_in(
        &self,
        session: u64,
        caller: &Caller,
        op: Op,
        return_queued_after: Option<Duration>,
    ) -> Result<CallResponse, v1::Error> {
        let limit = match Operation::of(&op).limit {
            Limit::Calls => &self.calls,
            Limit::Keepalives => &self.keepalives,
        };
        let _permit = limit.try_acquire().map_err(|_| error::overloaded())?;
        // `true` opens the stream for a unary call, so it gets only the events of its own acquisition.
        let stream = self.router.open(&self.coordinator, caller.clone(), true);
        let return_queued_at = return_queued_after.map(|wait| Instant::now() + wait);
        let mut call =
            UnaryCall { stream, session, op, return_queued_at, is_sent: false, renewed: false, queued: None };
        match call.run().await? {
            response::Result::Error(error) => Err(error),
            result => Ok(CallResponse { result, renewed: call.renewed }),
        }
    }

    /// Fails if the caller lacks a right for a call that this node answers itself. Also counts the call in the metrics.
    pub(super) async fn authorize(
        &self,
        caller: &Caller,
        name: &'static str,
        access: &Access<'_>,
    ) -> Result<(), v1::Error> {
        self.coordinator.metrics.request(name);
        if self.coordinator.denial(caller, access)?.is_none() {
            return Ok(());
        }
        // An admin may just have given the right, in an entry that this node hasn't applied yet. If the node can't catch up, it
        // decides with the rights that it knows.
        let _ = self.catch_up().await;
        self.coordinator.allow(caller, name, access)
    }

    /// Checks sequencers. This node can answer without the leader if all their holds have ended, because an ended hold
    /// never becomes current again.
    pub(super) async fn check_sequencers(
        &self,
        caller: &Caller,
        request: v1::CheckRequest,
    ) -> Result<v1::CheckResponse, v1::Error> {
        let items = self.coordinator.verify_items(&request).await?;
        if let Some(response) = self.coordinator.check_without_leader(&items) {
            return Ok(response);
        }
        match self.call(caller, Op::Check(request), None).await?.result {
            response::Result::Check(response) => Ok(response),
            _ => Err(error::internal("the response belongs to another operation")),
        }
    }

    pub(super) async fn keys(&self) -> Result<v1::GetKeysResponse, v1::Error> {
        let jwks = self.coordinator.keyring.public_keys().jwks();
        Ok(v1::GetKeysResponse { jwks })
    }
}

/// The state of a unary call that waits for its result.
struct UnaryCall {
    stream: Arc<EdgeStream>,
    /// 0 if only the key in the request names the session.
    session: u64,
    op: Op,
    /// When a queued acquire request returns its queue position. `None`: it waits for the grant as long as the caller does.
    return_queued_at: Option<Instant>,
    /// True once the request was sent to a leader, so that it may be in the log.
    is_sent: bool,
    renewed: bool,
    /// The queue position of an acquire request that waits.
    queued: Option<v1::Queued>,
}

impl UnaryCall {
    async fn run(&mut self) -> Result<response::Result, v1::Error> {
        let began = Instant::now();
        // Each new leader starts the timer of a wait again, so this node needs its own.
        let wait_ends = match &self.op {
            Op::Acquire(acquire) if acquire.wait_ms > 0 => {
                began.checked_add(Duration::from_millis(acquire.wait_ms) + WAIT_GRACE)
            }
            _ => None,
        };
        loop {
            let next = poll_fn(|context| self.stream.queue.poll_frame(context));
            let deadline = match self.queued {
                Some(_) => self.return_queued_at.or(wait_ends),
                None => wait_ends.into_iter().chain([began + RESPONSE_WAIT]).min(),
            };
            let frame = match deadline {
                Some(deadline) => timeout_at(deadline, next).await,
                None => Ok(next.await),
            };
            let Ok(frame) = frame else {
                let position = self.return_queued_at.and(self.queued);
                return position.map(response::Result::Queued).ok_or_else(error::outcome_unknown);
            };
            let Some(Ok(frame)) = frame else { return Err(error::outcome_unknown()) };
            // The first frame names the leader, and so does a frame after each change of the leader.
            if let Some(leader) = frame.leader {
                self.send(&leader).await?;
            }
            for item in frame.items {
                let result = match item.item {
                    Some(v1::item::Item::Response(response)) => self.on_response(response),
                    Some(v1::item::Item::Event(event)) => self.on_event(event),
                    None => None,
                };
                if let Some(result) = result {
                    return Ok(result);
                }
            }
        }
    }

    /// Sends the request to the current leader: the first time, and again whenever the leader changes.
    async fn send(&mut self, leader: &v1::Leader) -> Result<(), v1::Error> {
        // An empty address means that no leader is known, unless this node leads.
        if leader.client_address.is_empty() && !leader.is_self {
            return Err(if self.is_sent { error::outcome_unknown() } else { error::no_quorum() });
        }
        if self.is_sent && SecondCopy::of(&self.op) != SecondCopy::Harmless {
            return Err(error::outcome_unknown());
        }
        self.is_sent = true;
        let request = v1::Request { tag: TAG, session: self.session, op: Some(self.op.clone()) };
        let frame = ClientFrame { requests: vec![request], ..ClientFrame::default() };
        // The log takes no frame while too many proposals are pending.
        let sent = timeout(RESPONSE_WAIT, self.stream.frame(frame)).await;
        sent.map_err(|_| error::outcome_unknown())?.map_err(|_| error::overloaded())
    }

    /// Returns the result of the call, or `None` if the request was queued and the call must keep waiting.
    fn on_response(&mut self, response: v1::Response) -> Option<response::Result> {
        self.renewed |= response.renewed;
        match response.result {
            Some(response::Result::Queued(queued)) => {
                self.queued = Some(queued);
                // If the client sent no request number, the cluster has chosen one. With this number, the next leader
                // recognizes a second copy of the request, so it can be sent again.
                if let Op::Acquire(acquire) = &mut self.op {
                    acquire.number = queued.number;
                }
                None
            }
            Some(result) => Some(result),
            None => Some(response::Result::Error(error::outcome_unknown())),
        }
    }

    /// Returns the result of the call if this event ends the wait of its acquire request.
    fn on_event(&self, event: v1::Event) -> Option<response::Result> {
        let number = self.queued?.number;
        match event.event {
            Some(v1::event::Event::Granted(grant)) if grant.number == number => {
                Some(response::Result::Acquire(grant))
            }
            Some(v1::event::Event::WaitEnded(end)) if end.number == number => {
                Some(response::Result::Error(end.error.unwrap_or_else(error::outcome_unknown)))
            }
            Some(_) | None => None,
        }
    }
}

/// Tests that the table of operations is complete.
#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::FileDescriptorSet;

    use super::super::operations;

    #[test]
    fn every_method_of_the_service_has_a_row() {
        let descriptors = FileDescriptorSet::decode(palisade_proto::DESCRIPTORS).expect("descriptors");
        let services = descriptors.file.iter().flat_map(|file| &file.service);
        let service =
            services.into_iter().find(|service| service.name() == "LockService").expect("the service");
        for method in &service.method {
            let mut name = String::new();
            for c in method.name().chars() {
                if c.is_uppercase() && !name.is_empty() {
                    name.push('_');
                }
                name.push(c.to_ascii_lowercase());
            }
            assert!(operations::NAMES.contains(&name.as_str()), "{name}");
        }
    }
}
