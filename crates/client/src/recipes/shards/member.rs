//! Keeps one member of a group at its share of the shards. Start with `Member::balance`.
//!
//! A member below its share waits in the queue of the semaphore, so it gets a shard at the moment when another member releases it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::failures::{Failures, Outcome, Rests};
use super::group::{Group, INTERVAL, Observer};
use super::roster::Target;
use super::{Shard, SharedOutcome};
use crate::driver::HeldPart;
use crate::error::{AcquireError, LostReason};
use crate::holding::guard::LockGuard;
use crate::holding::session::Session;

/// The capacity of `GROUP/members`. It is the same in all clients.
const MEMBERS_MAX: u32 = 1_000;
/// A member with open requests or older work keeps a failed shard until this time after its grant. A request gets the lowest
/// free shard, so one bad shard could otherwise use up the requests of all members.
const FAILED_HOLD: Duration = Duration::from_secs(3);
/// A member that leaves waits this long for the cluster to confirm that.
const CLOSE_MAX: Duration = Duration::from_secs(4);

type Sender = mpsc::Sender<Result<Shard, AcquireError>>;

/// Why a member gives up all its shards, although the cluster hasn't refused it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Departure {
    /// It has lost its seat, or the program has dropped it.
    Unseated,
    /// It gets no work done, and another member does.
    Failing,
}

/// A shard that the program has.
struct Owned {
    held: Arc<HeldPart>,
    _guard: Arc<LockGuard>,
    /// The channel closes when the program drops the shard.
    is_leaving: watch::Sender<bool>,
    leaving_since: Option<Instant>,
    granted: Instant,
    outcome: SharedOutcome,
}

/// A member with one session.
pub(super) struct Member {
    group: Arc<Group>,
    session: Session,
    /// The slot in `GROUP/members`. It is `None` once the member leaves.
    seat: Option<LockGuard>,
    observer: Option<Observer>,
    target: Target,
    failures: Failures,
    /// The oldest comes first.
    owned: Vec<Owned>,
    dropped: Arc<Notify>,
    requests: JoinSet<Result<LockGuard, AcquireError>>,
    /// Those of `requests` that are still wanted.
    wanted: Vec<AbortHandle>,
    paused_until: Instant,
}

impl Member {
    pub(super) async fn join(group: Arc<Group>) -> Result<Self, AcquireError> {
        let session = group.client.open_session().await?;
        session.handle.shared.end_with_lease();
        let request = group.request(&session, &group.members, MEMBERS_MAX).metadata(group.count.to_string());
        let seat = request.try_now().await.map_err(|error| match error.is_timeout() {
            true => {
                AcquireError::Limit { limit: MEMBERS_MAX.into(), message: "the group is full".to_owned() }
            }
            false => error,
        })?;
        let mut observer = Observer::new(group.clone(), session.clone(), seat.token().get());
        let target = match observer.look(0, None).await {
            Ok(view) => view.map(|view| view.target).unwrap_or_default(),
            Err(error) => {
                // The program may exit on the error. A failure here only means that the seat expires.
                let _ = timeout(CLOSE_MAX, session.close()).await;
                return Err(error);
            }
        };
        Ok(Self {
            group,
            session,
            seat: Some(seat),
            observer: Some(observer),
            target,
            failures: Failures::default(),
            owned: Vec::new(),
            dropped: Arc::default(),
            requests: JoinSet::new(),
            wanted: Vec::new(),
            paused_until: Instant::now(),
        })
    }

