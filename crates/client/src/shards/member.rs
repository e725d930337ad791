//! Keeps one member of a group at its share of the shards. Start with `Member::balance`.
//!
//! A member below its share waits in the queue of the semaphore, so it gets a shard at the moment when another member releases it.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_proto::v1;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::Shard;
use crate::client::Client;
use crate::driver::HeldPart;
use crate::error::{AcquireError, CallError, LostReason, RequestedLocks};
use crate::guard::LockGuard;
use crate::lock::AcquireBuilder;
use crate::session::Session;

/// The capacity of `GROUP/members`. It is the same in all clients.
const MEMBERS_MAX: u32 = 1_000;
/// The time between two reads of the members. It is also the pause after a failure, and after work that has ended early.
const INTERVAL: Duration = Duration::from_secs(1);
/// A member that leaves waits this long for the cluster to confirm that.
const CLOSE_MAX: Duration = Duration::from_secs(4);

type Sender = mpsc::Sender<Result<Shard, AcquireError>>;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) client: Client,
    pub(super) members: LockName,
    pub(super) shards: LockName,
    pub(super) count: u32,
    pub(super) lock_delay: Option<Duration>,
    pub(super) handover_timeout: Duration,
}

impl Group {
    fn request(&self, session: &Session, lock: &LockName, capacity: u32) -> AcquireBuilder {
        let request = session.lock(lock.clone()).capacity(capacity);
        if let Some(delay) = self.lock_delay { request.lock_delay(delay) } else { request }
    }

    /// Returns the share of the member with this token, or `None` if the cluster has no such member or doesn't respond.
    async fn read_share(self: Arc<Self>, token: u64, after: Duration) -> Result<Option<usize>, AcquireError> {
        sleep(after).await;
        match self.client.get_lock(&self.members).await {
            Ok(members) => self.share_of(&members, token),
            Err(CallError::Refused { name, message }) => Err(AcquireError::Refused { name, message }),
            Err(CallError::ClientClosed) => Err(AcquireError::ClientClosed),
            Err(CallError::Unavailable { .. } | CallError::SessionLost(_)) => Ok(None),
        }
    }

    /// Each member has its count as metadata, and that of the oldest one is right. The others ignore a member with a wrong
    /// count, so it costs them no shard.
    fn share_of(&self, members: &v1::Lock, token: u64) -> Result<Option<usize>, AcquireError> {
        let holders = members.slots.iter().filter_map(|slot| slot.held.as_ref()?.holders.first());
        let mut counts: Vec<(u64, u32)> =
            holders.map(|holder| (holder.token, holder.metadata.parse().unwrap_or(self.count))).collect();
        counts.sort_unstable();
        if let Some(&(_, count)) = counts.first().filter(|(_, count)| *count != self.count) {
            let message = format!("the group has {count} shards, but this member expects {}", self.count);
            let lock = RequestedLocks(vec![self.shards.clone()]);
            return Err(AcquireError::CapacityMismatch { lock, capacity: count.into(), message });
        }
        counts.retain(|(_, count)| *count == self.count);
        let rank = counts.iter().position(|(member, _)| *member == token);
        Ok(rank.map(|rank| share(self.count as usize, counts.len(), rank)))
    }
}

/// Returns the number of shards of a member. The oldest member has rank 0. A join raises no share, and a departure lowers none.
fn share(count: usize, members: usize, rank: usize) -> usize {
    count / members + usize::from(rank < count % members)
}

/// A shard that the program has.
struct Owned {
    held: Arc<HeldPart>,
    /// The channel closes when the program drops the shard.
    is_leaving: watch::Sender<bool>,
    leaving_since: Option<Instant>,
}

