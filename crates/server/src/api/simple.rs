//! Implements `lock` and `renew`, which scripts and small programs use instead of sessions (docs/http.md).
//!
//! `lock` opens a session with the caller's `key`, a secret that the caller has chosen, and acquires the lock with request number
//! 1. Repeating these steps has no further effect. So the caller can repeat each call, also at another node.
//!
//! Several copies of a call can run at the same time, and each can be delayed between any two steps. So a copy never ends a wait
//! or a hold by itself. Only the lock table decides this, and all waiting copies get its decision.
//!
//! With `poll`, a call that still waits returns its queue position after a third of the TTL, and the caller calls
//! again.

use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::ids::{Millis, SessionId};
use palisade_core::lease;
use palisade_core::limits::WAIT_MAX;
use palisade_proto::convert::{ErrorName, lock as convert};
use palisade_proto::v1::{self, request::Op, response::Result as ResponseBody};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Api, call};
use crate::error;

const TTL_DEFAULT_MS: u64 = 30_000;
/// The request number of the caller's acquisition. Its session has only this one.
const NUMBER: u64 = 1;
/// A call opens its session at most this often. Each refused copy of the call can close the session once.
const ATTEMPTS_MAX: u32 = 8;
/// How long a call waits for the leader's decision after `wait_ms`. This is enough for an election.
const WAIT_GRACE: Duration = Duration::from_secs(5);

pub(super) async fn lock(
    api: &Api,
    caller: &Caller,
    request: v1::LockRequest,
) -> Result<v1::LockResponse, v1::Error> {
    let arrived = Instant::now();
    let acquire = acquire_request(&request)?;
    for _ in 0..ATTEMPTS_MAX {
        let waiting = Waiting::open(api, caller, &request, arrived).await?;
        match waiting.lock(acquire.clone()).await {
            // A refused copy of this call may have closed the session before this copy used it. If `unlock` has closed it
            // instead, the key doesn't open another one.
            Err(error) if ErrorName::parse(&error.name) == Some(ErrorName::SessionClosed) => {}
            Err(error) if was_not_granted(&error) => {
                // Close the session, so that the caller can use the key again. By now, the key may belong to a newer session
                // in which another copy got the lock. That one must stay.
                let close = v1::CloseSessionRequest { key: request.key.clone(), if_unused: true };
                let _ = api.call(caller, Op::CloseSession(close), None).await;
                return Err(error);
            }
            result => return result,
        }
    }
    Err(error::overloaded())
}

/// Returns the acquire request of a call, and checks it. Otherwise an invalid call would leave an open session.
fn acquire_request(request: &v1::LockRequest) -> Result<v1::AcquireRequest, v1::Error> {
    let v1::LockRequest { wait_ms, wait, .. } = *request;
    if wait && wait_ms > 0 {
        return Err(error::bad_argument("set either `wait` or `wait_ms`, not both"));
    }
    if wait_ms > WAIT_MAX.0 {
        return Err(error::bad_argument(format!(
            "wait_ms must be at most {WAIT_MAX}; to wait longer, set `wait`"
        )));
    }
    let part = v1::LockPart {
        lock: request.lock.clone(),
        mode: request.mode,
        capacity: request.capacity,
        lock_delay_ms: request.lock_delay_ms,
        ..v1::LockPart::default()
    };
    let acquire = v1::AcquireRequest {
        key: request.key.clone(),
        number: NUMBER,
        locks: vec![part],
        wait,
        wait_ms,
        want_sequencer: true,
        metadata: request.metadata.clone(),
        ..v1::AcquireRequest::default()
    };
    // The session ID and the default lock-delay don't matter for this check.
    convert::acquire(SessionId(NUMBER), &acquire, Millis(0))?;
    Ok(acquire)
}

/// Fails with status 410 if the caller no longer holds the lock.
pub(super) async fn renew(
    api: &Api,
    caller: &Caller,
    request: v1::RenewRequest,
) -> Result<v1::RenewResponse, v1::Error> {
    let renew = v1::KeepAliveRequest { key: request.key, number: NUMBER };
    match api.call(caller, Op::KeepAlive(renew), None).await?.result {
        ResponseBody::KeepAlive(v1::KeepAliveResponse { safe_ms, renew_ms }) => {
            Ok(v1::RenewResponse { safe_ms, renew_ms })
        }
        _ => Err(error::internal("the response belongs to another operation")),
    }
}

/// The session of a caller that waits for its lock.
struct Waiting<'a> {
    api: &'a Api,
    caller: &'a Caller,
    request: &'a v1::LockRequest,
    ttl: Duration,
    arrived: Instant,
    /// How long the caller can rely on its lease, counted from `arrived`.
    safe: Duration,
    /// When the last successful renewal was sent, counted from `arrived`.
    sent: Duration,
}

