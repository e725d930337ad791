//! Acquires one lock, or several in one request. [`Client::lock`] and [`Session::lock`](crate::Session::lock) return the
//! [`AcquireBuilder`].
//!
//! Awaiting the builder passes the request to the client's background task (`driver`), which sends it, repeats it if needed, and
//! returns the grant. Read `acquire_all` first.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{LockName, NameError, ResourceName, SessionId, TaskName};
use palisade_core::reply::EndReason;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::driver::spec::{AcquireSpec, Part, WaitFor};
use crate::driver::{ClientHandle, Command, Dropped, GrantSender, HeldPart, SessionHandle};
use crate::error::{AcquireError, CallError, LostReason, OpenError, RequestedLocks};
use crate::holding::guard::LockGuard;
use crate::holding::guard_set::GuardSet;

/// The leader ends a wait when its timeout has passed, but a change of leader can delay that. So the client has its own timer,
/// which fires this long after the timeout. Normally the leader's response arrives first, and the client doesn't have to cancel
/// the request.
const WAIT_GRACE: Duration = Duration::from_millis(500);

/// A request for one slot, whose guard is a [`LockGuard`], or for several, whose guard is a [`GuardSet`]. An ordinary lock has
/// one slot, and a semaphore has one for each possible holder.
#[derive(Debug)]
#[must_use = "the request is only sent when you await it"]
pub struct AcquireBuilder<G = LockGuard> {
    /// `Err` if `Client::lock` got an invalid lock name. The error is only returned when the request is awaited, so that the
    /// caller handles all errors in one place.
    owner: Result<Owner, NameError>,
    pub(crate) spec: AcquireSpec,
    guard: PhantomData<fn() -> G>,
}

/// The session that will hold the locks of a request.
#[derive(Debug)]
enum Owner {
    Session(Arc<SessionHandle>),
    NewSession(Client),
}

impl Client {
    /// Prepares a request for a lock. Await it to get the [`LockGuard`].
    ///
    /// The lock gets its own session, which ends with the guard. If keepalives fail until the local lease ends, the lock is
    /// lost for good, even if the cluster becomes reachable again.
    ///
    /// If you need many locks per second, share one session from [`Client::open_session`]. That halves the number of log
    /// entries, because no session is opened and closed for each lock.
    pub fn lock(&self, name: &str) -> AcquireBuilder {
        let (owner, parts) = match LockName::new(name) {
            Ok(lock) => (Ok(Owner::NewSession(self.clone())), vec![lock.into()]),
            Err(error) => (Err(error), Vec::new()),
        };
        AcquireBuilder { owner, spec: AcquireSpec::new(parts), guard: PhantomData }
    }
}

impl<G> AcquireBuilder<G> {
    pub(crate) fn new(session: Arc<SessionHandle>, parts: Vec<Part>) -> Self {
        Self { owner: Ok(Owner::Session(session)), spec: AcquireSpec::new(parts), guard: PhantomData }
    }

    /// Waits for this time, up to a day. Then `acquire` returns [`AcquireError::TimedOut`]: never early, and at most about 0.5 s
    /// late, even if the cluster doesn't respond. If `Client::lock` couldn't even open its session in this time, the error is
    /// `Unreachable`. Less than 1 ms is the same as [`AcquireBuilder::try_now`].
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.spec.wait = if limit.as_millis() == 0 { WaitFor::Nothing } else { WaitFor::Limited(limit) };
        self
    }

    /// Waits in the queue as long as the session lives. This is the default. If the session of `Client::lock` expires during
    /// the wait, the client opens a new one and queues again.
    pub fn wait_indefinitely(mut self) -> Self {
        self.spec.wait = WaitFor::Session;
        self
    }

    /// Fails immediately if the lock is not free.
    pub fn try_now(mut self) -> Self {
        self.spec.wait = WaitFor::Nothing;
        self
    }

    /// Requests sequencers (signed proofs of the grant) with the grant. Otherwise `LockGuard::sequencer` needs another request.
    pub fn with_sequencer(mut self) -> Self {
        self.spec.with_sequencer = true;
        self
    }

    /// Ends the hold after this time: 1 s to 30 days. A lock-delay follows, because the work may still run. The time counts from
    /// the first progress report, which the client sends by itself before it returns the guard.
    ///
    /// A lock from [`Client::lock`] is then lost for good. A session that you opened yourself keeps its other locks.
    pub fn hold_max(mut self, limit: Duration) -> Self {
        self.spec.hold_max = Some(limit);
        self
    }

    /// Ends the hold if [`LockGuard::report_progress`] isn't called for this time: 1 s to 30 days. The end reason is `overdue`,
    /// a lock-delay follows, and the session stays open.
    pub fn progress_timeout(mut self, interval: Duration) -> Self {
        self.spec.progress_timeout = Some(interval);
        self
    }

    /// Sets a text that others can read about the holder, for example its address: up to 4 KiB.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.spec.metadata = metadata.into();
        self
    }

    /// Names the thread or task that makes this request, for deadlock detection. If named tasks would wait for each other's
    /// locks, the request that completes the cycle fails.
    pub fn task(mut self, task: TaskName) -> Self {
        self.spec.task = Some(task);
        self
    }

    async fn acquire_all(self) -> Result<GuardSet, AcquireError> {
        let Self { owner, spec, guard: PhantomData } = self;
        let owner = owner.map_err(|error| AcquireError::BadArgument { message: error.to_string() })?;
        spec.check()?;
        let deadline = match spec.wait {
            WaitFor::Limited(limit) => Some(Instant::now() + limit + WAIT_GRACE),
            WaitFor::Nothing | WaitFor::Session => None,
        };
        match owner {
            Owner::Session(session) => wait_in_session(session, spec, deadline).await,
            // This future is much larger than the one above. Without the box, it would enlarge the future of `acquire_all`, and
            // requests in an existing session would have to copy those bytes too.
            Owner::NewSession(client) => Box::pin(wait_in_new_session(client, spec, deadline)).await,
        }
    }
}