    /// Sends the shards of this member to the program, until it drops the receiver or the cluster refuses the member.
    pub(super) async fn run(mut self, sender: Sender) {
        let group = self.group.clone();
        let mut rests = Rests::default();
        loop {
            let result = self.keep_share(&sender).await;
            if let Err(error) = &result {
                // The channel has room, unless the program has stopped reading it.
                let _ = sender.try_send(Err(error.clone()));
            }
            self.hand_over_all(&sender, result.is_ok()).await;
            let Ok(departure) = result else { return };
            if sender.is_closed() {
                return;
            }
            let returning = async {
                match departure {
                    Departure::Unseated => {
                        tracing::warn!(lock = %group.members, "this process is no longer a member, so it joins again");
                    }
                    Departure::Failing => group.rest(rests.begin(Instant::now())).await,
                }
                join_again(&group).await
            };
            self = tokio::select! {
                joined = returning => match joined {
                    Ok(member) => member,
                    Err(error) => return drop(sender.try_send(Err(error))),
                },
                () = sender.closed() => return,
            };
        }
    }

    /// Returns when the member has lost its seat or must leave.
    async fn keep_share(&mut self, sender: &Sender) -> Result<Departure, AcquireError> {
        let (Some(seat), Some(mut observer)) = (&self.seat, self.observer.take()) else {
            return Ok(Departure::Unseated);
        };
        let mut lost = Box::pin(seat.suspended());
        loop {
            if let Err(departure) = self.balance_until(sleep(INTERVAL), &mut lost, sender).await? {
                return Ok(departure);
            }
            let looking = observer.look(self.owned.len(), self.failures.take_suspicion());
            match self.balance_until(looking, &mut lost, sender).await? {
                Err(departure) => return Ok(departure),
                Ok(view) => match view? {
                    Some(view) if view.has_better_member => return Ok(Departure::Failing),
                    Some(view) => self.target = view.target,
                    None => {}
                },
            }
        }
    }

    /// Accepts and releases shards until `task` has its result, or until the member must leave.
    async fn balance_until<T>(
        &mut self,
        task: impl Future<Output = T>,
        lost: &mut (impl Future + Unpin),
        sender: &Sender,
    ) -> Result<Result<T, Departure>, AcquireError> {
        let mut task = std::pin::pin!(task);
        loop {
            self.balance();
            tokio::select! {
                biased;
                () = sender.closed() => return Ok(Err(Departure::Unseated)),
                _ = &mut *lost => return Ok(Err(Departure::Unseated)),
                result = &mut task => return Ok(Ok(result)),
                // A request that `balance` has aborted has no result.
                Some(ended) = self.requests.join_next_with_id() => if let Ok((id, granted)) = ended {
                    self.wanted.retain(|request| request.id() != id);
                    self.accept(granted, sender)?;
                },
                () = self.dropped.notified() => {}
                () = sleep(INTERVAL / 4) => {}
            }
        }
    }

    /// Forgets the shards that the program has dropped, and pauses after work that has ended by itself.
    fn note_ended_work(&mut self, now: Instant) {
        let is_waiting = !self.wanted.is_empty();
        let working = self.owned.iter().filter(|shard| !shard.is_leaving.is_closed());
        let oldest_working = working.map(|shard| shard.held.token).min();
        let is_over = |shard: &mut Owned| {
            let has_failed = !matches!(shard.outcome.get(), Some(Outcome::Stopped | Outcome::Succeeded));
            let stays = has_failed
                && (is_waiting || oldest_working.is_some_and(|oldest| oldest < shard.held.token))
                && shard.leaving_since.is_none()
                && now < shard.granted + FAILED_HOLD;
            shard.is_leaving.is_closed() && !stays
        };
        let ended: Vec<Owned> = self.owned.extract_if(.., is_over).collect();
        let oldest_running = self.owned.first().map(|shard| shard.held.token.get());
        for shard in ended {
            // A member that still waits for shards hasn't had its chance yet.
            let outcome = shard.outcome.get().copied().filter(|_| !is_waiting).unwrap_or(Outcome::Stopped);
            let pause =
                self.failures.note(shard.held.token.get(), outcome, now - shard.granted, oldest_running);
            if shard.leaving_since.is_none() {
                self.paused_until = self.paused_until.max(now + pause);
            }
        }
    }

