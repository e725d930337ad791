//! The state of the *reference*, a simple implementation of `docs/internals/spec.md` that the test compares with the real lock table.
//!
//! The reference keeps all sessions and requests, unless `forget.rs` is used. Each request keeps all slots that it ever held,
//! and how each hold ended. The real table does forget, so look-ups such as `find_remembered` skip what it has dropped. Rights are
//! left out.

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
pub struct Reference {
    pub limits: Limits,
    pub base: TokenBase,
    pub version: ClusterVersion,
    /// The current leader's `LeaderReady` command, and its log index, which is the lease epoch.
    pub leader: Option<(LeaderReady, LogIndex)>,
    pub ticks: Ticks,
    pub sessions: Vec<Session>,
    /// Ended sessions that the table still remembers, in the order of their ends.
    pub ended: Vec<SessionId>,
    /// All requests, in order of arrival.
    pub requests: Vec<Request>,
    /// The current lock-delays.
    pub delays: Vec<Delay>,
    pub capacities: Vec<Capacity>,
    pub rules: Vec<(LockPrefix, DelayRule)>,
    pub past: PastHolds,
    pub slots: PastSlots,
    /// The index of the entry that is being applied.
    pub now: LogIndex,
    /// The wall-clock time of the entry that is being applied.
    pub wall: WallTime,
    /// The events that this entry has caused so far.
    pub events: Vec<ModelEvent>,
    /// Waits that the table ended because of deadlocks. The specification doesn't say which wait of a deadlock ends, so the
    /// reference follows the table.
    pub deadlocked: Vec<AcquisitionId>,
    /// Set only during an `ExpireUnnotified`: requests that get no lock-delay, because their client never learned of the grant.
    pub unnotified: Vec<AcquisitionId>,
}

#[derive(Clone)]
pub struct Session {
    pub id: SessionId,
    pub key: KeyHash,
    /// True if the key can't open another session, because this one has held a lock, or because of a `RetireKey` command.
    pub key_is_retired: bool,
    pub principal: Principal,
    pub client: ClientName,
    pub ttl: Millis,
    pub last_command: LogIndex,
    /// The number of minutes that the leaders had counted with `Tick` at the time of the last command.
    pub ticks: u64,
    pub first_incomplete: RequestNumber,
    /// The highest request number that the session has used.
    pub highest: RequestNumber,
    pub end: Option<EndReason>,
}

#[derive(Clone)]
pub struct Request {
    pub id: AcquisitionId,
    /// The request as it was sent. `None` if only its cancellation has arrived.
    pub asked: Option<Acquire>,
    /// The requested locks, after the lock-delay rules have set their lock-delays and resources. Empty if refused on arrival.
    pub parts: Vec<AcquirePart>,
    pub metadata: Payload,
    pub metadata_revision: u64,
    /// The log indexes of the first and the last progress report, and the number that the holder gave to the last one.
    pub reports: (Option<LogIndex>, Option<LogIndex>, u64),
    pub arrived: LogIndex,
    pub arrived_at: WallTime,
    /// The entry that granted the request, or 0 before the grant.
    pub grant: LogIndex,
    pub state: State,
    /// All slots that the request has ever held, in the order of its parts.
    pub holds: Vec<Hold>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum State {
    Waits,
    Holds,
    Ended { how: EndReason, at: LogIndex },
    Refused(Refusal),
}

/// A slot that a request holds or has held.
#[derive(Clone)]
pub struct Hold {
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub token: Token,
    pub since: LogIndex,
    pub since_wall: WallTime,
    pub delay: Millis,
    /// The resources that the request names in `fenced_by`. They can end the lock-delay early.
    pub resources: Vec<ResourceName>,
    pub checkpoint_revision: u64,
    pub end: Option<(EndReason, LogIndex)>,
    /// Set when the hold ends in a way that requires a lock-delay. The lock-delay starts when the tenure's last hold ends.
    pub required_delay: Option<Millis>,
}

/// A current lock-delay.
#[derive(Clone)]
pub struct Delay {
    pub lock: LockName,
    pub slot: Slot,
    pub began: LogIndex,
    pub delay: Millis,
    /// The token of the tenure that has ended.
    pub ended: Token,
    /// The resources that can end the lock-delay early, if all of them confirm the floor.
    pub resources: Vec<ResourceName>,
    pub confirmed: Vec<ResourceName>,
}

#[derive(Clone)]
pub struct Capacity {
    pub lock: LockName,
    pub slots: u32,
    /// True if an admin has set the capacity.
    pub set: bool,
}

/// An event of the reference. The events of an entry are sorted before the comparison, because their order isn't specified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelEvent {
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
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Waits | State::Holds)
    }

    pub fn names(&self, lock: &LockName) -> bool {
        self.parts.iter().any(|part| part.lock == *lock)
    }

    pub fn options(&self) -> HoldOptions {
        self.asked.as_ref().map(|asked| asked.options.clone()).unwrap_or_default()
    }

    pub fn held(&self) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(|hold| hold.end.is_none())
    }

    pub fn holds_slot(&self, lock: &LockName, slot: Slot) -> Option<&Hold> {
        self.held().find(|hold| hold.lock == *lock && hold.slot == slot)
    }
}