impl AcquireBuilder {
    /// Changes the options of the requested lock. This kind of builder has exactly one `Part`, or none if the name was invalid.
    fn change_part(mut self, change: impl FnOnce(Part) -> Part) -> Self {
        if let Some(part) = self.spec.parts.pop() {
            self.spec.parts.push(change(part));
        }
        self
    }

    /// Shares the lock with other shared holders. All have the same token, so a resource can't tell them apart.
    pub fn shared(self) -> Self {
        self.change_part(Part::shared)
    }

    /// Makes the lock a semaphore with this number of slots. All users of the lock must pass the same number. The guard holds
    /// one of the slots.
    pub fn capacity(self, capacity: u32) -> Self {
        self.change_part(|part| part.capacity(capacity))
    }

    /// Acquires this number of slots, all or none. Each has its own guard in the set.
    pub fn slots(self, slots: u32) -> AcquireBuilder<GuardSet> {
        let Self { owner, spec, guard: PhantomData } = self.change_part(|part| part.slots(slots));
        AcquireBuilder { owner, spec, guard: PhantomData }
    }

    /// See [`Part::lock_delay`].
    pub fn lock_delay(self, delay: Duration) -> Self {
        self.change_part(|part| part.lock_delay(delay))
    }

    /// See [`Part::fenced_by`].
    pub fn fenced_by(self, resources: impl IntoIterator<Item = ResourceName>) -> Self {
        self.change_part(|part| part.fenced_by(resources))
    }

    /// Sends the request and waits for the lock. Dropping the future cancels the request, whatever its state.
    ///
    /// # Errors
    ///
    /// See [`AcquireError`].
    pub async fn acquire(self) -> Result<LockGuard, AcquireError> {
        Ok(self.acquire_all().await?.into_first())
    }
}

impl AcquireBuilder<GuardSet> {
    /// Sends the request and waits until all requested slots are free. They are granted together, under one token. A shared lock
    /// that others already hold keeps their token.
    ///
    /// While the request waits, it holds none of the locks. But it has a position in the queue of each, so later requests for
    /// any of them wait too, even if that lock is free. Set a timeout to limit this.
    ///
    /// # Errors
    ///
    /// See [`AcquireError`].
    pub async fn acquire(self) -> Result<GuardSet, AcquireError> {
        self.acquire_all().await
    }
}

impl IntoFuture for AcquireBuilder<LockGuard> {
    type Output = Result<LockGuard, AcquireError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}

impl IntoFuture for AcquireBuilder<GuardSet> {
    type Output = Result<GuardSet, AcquireError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}

/// Awaits `future`. Returns `None` if there is a deadline, and it passes first.
async fn with_deadline<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

async fn wait_in_session(
    session: Arc<SessionHandle>,
    spec: AcquireSpec,
    deadline: Option<Instant>,
) -> Result<GuardSet, AcquireError> {
    let lock = spec.requested_locks();
    let Some(deadline) = deadline else { return wait_for_grant(session, spec, lock).await };
    // Dropping `grant` cancels the request in the background. If the lock was granted in this moment, it is released.
    let grant = wait_until(session, spec, deadline - WAIT_GRACE);
    timeout_at(deadline, grant).await.unwrap_or(Err(AcquireError::TimedOut { lock }))
}

