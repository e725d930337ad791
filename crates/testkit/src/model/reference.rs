//! The state of the *reference*, a simple implementation of `docs/spec.md` that the test compares with the real lock table.
//!
//! The reference never removes a session or a request. Each request keeps all slots that it ever held, and how each hold ended.
//! The real table does forget, so look-ups such as `find_remembered` skip what it has dropped. Rights are left out.

use palisade_core::command::{Acquire, AcquirePart, ClusterVersion, Command, HoldOptions, LeaderReady};
use palisade_core::ids::{
    AcquisitionId, ClientName, KeyHash, LockName, LockPrefix, LogIndex, Millis, Principal, RequestNumber,
    ResourceName, SessionId, Slot, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::lock::DelayRule;
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::reply::{EndReason, HolderView, Refusal, Reply};
use palisade_core::table::Ticks;
use palisade_core::token::{Token, TokenBase};

use super::past::{PastHolds, PastSlots};

#[derive(Clone)]
pub(super) struct Reference {
    pub(super) limits: Limits,
    pub(super) base: TokenBase,
    pub(super) version: ClusterVersion,
    /// The current leader's `LeaderReady` command, and its log index, which is the lease epoch.
    pub(super) leader: Option<(LeaderReady, LogIndex)>,
    pub(super) ticks: Ticks,
    pub(super) sessions: Vec<Session>,
    /// Ended sessions that the table still remembers, in the order of their ends.
    pub(super) ended: Vec<SessionId>,
    /// All requests, in order of arrival.
    pub(super) requests: Vec<Request>,
    /// The current lock-delays.
    pub(super) delays: Vec<Delay>,
    pub(super) capacities: Vec<Capacity>,
    pub(super) rules: Vec<(LockPrefix, DelayRule)>,
    pub(super) past: PastHolds,
    pub(super) slots: PastSlots,
    /// The index of the entry that is being applied.
    pub(super) now: LogIndex,
    /// The wall-clock time of the entry that is being applied.
    pub(super) wall: WallTime,
    /// The events that this entry has caused so far.
    pub(super) events: Vec<ModelEvent>,
    /// Waits that the table ended because of deadlocks. The specification doesn't say which wait of a deadlock ends, so the
    /// reference follows the table.
    pub(super) deadlocked: Vec<AcquisitionId>,
    /// Set only during an `ExpireUnnotified`: requests that get no lock-delay, because their client never learned of the grant.
    pub(super) unnotified: Vec<AcquisitionId>,
}

#[derive(Clone)]
pub(super) struct Session {
    pub(super) id: SessionId,
    pub(super) key: KeyHash,
    /// True if the key can't open another session, because this one has held a lock, or because of a `RetireKey` command.
    pub(super) key_is_retired: bool,
    pub(super) principal: Principal,
    pub(super) client: ClientName,
    pub(super) ttl: Millis,
    pub(super) last_command: LogIndex,
    /// The number of minutes that the leaders had counted with `Tick` at the time of the last command.
    pub(super) ticks: u64,
    pub(super) first_incomplete: RequestNumber,
    /// The highest request number that the session has used.
    pub(super) highest: RequestNumber,
    pub(super) end: Option<EndReason>,
}

#[derive(Clone)]
pub(super) struct Request {
    pub(super) id: AcquisitionId,
    /// The request as it was sent. `None` if only its cancellation has arrived.
    pub(super) asked: Option<Acquire>,
    /// The requested locks, after the lock-delay rules have set their lock-delays and resources. Empty if refused on arrival.
    pub(super) parts: Vec<AcquirePart>,
    pub(super) metadata: Payload,
    pub(super) metadata_revision: u64,
    /// The log indexes of the first and the last progress report, and the number that the holder gave to the last one.
    pub(super) reports: (Option<LogIndex>, Option<LogIndex>, u64),
    pub(super) arrived: LogIndex,
    pub(super) arrived_at: WallTime,
    /// The entry that granted the request, or 0 before the grant.
    pub(super) grant: LogIndex,
    pub(super) state: State,
    /// All slots that the request has ever held, in the order of its parts.
    pub(super) holds: Vec<Hold>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum State {
    Waits,
    Holds,
    Ended { how: EndReason, at: LogIndex },
    Refused(Refusal),
}

/// A slot that a request holds or has held.
#[derive(Clone)]
pub(super) struct Hold {
    pub(super) lock: LockName,
    pub(super) slot: Slot,
    pub(super) mode: Mode,
    pub(super) token: Token,
    pub(super) since: LogIndex,
    pub(super) since_wall: WallTime,
    pub(super) delay: Millis,
    /// The resources that the request names in `fenced_by`. They can end the lock-delay early.
    pub(super) resources: Vec<ResourceName>,
    pub(super) checkpoint_revision: u64,
    pub(super) end: Option<(EndReason, LogIndex)>,
    /// Set when the hold ends in a way that requires a lock-delay. The lock-delay starts when the tenure's last hold ends.
    pub(super) required_delay: Option<Millis>,
}

/// A current lock-delay.
#[derive(Clone)]
pub(super) struct Delay {
    pub(super) lock: LockName,
    pub(super) slot: Slot,
    pub(super) began: LogIndex,
    pub(super) delay: Millis,
    /// The token of the tenure that has ended.
    pub(super) ended: Token,
    /// The resources that can end the lock-delay early, if all of them confirm the floor.
    pub(super) resources: Vec<ResourceName>,
    pub(super) confirmed: Vec<ResourceName>,
}

#[derive(Clone)]
pub(super) struct Capacity {
    pub(super) lock: LockName,
    pub(super) slots: u32,
    /// True if an admin has set the capacity.
    pub(super) set: bool,
}

/// An event of the reference. The events of an entry are sorted before the comparison, because their order isn't specified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ModelEvent {
    Opened(SessionId),
    SessionEnded(SessionId, EndReason),
    KeepaliveRecorded(SessionId),
    Queued(AcquisitionId, Vec<LockName>),
    Granted(AcquisitionId, Vec<(LockName, Slot, Mode, Token)>),
    HoldEnded(AcquisitionId, LockName, Slot, Token, EndReason),
    WaitEnded(AcquisitionId, EndReason),
    DelayStarted(LockName, Slot, Millis),
    DelayEnded(LockName, Slot, LogIndex),
    Metadata(AcquisitionId, Payload),
    Progress(AcquisitionId),
    Ticked,
    Broken(LockName, Slot, Token, Principal),
    CapacitySet(LockName, u32),
    Confirmed(LockName, Slot, ResourceName),
    Version(ClusterVersion),
}

impl Request {
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, State::Waits | State::Holds)
    }

    pub(super) fn names(&self, lock: &LockName) -> bool {
        self.parts.iter().any(|part| part.lock == *lock)
    }

    pub(super) fn options(&self) -> HoldOptions {
        self.asked.as_ref().map(|asked| asked.options.clone()).unwrap_or_default()
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(|hold| hold.end.is_none())
    }

    pub(super) fn holds_slot(&self, lock: &LockName, slot: Slot) -> Option<&Hold> {
        self.held().find(|hold| hold.lock == *lock && hold.slot == slot)
    }
}

