//! Reads the two locks of a group for one member.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use tokio::time::{Instant, sleep, timeout};

use super::roster::{Roster, Sighting, Target};
use crate::client::Client;
use crate::error::{AcquireError, CallError, RequestedLocks};
use crate::holding::lock::AcquireBuilder;
use crate::holding::session::Session;

/// The time between two reads of the members. It is also the pause after a failure, and after work that has ended early.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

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
    pub(super) fn request(&self, session: &Session, lock: &LockName, capacity: u32) -> AcquireBuilder {
        let request = session.lock(lock.clone()).capacity(capacity);
        if let Some(delay) = self.lock_delay { request.lock_delay(delay) } else { request }
    }

    /// Stays out of the group for this time, or until it has no members.
    pub(super) async fn rest(&self, time: Duration) {
        let seconds = time.as_secs();
        tracing::warn!(lock = %self.members, "all work of this member fails, so it leaves the group for {seconds} s");
        let is_empty = |members: v1::Lock| members.slots.iter().all(|slot| slot.held.is_none());
        let deadline = Instant::now() + time;
        while Instant::now() < deadline && !self.client.get_lock(&self.members).await.is_ok_and(is_empty) {
            sleep(INTERVAL).await;
        }
    }

    /// Returns `None` if the cluster doesn't respond.
    async fn read(&self, lock: &LockName) -> Result<Option<v1::Lock>, AcquireError> {
        match self.client.get_lock(lock).await {
            Ok(state) => Ok(Some(state)),
            Err(CallError::Refused { name, message }) => Err(AcquireError::Refused { name, message }),
            Err(CallError::ClientClosed) => Err(AcquireError::ClientClosed),
            Err(CallError::Unavailable { .. } | CallError::SessionLost(_)) => Ok(None),
        }
    }

    /// Each member has its count as metadata, and that of the oldest one is right. The others ignore a member with a wrong
    /// count, so it costs them no shard.
    fn seats(&self, members: &v1::Lock) -> Result<Vec<Sighting>, AcquireError> {
        let seats = members.slots.iter().filter_map(|slot| {
            let held = slot.held.as_ref()?;
            let holder = held.holders.first()?;
            let lease = Duration::from_millis(held.lease_remaining_ms);
            let sighting = Sighting { token: holder.token, session: holder.session, lease };
            Some((sighting, holder.metadata.parse().unwrap_or(self.count)))
        });
        let oldest = seats.clone().min_by_key(|(seat, _)| seat.token);
        if let Some((_, count)) = oldest.filter(|(_, count)| *count != self.count) {
            let message = format!("the group has {count} shards, but this member expects {}", self.count);
            let lock = RequestedLocks(vec![self.shards.clone()]);
            return Err(AcquireError::CapacityMismatch { lock, capacity: count.into(), message });
        }
        Ok(seats.filter(|(_, count)| *count == self.count).map(|(seat, _)| seat).collect())
    }
}

/// What a member should do now.
pub(super) struct View {
    pub(super) target: Target,
    /// This member is failing, and another one can take over.
    pub(super) has_better_member: bool,
}

/// Follows the group for one seat.
pub(super) struct Observer {
    group: Arc<Group>,
    session: Session,
    roster: Roster,
}

impl Observer {
    pub(super) fn new(group: Arc<Group>, session: Session, seat_token: u64) -> Self {
        let roster = Roster::new(group.count as usize, seat_token);
        Self { group, session, roster }
    }

    /// Returns `None` if the cluster doesn't respond, or doesn't list this member. `failing_since` is the token of a shard since
    /// whose grant all work of this member has failed.
    pub(super) async fn look(
        &mut self,
        owned: usize,
        failing_since: Option<u64>,
    ) -> Result<Option<View>, AcquireError> {
        let sent = Instant::now();
        let Some(members) = self.group.read(&self.group.members).await? else { return Ok(None) };
        self.roster.update(&self.group.seats(&members)?, &(sent..Instant::now()));
        if self.roster.must_prove_life() {
            self.renew().await;
        }
        let shards = match failing_since.is_some() || self.roster.needs_shards(owned) {
            true => self.group.read(&self.group.shards).await?,
            false => None,
        };
        let has_better_member = shards
            .as_ref()
            .zip(failing_since)
            .is_some_and(|(shards, token)| self.roster.has_better_member(shards, token));
        Ok(self.roster.target(shards.as_ref()).map(|target| View { target, has_better_member }))
    }

    async fn renew(&self) {
        let handle = &self.session.handle;
        let keepalive = Op::KeepAlive(v1::KeepAliveRequest::default());
        // If this fails, the others wait for the next regular renewal.
        let _ = timeout(INTERVAL, handle.client.request(Some(handle.shared.clone()), keepalive)).await;
    }
}