    /// Asks for the surplus shards back, and requests the missing ones.
    fn balance(&mut self) {
        let now = Instant::now();
        self.note_ended_work(now);
        let mut kept = 0;
        for shard in &mut self.owned {
            if shard.leaving_since.is_none() && kept < self.target.kept && shard.held.remaining().is_some() {
                kept += 1;
                continue;
            }
            shard.is_leaving.send_replace(true);
            if now >= *shard.leaving_since.get_or_insert(now) + self.group.handover_timeout {
                abandon(&self.session, &shard.held);
            }
        }
        let missing = self.target.wanted.saturating_sub(kept);
        self.wanted.drain(missing.min(self.wanted.len())..).for_each(|surplus| surplus.abort());
        while self.wanted.len() < missing && now >= self.paused_until {
            let request = self.group.request(&self.session, &self.group.shards, self.group.count);
            self.wanted.push(self.requests.spawn(request.with_sequencer().acquire()));
        }
    }

    fn accept(
        &mut self,
        granted: Result<LockGuard, AcquireError>,
        sender: &Sender,
    ) -> Result<(), AcquireError> {
        let kept = self.owned.iter().filter(|shard| shard.leaving_since.is_none()).count();
        match granted {
            Ok(guard) if kept < self.target.wanted => {
                let (is_leaving, receiver) = watch::channel(false);
                let outcome = SharedOutcome::default();
                self.failures.note_grant(guard.token().get());
                let guard = Arc::new(guard);
                self.owned.push(Owned {
                    _guard: guard.clone(),
                    held: guard.held.clone(),
                    is_leaving,
                    leaving_since: None,
                    granted: Instant::now(),
                    outcome: outcome.clone(),
                });
                let shard = Shard { guard, is_leaving: receiver, outcome, dropped: self.dropped.clone() };
                // If the program has stopped reading, this drops the shard, which releases it.
                let _ = sender.try_send(Ok(shard));
            }
            Ok(_surplus) => {}
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "could not acquire a shard");
                self.paused_until = self.paused_until.max(Instant::now() + INTERVAL);
            }
        }
        Ok(())
    }

    /// Waits until the program has dropped all shards, and ends the session. Unless the member `may_return`, it only waits while it
    /// has a lease.
    async fn hand_over_all(&mut self, sender: &Sender, may_return: bool) {
        // The others can begin to wait for the shards.
        self.seat = None;
        self.target = Target::default();
        self.requests = JoinSet::new();
        loop {
            self.balance();
            let gives_up = self.session.remaining().is_none() && (!may_return || sender.is_closed());
            if self.owned.is_empty() || gives_up {
                break;
            }
            // Whatever ends the wait, the next round looks at all shards.
            let _ = timeout(INTERVAL / 4, self.dropped.notified()).await;
        }
        // After a loss, the session must expire, so that the lock-delay follows.
        if self.session.remaining().is_some() {
            let _ = timeout(CLOSE_MAX, self.session.clone().close()).await;
        }
    }
}

/// Stops the renewals, because the program keeps a shard that is leaving.
fn abandon(session: &Session, shard: &HeldPart) {
    if session.remaining().is_some() {
        session.handle.shared.report(crate::SessionState::Lost(LostReason::LeaseEnded));
        tracing::warn!(lock = %shard.lock, slot = %shard.slot, "a shard wasn't handed over in time, so all are lost");
    }
}

async fn join_again(group: &Arc<Group>) -> Result<Member, AcquireError> {
    loop {
        sleep(INTERVAL).await;
        match Member::join(group.clone()).await {
            Err(error) if !is_final(&error) => tracing::warn!(%error, "could not join the group"),
            result => return result,
        }
    }
}

/// Returns whether another attempt would fail in the same way.
fn is_final(error: &AcquireError) -> bool {
    matches!(
        error,
        AcquireError::CapacityMismatch { .. }
            | AcquireError::LockDelayOutOfRange { .. }
            | AcquireError::PermissionDenied { .. }
            | AcquireError::BadArgument { .. }
            | AcquireError::Refused { .. }
            | AcquireError::ClientClosed
    )
}