impl Reference {
    pub fn new(limits: Limits, base: TokenBase) -> Self {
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
    pub fn apply(&mut self, now: LogIndex, wall: WallTime, command: &Command) -> (Reply, Vec<ModelEvent>) {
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
            // `Reference::new` already does the work of `Bootstrap`. An epoch only changes the index. The reference doesn't implement
            // the others.
            Command::Bootstrap(_)
            | Command::StartEpoch(_)
            | Command::BootstrapClosed(_)
            | Command::FinishRestore
            | Command::ReopenSession(_)
            | Command::ChangeAccess(_)
            | Command::Restore(_)
            | Command::RecordReports(_) => Ok(Reply::Done),
        }
    }

    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.iter().find(|session| session.id == id && session.end.is_none())
    }

    pub fn session_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.iter_mut().find(|session| session.id == id && session.end.is_none())
    }

    /// Returns the requests that hold a slot, sorted by ID.
    pub fn holders(&self, lock: &LockName, slot: Slot) -> Vec<&Request> {
        let mut holders: Vec<_> =
            self.requests.iter().filter(|request| request.holds_slot(lock, slot).is_some()).collect();
        holders.sort_by_key(|request| request.id);
        holders
    }

    /// Returns the mode and the token of a slot's current tenure.
    pub fn tenure(&self, lock: &LockName, slot: Slot) -> Option<(Mode, Token)> {
        let holder = self.requests.iter().find_map(|request| request.holds_slot(lock, slot));
        holder.map(|hold| (hold.mode, hold.token))
    }

    /// Returns the queue of a lock.
    pub fn waiters(&self, lock: &LockName) -> Vec<AcquisitionId> {
        let mut waiters: Vec<_> =
            self.requests.iter().filter(|r| r.names(lock) && r.state == State::Waits).collect();
        waiters.sort_by_key(|request| request.arrived);
        waiters.iter().map(|request| request.id).collect()
    }

    pub fn delay(&self, lock: &LockName, slot: Slot) -> Option<&Delay> {
        self.delays.iter().find(|delay| delay.lock == *lock && delay.slot == slot)
    }

    pub fn capacity(&self, lock: &LockName) -> Option<&Capacity> {
        self.capacities.iter().find(|capacity| capacity.lock == *lock)
    }

    /// Returns the slots that are held or in lock-delay.
    pub fn busy(&self, lock: &LockName) -> Vec<Slot> {
        let held = self.requests.iter().flat_map(Request::held).filter(|hold| hold.lock == *lock);
        let delayed = self.delays.iter().filter(|delay| delay.lock == *lock);
        let mut slots: Vec<_> = held.map(|hold| hold.slot).chain(delayed.map(|delay| delay.slot)).collect();
        slots.sort();
        slots.dedup();
        slots
    }

    /// Returns the locks that are held, requested or in lock-delay.
    pub fn locks(&self) -> Vec<LockName> {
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

    pub fn is_current_epoch(&self, epoch: LogIndex) -> bool {
        self.leader.as_ref().is_some_and(|(_, began)| *began == epoch)
    }

    /// Returns the refusal for a command of a session that has ended or is unknown. If the command names a slot (`named`), the
    /// refusal for an ended session says who holds this slot now.
    pub fn refusal_without_session(&self, id: SessionId, named: Option<&(LockName, Slot)>) -> Refusal {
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
    pub fn record_command(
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

    pub fn client(&self, id: SessionId) -> ClientName {
        let session = self.sessions.iter().find(|session| session.id == id);
        session.map_or_else(ClientName::unnamed, |session| session.client.clone())
    }

    pub fn view(&self, request: &Request, hold: &Hold) -> HolderView {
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
    pub fn first_holder(&self, lock: &LockName, slot: Slot) -> Option<Box<HolderView>> {
        let holder = *self.holders(lock, slot).first()?;
        Some(Box::new(self.view(holder, holder.holds_slot(lock, slot)?)))
    }
}
