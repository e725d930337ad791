//! Runs unary calls. `Api::call` sends one request to the leader on an internal stream (`internal.rs`), and returns the response
//! in the type that the request's row names.

use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::lease;
use palisade_proto::convert::expected;
use palisade_proto::v1::{self, item::Item, request::Op, response};
use tokio::time::Instant;

use super::Api;
use super::internal::{InternalStream, OnNewLeader, RESPONSE_WAIT};
use super::table::LeaderRequest;
use crate::coordinator::operation::Operation;
use crate::error;
use crate::security::access::Access;

/// How much longer than `wait_ms` a call waits for the leader's decision. This is enough for an election.
const WAIT_GRACE: Duration = Duration::from_secs(5);

pub(super) struct CallResponse<T> {
    pub(super) result: T,
    /// True if the call renewed the lease. The new lease starts when the caller sent the call (`docs/internals/spec.md`, section 3).
    pub(super) renewed: bool,
}

impl CallResponse<response::Result> {
    fn into_typed<T>(self, extract: fn(response::Result) -> Option<T>) -> Result<CallResponse<T>, v1::Error> {
        let result = extract(self.result)
            .ok_or_else(|| error::internal("the response belongs to another operation"))?;
        Ok(CallResponse { result, renewed: self.renewed })
    }
}

/// The result of an acquire request whose caller doesn't wait for as long as the request does.
pub(super) enum Acquired {
    Granted(v1::Grant),
    Queued(v1::Queued),
}

/// The lease of a session that a call has opened or renewed.
pub(super) struct OpenedLease {
    pub(super) ttl: Duration,
    /// How long the caller can rely on the lease, counted from the moment when it sent the call.
    pub(super) safe_for: Duration,
}

impl Api {
    /// Sends a request to the leader, and returns its response. If an acquire request has to queue, the call waits for the grant.
    ///
    /// If the leader changes meanwhile, the request is sent again if a second copy is harmless. Any other request fails with
    /// `OUTCOME_UNKNOWN`, and so does a request that gets no response in time. A read fails with `NO_QUORUM` instead.
    pub(super) async fn call<R: LeaderRequest>(
        &self,
        caller: &Caller,
        request: R,
    ) -> Result<R::Response, v1::Error> {
        Ok(self.call_in(0, caller, request).await?.result)
    }

    /// Like `call`, but the key in the request must belong to the session with this ID, unless that is 0.
    pub(super) async fn call_in<R: LeaderRequest>(
        &self,
        session: u64,
        caller: &Caller,
        request: R,
    ) -> Result<CallResponse<R::Response>, v1::Error> {
        self.run(session, caller, request.into_op(), None).await?.into_typed(R::response_of)
    }

    /// Like `call_in`, but returns the queue position if the request still waits after `wait`. It then stays in the queue.
    pub(super) async fn acquire_within(
        &self,
        session: u64,
        caller: &Caller,
        request: v1::AcquireRequest,
        wait: Duration,
    ) -> Result<CallResponse<Acquired>, v1::Error> {
        let response = self.run(session, caller, Op::Acquire(request), Some(Instant::now() + wait)).await?;
        response.into_typed(|result| match result {
            response::Result::Queued(queued) => Some(Acquired::Queued(queued)),
            other => v1::AcquireRequest::response_of(other).map(Acquired::Granted),
        })
    }

    async fn run(
        &self,
        session: u64,
        caller: &Caller,
        op: Op,
        return_queued_at: Option<Instant>,
    ) -> Result<CallResponse<response::Result>, v1::Error> {
        let mut call = UnaryCall::new(&op, return_queued_at, self.wait_grace());
        let Operation { limit, access, .. } = Operation::of(&op);
        let is_read = access.only_observes();
        let request = v1::Request { tag: 0, session, op: Some(op) };
        let mut stream = InternalStream::open(self, caller, limit, vec![request], OnNewLeader::Repeat)?;
        match call.wait(&mut stream).await.unwrap_or_else(response::Result::Error) {
            // A read has no effect. gRPC libraries and proxies repeat a call after `UNAVAILABLE`, but not after `UNKNOWN`.
            response::Result::Error(error) if is_read && error == error::outcome_unknown() => {
                Err(error::no_quorum())
            }
            response::Result::Error(error) => Err(error),
            result => Ok(CallResponse { result, renewed: call.renewed }),
        }
    }

    pub(super) fn wait_grace(&self) -> Duration {
        self.state.replica.stretch(WAIT_GRACE)
    }

    /// Opens the session of a key, or renews it if it is open.
    pub(super) async fn open_or_renew(
        &self,
        caller: &Caller,
        request: v1::OpenSessionRequest,
    ) -> Result<OpenedLease, v1::Error> {
        let ttl = Duration::from_millis(self.call(caller, request).await?.ttl_ms);
        // Until its first renewal, a session lives for at most a minute, even if its TTL is longer.
        Ok(OpenedLease { ttl, safe_for: lease::safe_for(lease::first_lease(ttl)) })
    }