/// Queues again if the leader ends the wait before `end`. The leader's clock can run faster than ours.
async fn wait_until(
    session: Arc<SessionHandle>,
    mut spec: AcquireSpec,
    end: Instant,
) -> Result<GuardSet, AcquireError> {
    loop {
        let result = wait_for_grant(session.clone(), spec.clone(), spec.requested_locks()).await;
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() || !matches!(result, Err(AcquireError::TimedOut { .. })) {
            return result;
        }
        spec.wait = WaitFor::Limited(left.max(Duration::from_millis(1)));
    }
}

/// Opens a session for this request alone, and waits for the grant.
async fn wait_in_new_session(
    client: Client,
    spec: AcquireSpec,
    deadline: Option<Instant>,
) -> Result<GuardSet, AcquireError> {
    let mut had_session = false;
    loop {
        let session = match with_deadline(deadline, client.open(client.new_key())).await {
            // An earlier session expired in the queue, so the endpoints are right and the cluster is only down for now. Keep
            // trying, so that a standby process that waits for the lock survives the outage.
            Some(Err(OpenError::Unavailable { .. })) if had_session => continue,
            Some(Err(OpenError::Unavailable { .. }))
                if spec.is_job && matches!(spec.wait, WaitFor::Limited(_)) =>
            {
                continue;
            }
            Some(opened) => opened?,
            // This isn't `TimedOut`, because callers take that to mean that somebody else holds the lock. A job would then skip
            // its work and never notice that the cluster is unreachable.
            None => {
                let last = client.handle.settings.connector.last_failure(&client.handle.host.net);
                return Err(AcquireError::Unreachable {
                    last: last.unwrap_or_else(|| "no response".to_owned()),
                });
            }
        };
        had_session = true;
        match wait_in_session(session.clone(), spec.clone(), deadline).await {
            // The session expired while the request waited, because the process was paused or cut off from the cluster. The
            // caller hasn't begun its work, so it is safe to queue again with a new session.
            Err(AcquireError::SessionLost(LostReason::Ended(EndReason::Expired) | LostReason::Unknown)) => {}
            Err(error) => return Err(error),
            Ok(granted) => {
                if let Some(end) =
                    granted.guards().find_map(|guard| guard.held.acquisition.deadlines.hold_end())
                {
                    session.shared.end_with_hold(end);
                }
                session.shared.end_with_lease();
                return Ok(granted);
            }
        }
    }
}

/// Passes the request to the client's background task, and waits for the grant. Dropping the future cancels the request.
async fn wait_for_grant(
    session: Arc<SessionHandle>,
    spec: AcquireSpec,
    locks: RequestedLocks,
) -> Result<GuardSet, AcquireError> {
    let (client, id) = (session.client.clone(), session.shared.id());
    let (reply, response): (GrantSender, _) = oneshot::channel();
    client.send(Command::Acquire { session, spec, reply }).await.map_err(|error| match error {
        CallError::SessionLost(reason) => AcquireError::SessionLost(reason),
        // The request never left this process.
        CallError::Unavailable { .. } => AcquireError::Unavailable { lock: locks.clone() },
        CallError::Refused { .. } | CallError::ClientClosed => AcquireError::ClientClosed,
    })?;
    let mut pending = PendingGrant { response: Some(response), client, session: id };
    let granted = match &mut pending.response {
        Some(response) => response.await.unwrap_or(Err(AcquireError::ClientClosed)),
        None => Err(AcquireError::ClientClosed),
    };
    pending.response = None;
    // `GuardSet::new` only fails for an empty list, which the background task never sends.
    GuardSet::new(granted?).ok_or(AcquireError::ClientClosed)?.wait_until_usable(locks).await
}

/// A caller that waits for a grant. If it is dropped before the response, the request is cancelled.
struct PendingGrant {
    /// `None` after the response was received.
    response: Option<oneshot::Receiver<Result<Vec<Arc<HeldPart>>, AcquireError>>>,
    client: Arc<ClientHandle>,
    session: SessionId,
}

impl Drop for PendingGrant {
    fn drop(&mut self) {
        let Some(mut response) = self.response.take() else { return };
        // After `close`, the background task can no longer send a grant. If it has already sent one, the locks are released
        // here. Otherwise the task is told to cancel the request.
        response.close();
        match response.try_recv() {
            Ok(Ok(parts)) => parts.iter().for_each(|part| part.release()),
            Ok(Err(_)) | Err(_) => self.client.clean_up(Dropped::Wait(self.session)),
        }
    }
}