impl Reference {
    pub(super) fn new(limits: Limits, base: TokenBase) -> Self {
        Self {
            limits,
            base,
            // Half of the cases begin with the first version. A step can raise it.
            version: if base == TokenBase::default() { ClusterVersion::CURRENT } else { ClusterVersion(1) },
            leader: None,
            ticks: Ticks::default(),
            sessions: Vec::new(),
            ended: Vec::new(),
            requests: Vec::new(),
            delays: Vec::new(),
            capacities: Vec::new(),
            rules: Vec::new(),
            past: PastHolds::default(),
            slots: PastSlots::default(),
            now: LogIndex(0),
            wall: WallTime(0),
            events: Vec::new(),
            deadlocked: Vec::new(),
            unnotified: Vec::new(),
        }
    }

    /// Applies a command, and returns the reply and the sorted events.
    pub(super) fn apply(
        &mut self,
        now: LogIndex,
        wall: WallTime,
        command: &Command,
    ) -> (Reply, Vec<ModelEvent>) {
        (self.now, self.wall) = (now, wall);
        let reply = self.reply(command).unwrap_or_else(Reply::Refused);
        self.grant_all();
        let in_use = self.locks();
        self.capacities.retain(|capacity| in_use.contains(&capacity.lock));
        self.events.sort();
        (reply, std::mem::take(&mut self.events))
    }