impl<'a> Waiting<'a> {
    /// Opens the session of the caller's key, or renews it if it is open.
    async fn open(
        api: &'a Api,
        caller: &'a Caller,
        request: &'a v1::LockRequest,
        arrived: Instant,
    ) -> Result<Self, v1::Error> {
        let ttl_ms = if request.ttl_ms == 0 { TTL_DEFAULT_MS } else { request.ttl_ms };
        let open =
            v1::OpenSessionRequest { key: request.key.clone(), ttl_ms, client: request.client.clone() };
        let ResponseBody::OpenSession(opened) = api.call(caller, Op::OpenSession(open), None).await?.result
        else {
            return Err(error::internal("the response belongs to another operation"));
        };
        let ttl = Duration::from_millis(opened.ttl_ms);
        // Until its first renewal, a session lives for at most a minute, even if its TTL is longer.
        let safe = lease::safe_for(lease::first_lease(ttl));
        Ok(Self { api, caller, request, ttl, arrived, safe, sent: Duration::ZERO })
    }

    async fn lock(mut self, acquire: v1::AcquireRequest) -> Result<v1::LockResponse, v1::Error> {
        let waits = acquire.wait || acquire.wait_ms > 0;
        let answer = if waits && !self.request.poll {
            self.wait(acquire).await?
        } else {
            self.api.call(self.caller, Op::Acquire(acquire), Some(lease::renew_after(self.ttl))).await?
        };
        if answer.renewed {
            self.renewed(Duration::ZERO);
        }
        match answer.result {
            ResponseBody::Acquire(grant) => Ok(self.response(grant)),
            ResponseBody::Queued(queued) => Ok(v1::LockResponse {
                safe_ms: millis(self.safe),
                // The next call of `lock` also renews the session.
                renew_ms: 0,
                queue_position: queued.queue_position,
                ..v1::LockResponse::default()
            }),
            _ => Err(error::internal("the response belongs to another operation")),
        }
    }

    /// Waits for the grant, and renews the session meanwhile. Stops if the caller disconnects.
    async fn wait(&mut self, acquire: v1::AcquireRequest) -> Result<call::CallResponse, v1::Error> {
        let (api, caller, key) = (self.api, self.caller, &acquire.key);
        let every = lease::renew_after(self.ttl);
        let acquiring = async {
            // If the leader changes, the same request finds its place in the queue again.
            loop {
                match api.call(caller, Op::Acquire(acquire.clone()), None).await {
                    Err(error) if is_transient(&error) => sleep(Duration::from_millis(50)).await,
                    done => return done,
                }
            }
        };
        tokio::pin!(acquiring);
        // The leader ends the wait after `wait_ms`. If it doesn't respond, this node can't know whether the lock was granted.
        let until =
            (!acquire.wait).then(|| Instant::now() + Duration::from_millis(acquire.wait_ms) + WAIT_GRACE);
        loop {
            let next = Instant::now() + every;
            let limit = until.map_or(next, |until| until.min(next));
            if let Ok(answer) = timeout_at(limit, &mut acquiring).await {
                return answer;
            }
            if until.is_some_and(|until| until <= Instant::now()) {
                return Err(error::outcome_unknown());
            }
            let sent = self.arrived.elapsed();
            // Number 0 renews the session although it doesn't hold the lock yet.
            let renew = Op::KeepAlive(v1::KeepAliveRequest { key: key.clone(), number: 0 });
            match timeout(every, api.call(caller, renew, None)).await {
                Ok(Ok(_)) => self.renewed(sent),
                Ok(Err(error)) if !is_transient(&error) => return Err(error),
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    /// Extends the lease after a successful renewal. `sent` is when it was sent, counted from `arrived`.
    fn renewed(&mut self, sent: Duration) {
        self.sent = self.sent.max(sent);
        self.safe = self.safe.max(self.sent + lease::safe_for(self.ttl));
    }

    fn response(&self, grant: v1::Grant) -> v1::LockResponse {
        let part = grant.parts.into_iter().next().unwrap_or_default();
        v1::LockResponse {
            token: part.token,
            safe_ms: millis(self.safe),
            renew_ms: millis(self.sent + lease::renew_after(self.ttl)),
            sequencer: part.sequencer,
            slot: part.slot,
            queue_position: 0,
        }
    }
}

/// Returns whether the error only says that the lock isn't available. The session isn't needed then.
fn was_not_granted(error: &v1::Error) -> bool {
    use ErrorName::{CapacityMismatch, InLockDelay, LimitReached, LockHasWaiters, LockHeld, WaitTimedOut};
    let name = ErrorName::parse(&error.name);
    matches!(
        name,
        Some(CapacityMismatch | InLockDelay | LimitReached | LockHasWaiters | LockHeld | WaitTimedOut)
    )
}

/// Returns whether the same request may succeed later.
fn is_transient(error: &v1::Error) -> bool {
    use ErrorName::{NoQuorum, NotLeader, OutcomeUnknown, Overloaded, RateLimited};
    let name = ErrorName::parse(&error.name);
    matches!(name, Some(NoQuorum | NotLeader | OutcomeUnknown | Overloaded | RateLimited))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