    /// Fails if the caller lacks a right for a call that this node answers itself. Also counts the call in the metrics.
    pub(super) async fn authorize(
        &self,
        caller: &Caller,
        name: &'static str,
        access: &Access<'_>,
    ) -> Result<(), v1::Error> {
        self.state.metrics.request(name);
        if self.state.denial(caller, access)?.is_none() {
            return Ok(());
        }
        // An admin may just have given the right, in an entry that this node hasn't applied yet. If the node can't catch up, it
        // decides with the rights that it knows.
        let _ = Box::pin(self.catch_up()).await;
        self.state.allow(caller, name, access)
    }

    /// Checks sequencers. This node can answer without the leader if all their holds have ended, because an ended hold
    /// never becomes current again.
    pub(super) async fn check_sequencers(
        &self,
        caller: &Caller,
        request: v1::CheckRequest,
    ) -> Result<v1::CheckResponse, v1::Error> {
        let items = request.items;
        // The leader verifies every sequencer that it gets, so a follower needn't do that too.
        let mut failure = None;
        if self.router.has_remote_leader() && self.coordinator.seems_to_need_leader(&items)? {
            match self.check_at_the_leader(caller, &items).await {
                Ok(response) => return Ok(response),
                // A forgery is refused even without a quorum.
                Err(error) => failure = Some(error),
            }
        }
        let verified = self.coordinator.verify_items(&items).await?;
        match (self.coordinator.check_without_leader(&verified), failure) {
            (Some(response), _) => Ok(response),
            (None, Some(error)) => Err(error),
            (None, None) => self.check_at_the_leader(caller, &items).await,
        }
    }

    async fn check_at_the_leader(
        &self,
        caller: &Caller,
        items: &[v1::CheckItem],
    ) -> Result<v1::CheckResponse, v1::Error> {
        let forwarded = v1::CheckRequest { items: items.to_vec() };
        let results = self.call(caller, forwarded).await?.results;
        let results = items.iter().zip(results).map(|(item, result)| expected::enforce(item, result));
        Ok(v1::CheckResponse { results: results.collect() })
    }

    pub(super) async fn check_one_sequencer(
        &self,
        caller: &Caller,
        request: v1::CheckSequencerRequest,
    ) -> Result<v1::CheckSequencerResponse, v1::Error> {
        let request = v1::CheckRequest { items: vec![request.try_into()?] };
        let result = self.check_sequencers(caller, request).await?.results.pop();
        Ok(v1::CheckSequencerResponse { result })
    }

    pub(super) async fn keys(&self) -> Result<v1::GetKeysResponse, v1::Error> {
        let jwks = self.state.keyring.public_keys().jwks();
        Ok(v1::GetKeysResponse { jwks })
    }
}

/// The state of a unary call that waits for its result.
struct UnaryCall {
    /// When the call gives up if the leader hasn't responded.
    response_ends: Instant,
    /// When an acquire request with `wait_ms` gives up. The leader ends the wait, but may be gone, so this node needs its own
    /// timer.
    wait_ends: Option<Instant>,
    /// When a queued acquire request returns its queue position. `None`: it waits for the grant as long as the caller does.
    return_queued_at: Option<Instant>,
    renewed: bool,
    /// The queue position of an acquire request that waits.
    queued: Option<v1::Queued>,
}

impl UnaryCall {
    fn new(op: &Op, return_queued_at: Option<Instant>, wait_grace: Duration) -> Self {
        let began = Instant::now();
        let wait_ends = match op {
            Op::Acquire(acquire) if acquire.wait_ms > 0 => {
                began.checked_add(Duration::from_millis(acquire.wait_ms) + wait_grace)
            }
            _ => None,
        };
        Self {
            response_ends: began + RESPONSE_WAIT,
            wait_ends,
            return_queued_at,
            renewed: false,
            queued: None,
        }
    }

    async fn wait(&mut self, stream: &mut InternalStream<'_>) -> Result<response::Result, v1::Error> {
        while let Some(items) = stream.receive(self.deadline()).await? {
            let result = items.into_iter().find_map(|item| match item.item? {
                Item::Response(response) => self.on_response(response),
                Item::Event(event) => self.on_event(event),
            });
            if let Some(result) = result {
                return Ok(result);
            }
        }
        let position = self.return_queued_at.and(self.queued);
        position.map(response::Result::Queued).ok_or_else(error::outcome_unknown)
    }

    fn deadline(&self) -> Option<Instant> {
        match self.queued {
            Some(_) => self.return_queued_at.or(self.wait_ends),
            None => self.wait_ends.into_iter().chain([self.response_ends]).min(),
        }
    }

    /// Returns the result of the call, or `None` if the request was queued and the call must keep waiting.
    fn on_response(&mut self, response: v1::Response) -> Option<response::Result> {
        self.renewed |= response.renewed;
        match response.result {
            Some(response::Result::Queued(queued)) => {
                self.queued = Some(queued);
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
    use super::super::table::ApiMethod;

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
            // A row with a misspelled method would compile, and the method would count as a rare, ordinary call.
            let path = format!("/palisade.v1.LockService/{}", method.name());
            if !operations::PUBLIC_PATHS.contains(&path.as_str()) {
                assert_eq!(ApiMethod::at(&path).map(|row| row.name), Some(name.as_str()));
            }
        }
    }
}
