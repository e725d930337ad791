//! The lease clock: decides when sessions expire, and when lock-delays, waits and overdue holds end.
//!
//! Three kinds of input drive it:
//!
//! - `applied` starts and stops timers for each applied log entry.
//! - The functions in `requests.rs` surround each request and keepalive of a session.
//! - `due` returns a command for each timer that has run out. The command takes effect only once it is committed. `committed` and
//!   `failed` report the result of the proposal.
//!
//! The lease clock never reads the time itself. The caller passes it, so that tests can control it.

use std::time::Duration;

use palisade_core::command::{Command, EndLockDelay, EndWait, ExpireSessions, ExpireUnnotified, Wait};
use palisade_core::event::{ClusterEvent, Event, LockEvent, SessionEvent};
use palisade_core::ids::{LockName, LogIndex, SessionId, Slot};
use palisade_core::limits::{EXPIRE_BATCH_MAX, EXPIRE_LOCKS_MAX, FIRST_LEASE_MAX};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_host::Moment;

use super::applied_times::AppliedTimes;
use super::leader_minutes::Minutes;
use super::timers::{Key, Timers};

/// Maximum number of commands that `due` returns at one time.
const COMMANDS_MAX: usize = 1_024;
/// A command that wasn't committed is due again after this time.
pub(super) const RETRY_FAILED: Duration = Duration::from_millis(50);
/// A proposed command that has neither been committed nor failed is due again after this time. Repeating is safe, because each
/// command identifies exactly what it ends. For example, `EndLockDelay` names the entry that began the delay, so a second copy
/// can't end a later delay of the same lock.
const RETRY_PENDING: Duration = Duration::from_secs(5);

/// The leader's timers for sessions, lock-delays, waits with a timeout, and deadlines that holders set themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaseClock {
    /// The lease epoch: the log index of this leader's `LeaderReady`. `None` while this node doesn't lead.
    pub(super) epoch: Option<LogIndex>,
    pub(super) timers: Timers,
    /// When this node applied recent entries. Followers record this too, because they need it if they become the leader.
    pub(super) applied_times: AppliedTimes,
    /// The schedule of the `Tick` entries that the leader writes every minute. `None` while this node doesn't lead.
    pub(super) minutes: Option<Minutes>,
}

impl LeaseClock {
    /// Starts all timers when this node begins to lead. `epoch` is the index of its `LeaderReady`, which has just been applied.
    pub(crate) fn lead(&mut self, now: Moment, epoch: LogIndex, table: &LockTable) {
        self.follow();
        self.epoch = Some(epoch);
        self.start_minutes(now, table);
        self.start_all(now, table);
    }

    /// Stops all timers, because this node no longer leads.
    pub(crate) fn follow(&mut self) {
        let applied_times = std::mem::take(&mut self.applied_times);
        *self = Self { applied_times, ..Self::default() };
    }

    /// Notes that the table was replaced by a snapshot, which contains all entries up to `index`.
    pub(crate) fn installed(&mut self, now: Moment, index: LogIndex) {
        self.applied_times.record(index, now);
    }

