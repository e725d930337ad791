//! Acquires one lock, or several in one request. [`Client::lock`] and [`Session::lock`](crate::Session::lock) return the
//! [`AcquireBuilder`].

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{LockName, NameError, ResourceName, SessionId, TaskName};
use palisade_core::reply::EndReason;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::driver::{ClientHandle, Command, Dropped, GrantSender, HeldPart, SessionHandle};
use crate::error::{AcquireError, CallError, LostReason, OpenError, RequestedLocks};
use crate::guard::LockGuard;
use crate::guard_set::GuardSet;
use crate::spec::{AcquireSpec, Part, WaitFor};

/// The leader limits the wait, but a change of leader can delay that. So the client counts as well, and gives up this much
/// later. Normally the leader's response arrives first, and no cancel is needed.
const WAIT_GRACE: Duration = Duration::from_millis(500);

/// A request for one slot, whose guard is a [`LockGuard`], or for several, whose guard is a [`GuardSet`]. An ordinary lock has
/// one slot, and a semaphore has one for each possible holder.
#[derive(Debug)]
#[must_use = "the request is only sent when you await it"]
pub struct AcquireBuilder<G = LockGuard> {
    /// An invalid name is reported with the result, so that the caller handles errors in one place.
    owner: Result<Owner, NameError>,
    spec: AcquireSpec,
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
    /// The lock gets its own session, which ends with the guard. Once its local lease has ended, the lock stays lost. If you
    /// need many locks per second, use [`Client::open_session`]: that halves the number of log entries.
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

    /// Waits for at most this time, up to a day. Then `acquire` returns [`AcquireError::TimedOut`], at most about 0.5 s late,
    /// even if the cluster doesn't respond. Less than 1 ms is the same as [`AcquireBuilder::try_now`].
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.spec.wait = if limit.as_millis() == 0 { WaitFor::Nothing } else { WaitFor::Limited(limit) };
        self
    }

    /// Waits in the queue as long as the session lives. This is the default.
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

    /// Ends the hold after this time: 1 s to 30 days. It counts from the first progress report, which the client sends before
    /// it returns the guard. The hold then ends as `overdue`, with a lock-delay. The session stays.
    pub fn hold_max(mut self, limit: Duration) -> Self {
        self.spec.hold_max = Some(limit);
        self
    }

    /// Ends the hold if [`LockGuard::report_progress`] isn't called for this time: 1 s to 30 days. It then ends as `overdue`,
    /// with a lock-delay. The session stays.
    pub fn progress_timeout(mut self, interval: Duration) -> Self {
        self.spec.progress_timeout = Some(interval);
        self
    }

    /// Sets a text that others can read about the holder, for example its address: up to 4 KiB.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.spec.metadata = metadata.into();
        self
    }

    /// Names the task that waits. A request that would complete a deadlock of named tasks fails.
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
            // Without the box, the larger future would also be copied for each request of an existing session.
            Owner::NewSession(client) => Box::pin(wait_in_new_session(client, spec, deadline)).await,
        }
    }
}

impl AcquireBuilder {
    /// Changes the only part. A request for one slot has no others.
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

    /// Sets the number of slots of a semaphore. It must be the same for all its users. The guard has one of them.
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
    /// Sends the request and waits until all slots are free. They are granted together, under one token. A shared lock that
    /// others already hold keeps their token.
    ///
    /// While the request waits, it holds nothing, but all requests behind it in any of its queues wait as well. So limit the
    /// wait.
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

/// Returns `None` if there is a deadline, and it passes first.
async fn until<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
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
    // Dropping `grant` cancels the request in the background. If the lock was granted in this moment, it is released.
    let grant = wait_for_grant(session, spec, lock.clone());
    until(deadline, grant).await.unwrap_or(Err(AcquireError::TimedOut { lock }))
}

/// Opens a session for this request alone, and waits for the grant.
async fn wait_in_new_session(
    client: Client,
    spec: AcquireSpec,
    deadline: Option<Instant>,
) -> Result<GuardSet, AcquireError> {
    let mut has_waited = false;
    loop {
        let session = match until(deadline, client.open(client.new_key())).await {
            // The cluster was reachable before, so a standby continues to wait for it.
            Some(Err(OpenError::Unavailable { .. })) if has_waited => continue,
            Some(opened) => opened?,
            // A job that skips its work after a timeout must notice that it never reached the cluster.
            None => {
                let last = client.handle.settings.connector.last_failure();
                return Err(AcquireError::Unreachable {
                    last: last.unwrap_or_else(|| "no response".to_owned()),
                });
            }
        };
        has_waited = true;
        match wait_in_session(session.clone(), spec.clone(), deadline).await {
            // The process was paused or cut off while it waited. Its work hasn't begun, so it can queue again.
            Err(AcquireError::SessionLost(LostReason::Ended(EndReason::Expired) | LostReason::Unknown)) => {}
            Err(error) => return Err(error),
            Ok(granted) => {
                session.shared.end_with_lease();
                return Ok(granted);
            }
        }
    }
}

/// Passes the request to the client's task, and waits for the grant. Dropping the future cancels the request.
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
    // The task never grants an empty list.
    GuardSet::new(granted?).ok_or(AcquireError::ClientClosed)?.ready(locks).await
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
        // After this, the task can no longer send a grant. A grant that it has already sent is released here.
        response.close();
        match response.try_recv() {
            Ok(Ok(parts)) => parts.iter().for_each(|part| part.release()),
            Ok(Err(_)) | Err(_) => self.client.clean_up(Dropped::Wait(self.session)),
        }
    }
}