/// A member with one session.
pub(super) struct Member {
    group: Arc<Group>,
    session: Session,
    /// The slot in `GROUP/members`. It is `None` once the member leaves.
    seat: Option<LockGuard>,
    share: usize,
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
        let share = match group.clone().read_share(seat.token().get(), Duration::ZERO).await {
            Ok(share) => share.unwrap_or(0),
            Err(error) => {
                // The program may exit on the error. A failure here only means that the seat expires.
                let _ = timeout(CLOSE_MAX, session.close()).await;
                return Err(error);
            }
        };
        let (owned, dropped, requests, wanted) = Default::default();
        let paused_until = Instant::now();
        Ok(Self { group, session, seat: Some(seat), share, owned, dropped, requests, wanted, paused_until })
    }

    /// Sends the shards of this member to the program, until it drops the receiver or the cluster refuses the member.
    pub(super) async fn run(mut self, sender: Sender) {
        let group = self.group.clone();
        let mut result = self.keep_share(&sender).await;
        loop {
            if let Err(error) = &result {
                // The channel has room, unless the program has stopped reading it.
                let _ = sender.try_send(Err(error.clone()));
            }
            self.hand_over_all(&sender, result.is_ok()).await;
            if result.is_err() || sender.is_closed() {
                return;
            }
            tracing::warn!(lock = %group.members, "this process is no longer a member, so it joins again");
            self = tokio::select! {
                joined = join_again(&group) => match joined {
                    Ok(member) => member,
                    Err(error) => return drop(sender.try_send(Err(error))),
                },
                () = sender.closed() => return,
            };
            result = self.keep_share(&sender).await;
        }
    }

    /// Returns when the member has lost its seat or must leave.
    async fn keep_share(&mut self, sender: &Sender) -> Result<(), AcquireError> {
        let Some(seat) = &self.seat else { return Ok(()) };
        let (token, mut lost) = (seat.token().get(), Box::pin(seat.suspended()));
        let mut reading = Box::pin(self.group.clone().read_share(token, INTERVAL));
        loop {
            self.balance();
            tokio::select! {
                biased;
                () = sender.closed() => return Ok(()),
                _ = &mut lost => return Ok(()),
                share = &mut reading => {
                    self.share = share?.unwrap_or(self.share);
                    reading.set(self.group.clone().read_share(token, INTERVAL));
                }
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

    /// Asks for the surplus shards back, and requests the missing ones.
    fn balance(&mut self) {
        let now = Instant::now();
        for ended in self.owned.extract_if(.., |shard| shard.is_leaving.is_closed()) {
            if ended.leaving_since.is_none() {
                self.paused_until = now + INTERVAL;
            }
        }
        let mut kept = 0;
        for shard in &mut self.owned {
            if shard.leaving_since.is_none() && kept < self.share && shard.held.remaining().is_some() {
                kept += 1;
                continue;
            }
            shard.is_leaving.send_replace(true);
            if now >= *shard.leaving_since.get_or_insert(now) + self.group.handover_timeout {
                abandon(&self.session, &shard.held);
            }
        }
        let missing = self.share - kept;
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
            Ok(guard) if kept < self.share => {
                let (is_leaving, receiver) = watch::channel(false);
                self.owned.push(Owned { held: guard.held.clone(), is_leaving, leaving_since: None });
                // If the program has stopped reading, this drops the shard, which releases it.
                let _ =
                    sender.try_send(Ok(Shard { guard, is_leaving: receiver, dropped: self.dropped.clone() }));
            }
            Ok(_surplus) => {}
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "could not acquire a shard");
                self.paused_until = Instant::now() + INTERVAL;
            }
        }
        Ok(())
    }

    /// Waits until the program has dropped all shards, and ends the session. Unless the member `may_return`, it only waits while it
    /// has a lease.
    async fn hand_over_all(&mut self, sender: &Sender, may_return: bool) {
        // The others can begin to wait for the shards.
        (self.seat, self.share, self.requests) = (None, 0, JoinSet::new());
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn shares_are_those_of_the_other_clients() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors.json");
        let vectors: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        for case in vectors["shares"]["cases"].as_array().unwrap() {
            let (count, members) =
                (case["count"].as_u64().unwrap(), case["shares"].as_array().unwrap().len());
            let shares: Vec<usize> = (0..members).map(|rank| share(count as usize, members, rank)).collect();
            assert_eq!(json!(shares), case["shares"]);
        }
    }

    #[test]
    fn a_join_raises_no_share_and_a_departure_lowers_none() {
        for (count, members) in (1..70).flat_map(|count| (1..70).map(move |members| (count, members))) {
            for rank in 0..members {
                assert!(share(count, members + 1, rank) <= share(count, members, rank));
                assert!(share(count, members + 1, rank + 1) <= share(count, members, rank));
            }
        }
    }
}