    /// Adjusts the timers to an applied entry. Must be called for every entry, in log order, and before `committed`. A follower
    /// only records the time.
    pub(crate) fn applied(&mut self, now: Moment, at: EntryMeta, applied: &Applied, table: &LockTable) {
        self.applied_times.record(at.index, now);
        if self.epoch.is_none() {
            return;
        }
        let mut created_session = false;
        for event in &applied.events {
            match event {
                Event::Session(SessionEvent::Opened { session, ttl, .. }) => {
                    created_session = true;
                    // The client may have died while it opened the session. With a TTL of 24 h, the session would then stay for a
                    // day. So the lease is at most a minute until the first renewal.
                    self.start_session(*session, now, *ttl, (*ttl).min(FIRST_LEASE_MAX), at.index);
                    // The silence that an expiry reports counts from here.
                    self.timers.sessions.entry(*session).and_modify(|lease| lease.last_renewal = Some(now));
                }
                Event::Session(SessionEvent::Ended { session, .. }) => self.timers.forget_session(*session),
                Event::Lock(LockEvent::Queued { acquisition, wait: Wait::Timeout(timeout), .. }) => {
                    self.start_wait(*acquisition, now, *timeout);
                }
                Event::Lock(LockEvent::Granted { grant, waited }) => {
                    if *waited {
                        self.timers.forget_wait(grant.acquisition);
                    }
                    if grant.hold_max.is_some() || grant.progress_timeout.is_some() {
                        self.start_holder(now, grant.acquisition, table);
                    }
                }
                Event::Lock(LockEvent::HoldEnded { acquisition, .. }) => {
                    self.update_holder(now, *acquisition, table)
                }
                Event::Session(SessionEvent::ProgressReported { acquisition }) => {
                    self.update_holder(now, *acquisition, table)
                }
                Event::Lock(LockEvent::WaitEnded { acquisition, .. }) => {
                    self.timers.forget_wait(*acquisition)
                }
                Event::Lock(LockEvent::DelayStarted { lock, slot, began, delay }) => {
                    self.start_delay(lock, *slot, now, *began, *delay)
                }
                Event::Lock(LockEvent::DelayEnded { lock, slot, .. }) => {
                    self.timers.forget_delay(lock, *slot)
                }
                Event::Session(SessionEvent::KeepaliveRecorded { session }) => {
                    self.command_applied(now, *session, at.index)
                }
                Event::Cluster(ClusterEvent::Ticked) => self.tick_applied(now, at.index),
                Event::Cluster(ClusterEvent::VersionSet { .. }) => self.start_minutes(now, table),
                Event::Lock(
                    LockEvent::Queued { .. }
                    | LockEvent::MetadataSet { .. }
                    | LockEvent::Broken { .. }
                    | LockEvent::CapacitySet { .. }
                    | LockEvent::FloorConfirmed { .. },
                )
                | Event::Session(
                    SessionEvent::Contended { .. }
                    | SessionEvent::Refused { .. }
                    | SessionEvent::DeadlockSearchAborted { .. },
                )
                | Event::Cluster(
                    ClusterEvent::Bootstrapped
                    | ClusterEvent::LeaderReady { .. }
                    | ClusterEvent::AccessChanged,
                ) => {}
            }
        }
        if let Some(session) = applied.renewed.filter(|_| !created_session) {
            self.command_applied(now, session, at.index);
        }
    }

    /// Renews a session, because one of its commands was applied, or one of its keepalives that went through the log.
    ///
    /// The lease counts from now, which is a little too long and so always safe. The renewal can't wait for `end_request`: if
    /// `due` came first, it would expire a session whose client is about to hear that it is renewed.
    fn command_applied(&mut self, now: Moment, session: SessionId, index: LogIndex) {
        let Some(lease) = self.timers.sessions.get_mut(&session) else { return };
        lease.last_command = index;
        // `unnotified` lists the grants that could not be sent to the client, which therefore need no lock-delay. The reply to
        // this command can tell the client which locks it holds, so all its grants need their lock-delay from now on.
        lease.unnotified.clear();
        lease.renew(now);
    }

