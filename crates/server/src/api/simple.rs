//! Implements `lock` and `renew`, which scripts and small programs use instead of sessions (docs/use/http.md).
//!
//! `lock` opens a session with the caller's `key`, a secret that the caller has chosen. Then it acquires the lock, always with
//! the same request number. Both steps are idempotent, so the caller can retry a call, even at another node.
//!
//! Because of retries, several *copies* of one call can run at the same time, and any of them can stall between two steps. They
//! share one session and one acquire request. If a copy canceled the request or released the lock, it could take the lock away
//! from a caller that got it through another copy. So only the replicated lock table ends a wait, and all waiting copies get
//! its decision.
//!
//! With `poll`, a call that still waits returns its queue position after a third of the TTL, and the caller calls
//! again.

use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::ids::{Millis, SessionId};
use palisade_core::lease;
use palisade_core::limits::WAIT_MAX;
use palisade_proto::convert::{ErrorName, lock as convert};
use palisade_proto::v1;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Api;
use super::call::{Acquired, CallResponse, OpenedLease};
use crate::error;

const TTL_DEFAULT_MS: u64 = 30_000;
/// The request number of the caller's acquisition. Its session has only this one.
pub(super) const NUMBER: u64 = 1;
/// How many times a call opens its session before it gives up. It must open the session again whenever another copy of the call
/// was refused the lock and has closed the session.
const ATTEMPTS_MAX: u32 = 8;

pub(super) async fn lock(
    api: &Api,
    caller: &Caller,
    request: v1::LockRequest,
) -> Result<v1::LockResponse, v1::Error> {
    let arrived = Instant::now();
    let acquire = acquire_request(&request)?;
    for _ in 0..ATTEMPTS_MAX {
        let attempt = LockAttempt::open(api, caller, &request, arrived).await?;
        match attempt.lock(acquire.clone()).await {
            // Another copy of this call may have been refused the lock, and closed the session before this copy used it. So
            // open it again. If `unlock` has closed the session instead, the next `open` fails, because a key can't be used
            // again after `unlock`.
            Err(error) if ErrorName::parse(&error.name) == Some(ErrorName::SessionClosed) => {}
            Err(error) if was_not_granted(&error) => {
                // Close the session, so that the caller can use the key again. By now, the key may belong to a newer session in
                // which another copy waits or got the lock. `if_unused` leaves such a session open.
                let close = v1::CloseSessionRequest { key: request.key.clone(), if_unused: true };
                let _ = api.call(caller, close).await;
                return Err(error);
            }
            result => return result,
        }
    }
    Err(error::overloaded())
}

/// Builds and validates the acquire request of a call. This happens first, so that an invalid call doesn't leave an open
/// session.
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

/// Renews the lease of the caller's session. Fails with HTTP status 410 if the caller no longer holds the lock.
pub(super) async fn renew(
    api: &Api,
    caller: &Caller,
    request: v1::RenewRequest,
) -> Result<v1::RenewResponse, v1::Error> {
    let renew = v1::KeepAliveRequest { key: request.key, number: NUMBER };
    let v1::KeepAliveResponse { safe_ms, renew_ms } = api.call(caller, renew).await?;
    Ok(v1::RenewResponse { safe_ms, renew_ms })
}

/// One attempt of a `lock` call: an open session, and what the caller may assume about its lease.
///
/// The caller counts `safe_ms` and `renew_ms` from the moment when it sent the call. This node counts them from the later
/// moment `arrived`, so the caller stops too early rather than too late.
struct LockAttempt<'a> {
    api: &'a Api,
    caller: &'a Caller,
    request: &'a v1::LockRequest,
    ttl: Duration,
    /// When the call arrived at this node.
    arrived: Instant,
    /// How long the caller can rely on its lease, counted from `arrived`.
    safe_for: Duration,
    /// When the last successful renewal was sent, counted from `arrived`.
    last_renewal: Duration,
}

impl<'a> LockAttempt<'a> {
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
        let OpenedLease { ttl, safe_for } = api.open_or_renew(caller, open).await?;
        Ok(Self { api, caller, request, ttl, arrived, safe_for, last_renewal: Duration::ZERO })
    }

    async fn lock(mut self, acquire: v1::AcquireRequest) -> Result<v1::LockResponse, v1::Error> {
        let waits = acquire.wait || acquire.wait_ms > 0;
        let answer = if waits && !self.request.poll {
            let CallResponse { result, renewed } = self.wait(acquire).await?;
            CallResponse { result: Acquired::Granted(result), renewed }
        } else {
            self.api.acquire_within(0, self.caller, acquire, lease::renew_after(self.ttl)).await?
        };
        if answer.renewed {
            // The acquire request has renewed the lease. It was sent after `arrived`, so counting from `arrived` is safe.
            self.record_renewal(Duration::ZERO);
        }
        match answer.result {
            Acquired::Granted(grant) => Ok(self.response(grant)),
            Acquired::Queued(queued) => Ok(v1::LockResponse {
                safe_ms: millis(self.safe_for),
                // The caller needs no `renew` while it polls, because its next call of `lock` renews the session.
                renew_ms: 0,
                queue_position: queued.queue_position,
                ..v1::LockResponse::default()
            }),
        }
    }

    /// Waits for the grant, and renews the session meanwhile. Stops if the caller disconnects.
    async fn wait(&mut self, acquire: v1::AcquireRequest) -> Result<CallResponse<v1::Grant>, v1::Error> {
        let (api, caller, key) = (self.api, self.caller, &acquire.key);
        let renew_interval = lease::renew_after(self.ttl);
        let acquiring = async {
            // Repeating the request, for example after a change of the leader, keeps its position in the queue.
            loop {
                match api.call_in(0, caller, acquire.clone()).await {
                    Err(error) if is_transient(&error) => sleep(Duration::from_millis(50)).await,
                    done => return done,
                }
            }
        };
        tokio::pin!(acquiring);
        // The leader ends the wait after `wait_ms`. If it doesn't respond, this node can't know whether the lock was granted.
        let give_up_at = (!acquire.wait)
            .then(|| Instant::now() + Duration::from_millis(acquire.wait_ms) + api.wait_grace());
        loop {
            let next_renewal = Instant::now() + renew_interval;
            let limit = give_up_at.map_or(next_renewal, |give_up_at| give_up_at.min(next_renewal));
            if let Ok(answer) = timeout_at(limit, &mut acquiring).await {
                return answer;
            }
            if give_up_at.is_some_and(|give_up_at| give_up_at <= Instant::now()) {
                return Err(error::outcome_unknown());
            }
            let sent = self.arrived.elapsed();
            // Number 0 skips the check that the acquisition holds its lock, which it doesn't yet.
            let renew = v1::KeepAliveRequest { key: key.clone(), number: 0 };
            match timeout(renew_interval, api.call(caller, renew)).await {
                Ok(Ok(_)) => self.record_renewal(sent),
                Ok(Err(error)) if !is_transient(&error) => return Err(error),
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    /// Updates `safe_for` after a successful renewal. `sent` is when the renewal was sent, counted from `arrived`.
    fn record_renewal(&mut self, sent: Duration) {
        self.last_renewal = self.last_renewal.max(sent);
        self.safe_for = self.safe_for.max(self.last_renewal + lease::safe_for(self.ttl));
    }

    fn response(&self, grant: v1::Grant) -> v1::LockResponse {
        let part = grant.parts.into_iter().next().unwrap_or_default();
        v1::LockResponse {
            token: part.token,
            safe_ms: millis(self.safe_for),
            renew_ms: millis(self.last_renewal + lease::renew_after(self.ttl)),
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