    fn reply(&mut self, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::LeaderReady(ready) => Ok(self.leader_ready(ready)),
            Command::OpenSession(open) => self.open(open),
            Command::CloseSession(close) => self.close(close),
            Command::RetireKey(retire) => self.retire(retire),
            Command::ExpireSessions(expire) => Ok(self.expire(expire)),
            Command::ExpireUnnotified(expire) => Ok(self.expire_unnotified(expire)),
            Command::RecordKeepalives(keep) => self.record_keepalives(keep),
            Command::Tick(tick) => Ok(self.tick(tick)),
            Command::Acquire(acquire) => self.acquire(acquire),
            Command::Release(release) => self.release(release),
            Command::Cancel(cancel) => self.cancel(cancel.acquisition),
            Command::SetMetadata(set) => self.set_metadata(set),
            Command::SetCheckpoint(set) => self.set_checkpoint(set),
            Command::ReportProgress(report) => self.report(report),
            Command::EndOverdue(end) => Ok(self.end_overdue(end)),
            Command::EndLockDelay(end) => Ok(self.end_lock_delay(end)),
            Command::EndWait(end) => Ok(self.end_wait(end)),
            Command::BreakLock(broken) => self.break_lock(broken),
            Command::EndSession(end) => self.end_session_by_admin(end),
            Command::SetCapacity(set) => self.set_capacity(set),
            Command::SetDelayRule(set) => self.set_rule(set),
            Command::SetLimits(set) => self.set_limits(set),
            Command::SetVersion(set) => self.set_version(set),
            Command::ConfirmFloor(confirm) => self.confirm(confirm),
            // `Reference::new` already does the work of `Bootstrap`. The reference doesn't implement the other three.
            Command::Bootstrap(_)
            | Command::ChangeAccess(_)
            | Command::Restore(_)
            | Command::RecordReports(_) => Ok(Reply::Done),
        }
    }

    pub(super) fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.iter().find(|session| session.id == id && session.end.is_none())
    }

    pub(super) fn session_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.iter_mut().find(|session| session.id == id && session.end.is_none())
    }

    /// Returns the requests that hold a slot, sorted by ID.
    pub(super) fn holders(&self, lock: &LockName, slot: Slot) -> Vec<&Request> {
        let mut holders: Vec<_> =
            self.requests.iter().filter(|request| request.holds_slot(lock, slot).is_some()).collect();
        holders.sort_by_key(|request| request.id);
        holders
    }

    /// Returns the mode and the token of a slot's current tenure.
    pub(super) fn tenure(&self, lock: &LockName, slot: Slot) -> Option<(Mode, Token)> {
        let holder = self.requests.iter().find_map(|request| request.holds_slot(lock, slot));
        holder.map(|hold| (hold.mode, hold.token))
    }

    /// Returns the queue of a lock.
    pub(super) fn waiters(&self, lock: &LockName) -> Vec<AcquisitionId> {
        let mut waiters: Vec<_> =
            self.requests.iter().filter(|r| r.names(lock) && r.state == State::Waits).collect();
        waiters.sort_by_key(|request| request.arrived);
        waiters.iter().map(|request| request.id).collect()
    }

    pub(super) fn delay(&self, lock: &LockName, slot: Slot) -> Option<&Delay> {
        self.delays.iter().find(|delay| delay.lock == *lock && delay.slot == slot)
    }

    pub(super) fn capacity(&self, lock: &LockName) -> Option<&Capacity> {
        self.capacities.iter().find(|capacity| capacity.lock == *lock)
    }

    /// Returns the slots that are held or in lock-delay.
    pub(super) fn busy(&self, lock: &LockName) -> Vec<Slot> {
        let held = self.requests.iter().flat_map(Request::held).filter(|hold| hold.lock == *lock);
        let delayed = self.delays.iter().filter(|delay| delay.lock == *lock);
        let mut slots: Vec<_> = held.map(|hold| hold.slot).chain(delayed.map(|delay| delay.slot)).collect();
        slots.sort();
        slots.dedup();
        slots
    }

    /// Returns the locks that are held, requested or in lock-delay.
    pub(super) fn locks(&self) -> Vec<LockName> {
        let held = self.requests.iter().flat_map(Request::held).map(|hold| &hold.lock);
        let waiting = self.requests.iter().filter(|request| request.state == State::Waits);
        let awaited = waiting.flat_map(|request| request.parts.iter().map(|part| &part.lock));
        let delayed = self.delays.iter().map(|delay| &delay.lock);
        let mut names: Vec<_> = held.chain(awaited).chain(delayed).cloned().collect();
        names.sort();
        names.dedup();
        names
    }

    fn leader_ready(&mut self, ready: &LeaderReady) -> Reply {
        match &self.leader {
            // A repeated or older `LeaderReady` must not start a new lease epoch.
            Some((known, _)) if known == ready || ready.term < known.term => {}
            _ => {
                self.leader = Some((ready.clone(), self.now));
                self.ticks.last = None;
            }
        }
        Reply::Done
    }

    pub(super) fn is_current_epoch(&self, epoch: LogIndex) -> bool {
        self.leader.as_ref().is_some_and(|(_, began)| *began == epoch)
    }

    /// Returns the refusal for a command of a session that has ended or is unknown. If the command names a slot (`named`), the
    /// refusal for an ended session says who holds this slot now.
    pub(super) fn refusal_without_session(&self, id: SessionId, named: Option<&(LockName, Slot)>) -> Refusal {
        let end = self.sessions.iter().find(|session| session.id == id).and_then(|session| session.end);
        let remembered = self.ended.contains(&id);
        match end.filter(|_| remembered) {
            Some(ended) => {
                let superseded = named.and_then(|(lock, slot)| self.first_holder(lock, *slot));
                Refusal::SessionEnded { ended, superseded }
            }
            None => Refusal::SessionUnknown,
        }
    }

    /// Makes the current entry the last command of a session. Fails if the session has ended or is unknown.
    pub(super) fn record_command(
        &mut self,
        id: SessionId,
        named: Option<&(LockName, Slot)>,
    ) -> Result<&mut Session, Refusal> {
        if self.session(id).is_none() {
            return Err(self.refusal_without_session(id, named));
        }
        let (now, ticks) = (self.now, self.ticks.count);
        let session = self.session_mut(id).ok_or(Refusal::SessionUnknown)?;
        (session.last_command, session.ticks) = (now, ticks);
        Ok(session)
    }

    pub(super) fn client(&self, id: SessionId) -> ClientName {
        let session = self.sessions.iter().find(|session| session.id == id);
        session.map_or_else(ClientName::unnamed, |session| session.client.clone())
    }

    pub(super) fn view(&self, request: &Request, hold: &Hold) -> HolderView {
        HolderView {
            acquisition: request.id,
            client: self.client(request.id.session),
            mode: hold.mode,
            token: hold.token,
            grant_index: self.base.at(hold.since),
            granted_at: hold.since_wall,
        }
    }

    /// Returns the holder of a slot that a reply shows. Of several shared holders, it is the one with the lowest ID.
    pub(super) fn first_holder(&self, lock: &LockName, slot: Slot) -> Option<Box<HolderView>> {
        let holder = *self.holders(lock, slot).first()?;
        Some(Box::new(self.view(holder, holder.holds_slot(lock, slot)?)))
    }
}