    /// Returns the commands that are due, at most [`COMMANDS_MAX`]. The sessions that they expire can't renew from now on. A
    /// command is returned again after `failed`, or if it has no result after [`RETRY_PENDING`].
    ///
    /// [`EXPIRE_LOCKS_MAX`] limits all these commands together, because a node applies consecutive entries without a break. The
    /// remaining timers stay due for the next call.
    pub(crate) fn due(&mut self, now: Moment, table: &LockTable) -> Vec<Command> {
        let Some(epoch) = self.epoch else { return Vec::new() };
        let mut commands: Vec<Command> = self.due_tick(now, epoch).into_iter().collect();
        let mut expired = Vec::new();
        let mut expired_locks = 0;
        let retry_at = now + RETRY_PENDING;
        while commands.len() < COMMANDS_MAX && expired_locks < EXPIRE_LOCKS_MAX {
            let Some(key) = self.timers.take_due(now) else { break };
            let mut check_at = retry_at;
            match &key {
                Key::Session(id) => {
                    let Some(lease) = self.timers.sessions.get_mut(id) else { continue };
                    match lease.due(*id, now) {
                        Some(expiry) if lease.unnotified.is_empty() => expired.push(expiry),
                        // The client never learned of some of its grants, so these need no lock-delay.
                        Some(expiry) => {
                            let unnotified = lease.unnotified.clone();
                            let expire = ExpireUnnotified { epoch, expiry, unnotified };
                            commands.push(Command::ExpireUnnotified(expire));
                        }
                        None => check_at = lease.next_check(now),
                    }
                    if lease.expiring.is_some() {
                        expired_locks += count_locks(table, *id);
                    }
                    if expired.len() == EXPIRE_BATCH_MAX {
                        let sessions = std::mem::take(&mut expired);
                        commands.push(Command::ExpireSessions(ExpireSessions { epoch, sessions }));
                    }
                }
                Key::Delay(lock, slot) => {
                    let (lock, slot) = (lock.clone(), *slot);
                    let Some(timer) = self.timers.delays.get(&(lock.clone(), slot)) else { continue };
                    let began = timer.began;
                    commands.push(Command::EndLockDelay(EndLockDelay { epoch, lock, slot, began }));
                }
                Key::Wait(acquisition) => {
                    commands.push(Command::EndWait(EndWait { epoch, acquisition: *acquisition }));
                }
                Key::Holder(acquisition) => match self.overdue(now, epoch, *acquisition) {
                    Ok(end) => commands.push(Command::EndOverdue(end)),
                    Err(Some(next_check)) => check_at = next_check,
                    Err(None) => continue,
                },
            }
            self.timers.put_back(key, check_at);
        }
        if !expired.is_empty() {
            commands.push(Command::ExpireSessions(ExpireSessions { epoch, sessions: expired }));
        }
        commands
    }

    /// Extends all leases after this node was paused for `gap`, because it could not receive keepalives meanwhile. A lease ends
    /// at most one TTL from now, and gains at most one TTL between two renewals (`docs/internals/spec.md`, section 3). Returns the longest
    /// extension. Call it before `due`.
    pub(crate) fn paused(&mut self, now: Moment, gap: Duration) -> Duration {
        self.extend_reports(now, gap);
        let leases = self.timers.sessions.values_mut().filter(|lease| lease.expiring.is_none());
        leases.map(|lease| lease.deadline.extend(now, gap)).max().unwrap_or_default()
    }

    /// Returns when the session's lease ends.
    pub(crate) fn deadline(&self, session: SessionId) -> Option<Moment> {
        self.timers.sessions.get(&session).map(|lease| lease.deadline.at)
    }

    /// Returns how much later than scheduled a keepalive arrives `now`, as a fraction of the TTL. Only a metric uses this.
    ///
    /// Returns `None` if the keepalive is on time, and for TTLs above a minute. Such a lease can begin with less than its full
    /// TTL, in a new session or under a new leader. The calculation assumes the full TTL, so its result would be wrong.
    pub(crate) fn lateness(&self, session: SessionId, now: Moment) -> Option<f64> {
        let deadline = &self.timers.sessions.get(&session)?.deadline;
        let used = deadline.length.saturating_sub(deadline.at.since(now));
        let late = used.checked_sub(palisade_core::lease::renew_after(deadline.length))?;
        (!self.is_kept_in_log(session)).then(|| late.div_duration_f64(deadline.length))
    }

    /// Returns the remaining time of a slot's lock-delay.
    pub(crate) fn delay_left(&self, lock: &LockName, slot: Slot, now: Moment) -> Option<Duration> {
        self.timers.delays.get(&(lock.clone(), slot)).map(|timer| timer.deadline.since(now))
    }
}

/// Counts the slots that a session holds or waits for. A result above [`EXPIRE_LOCKS_MAX`] can be too low.
fn count_locks(table: &LockTable, session: SessionId) -> usize {
    let Some(session) = table.session(session) else { return 0 };
    let acquisitions = session.acquisitions.iter_full().take(EXPIRE_LOCKS_MAX);
    acquisitions
        .map(|(_, full)| {
            full.map_or(1, |full| full.parts.iter().map(|part| part.slots as usize).sum::<usize>())
        })
        .sum()
}
