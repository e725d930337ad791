//! Turns the random steps of `steps.rs` into commands for the lock table.
//!
//! A step only says something like "release the second newest hold". `Past::command` looks up the IDs and tokens for it, in the
//! state of the reference implementation (`model`) and in the earlier commands.

use palisade_core::command::{
    Acquire, AcquirePart, BreakLock, Cancel, CloseSession, ClusterVersion, Command, ConfirmFloor,
    EndLockDelay, EndOverdue, EndSession, EndWait, ExpireSessions, ExpireUnnotified, Expiry, LeaderReady,
    LockDelay, MissedDeadline, OpenSession, RecordKeepalives, Release, ReportProgress, RetireKey,
    SetCapacity, SetCheckpoint, SetDelayRule, SetLimits, SetMetadata, SetVersion, Tick,
};
use palisade_core::ids::{
    AcquisitionId, ClientName, KeyHash, LockName, LockPrefix, LogIndex, Millis, NodeId, Principal,
    RequestNumber, SessionId, Slot, TaskName, Term,
};
use palisade_core::lock::DelayRule;
use palisade_core::mode::Mode;
use palisade_core::table::ClaimedHold;
use palisade_core::token::Token;
use palisade_testkit::model::{ModelEvent, Reference, State};

use super::steps::{HoldChoice, LOCKS, Number, Part, Pick, Step};

/// The commands and grants so far. Later steps refer to them.
#[derive(Default)]
pub(super) struct Past {
    acquires: Vec<Acquire>,
    sent: Vec<Command>,
    pub(super) grants: Vec<ClaimedHold>,
    /// The lease epochs so far. The current one is the last.
    epochs: Vec<LogIndex>,
}

pub(super) fn lock(pick: Pick) -> LockName {
    LockName::new(LOCKS[usize::from(pick) % LOCKS.len()]).expect("a lock name")
}

/// Returns an item, counted from the end: 0 is the last one. A `pick` beyond the first item wraps around.
fn recent<T>(items: &[T], pick: Pick) -> Option<&T> {
    let back = usize::from(pick).checked_rem(items.len())?;
    items.get(items.len() - 1 - back)
}

fn id(session: SessionId, number: u64) -> AcquisitionId {
    AcquisitionId { session, number: RequestNumber(number) }
}

fn anonymous() -> Principal {
    Principal::anonymous()
}

impl Past {
    pub(super) fn remember(&mut self, command: &Command, events: &[ModelEvent], model: &Reference) {
        if let Command::Acquire(acquire) = command {
            self.acquires.push(acquire.clone());
        }
        self.sent.push(command.clone());
        for event in events {
            let ModelEvent::Granted(acquisition, parts) = event else { continue };
            for (lock, slot, mode, token) in parts.iter().cloned() {
                self.grants.push(ClaimedHold { lock, slot, mode, token, acquisition: *acquisition });
            }
        }
        let epoch = model.leader.as_ref().map(|(_, epoch)| *epoch);
        if epoch != self.epochs.last().copied() {
            self.epochs.extend(epoch);
        }
    }

    /// Returns the current lease epoch, or the previous one.
    fn epoch(&self, old: bool) -> LogIndex {
        recent(&self.epochs, u8::from(old)).copied().unwrap_or_default()
    }

    /// Returns a current or earlier hold, or an invented one if there is none. Its token is sometimes wrong by 1.
    fn held(&self, model: &Reference, choice: HoldChoice) -> ClaimedHold {
        let now = model.requests.iter().flat_map(|request| {
            request.held().map(|hold| ClaimedHold {
                lock: hold.lock.clone(),
                slot: hold.slot,
                mode: hold.mode,
                token: hold.token,
                acquisition: request.id,
            })
        });
        let now: Vec<_> = now.collect();
        let found =
            if choice.include_ended { recent(&self.grants, choice.pick) } else { recent(&now, choice.pick) };
        let mut found = found.cloned().unwrap_or(ClaimedHold {
            lock: lock(choice.pick),
            slot: Slot(0),
            mode: Mode::Exclusive,
            token: Token::new(1).expect("a token"),
            acquisition: id(SessionId(1), 1),
        });
        let shifted = found.token.get().saturating_add_signed(choice.off.into());
        found.token = Token::new(shifted).unwrap_or(found.token);
        found
    }

    /// Returns the command for a step.
    pub(super) fn command(&self, step: &Step, model: &Reference) -> Command {
        // The highest pick, 5, stands for a session that doesn't exist.
        let session = |pick| {
            let known = recent(&model.sessions, pick).map(|session| session.id);
            known.filter(|_| pick < 5).unwrap_or(SessionId(1_000_000))
        };
        let held = |held: &HoldChoice| self.held(model, *held);
        match step.clone() {
            Step::Open { key, other_principal, ttl } => {
                Command::OpenSession(OpenSession { principal: principal(other_principal), ..open(key, ttl) })
            }
            Step::Retire { key, other_principal } => Command::RetireKey(RetireKey {
                key: KeyHash([key; 32]),
                principal: principal(other_principal),
            }),
            Step::Close(pick, if_unused) => {
                Command::CloseSession(CloseSession { session: session(pick), if_unused })
            }
            Step::Expire { sessions, old_epoch, unnotified } => {
                let mut named = sessions.into_iter().map(|(pick, is_correct)| {
                    let last =
                        model.session(session(pick)).map_or(LogIndex(0), |session| session.last_command);
                    let last_command = if is_correct { last } else { LogIndex(last.0.wrapping_sub(1)) };
                    // The table only copies this time into its history. So any value will do that varies and is sometimes `None`.
                    let silence = (!last.0.is_multiple_of(3)).then_some(Millis(last.0));
                    Expiry { session: session(pick), last_command, silence }
                });
                let epoch = self.epoch(old_epoch);
                if unnotified && let Some(expiry) = named.next() {
                    // The client didn't learn of the grants with odd request numbers.
                    let unnotified = (1..8).step_by(2).map(RequestNumber).collect();
                    let expire = ExpireUnnotified { epoch, expiry, unnotified };
                    return Command::ExpireUnnotified(expire);
                }
                Command::ExpireSessions(ExpireSessions { epoch, sessions: named.collect() })
            }
            Step::Keepalives(picks) => Command::RecordKeepalives(RecordKeepalives {
                sessions: picks.into_iter().map(session).collect(),
            }),
            Step::Tick(stale) => {
                let previous = if stale.wrong_index { Some(LogIndex(1)) } else { model.ticks.last };
                Command::Tick(Tick { epoch: self.epoch(stale.old_epoch), previous })
            }
            Step::Acquire {
                session: pick,
                number,
                first_incomplete,
                parts,
                wait,
                task,
                options,
                invalid,
            } => {
                let highest = model.session(session(pick)).map_or(0, |session| session.highest.0);
                let number = match number {
                    Number::Fresh => Some(highest.saturating_add(1)),
                    Number::Known(number) => Some(number),
                    Number::Absent => None,
                    Number::Largest => Some(u64::MAX),
                };
                let acquire = Acquire {
                    session: session(pick),
                    number: number.map(RequestNumber),
                    // In a step, `u64::MAX` stands for the highest request number of the session.
                    first_incomplete: RequestNumber(if first_incomplete == u64::MAX {
                        highest
                    } else {
                        first_incomplete
                    }),
                    parts: parts.iter().map(self::part).collect(),
                    wait,
                    // 0 stands for a request without a task.
                    task: task.checked_sub(1).map(task_name),
                    options,
                };
                Command::Acquire(invalidate(acquire, invalid))
            }
            Step::RetryAcquire { sent, first_incomplete } => match recent(&self.acquires, sent) {
                Some(sent) => {
                    let first_incomplete = sent.first_incomplete.max(RequestNumber(first_incomplete));
                    Command::Acquire(Acquire { first_incomplete, ..sent.clone() })
                }
                None => Command::Cancel(Cancel { acquisition: id(session(0), first_incomplete) }),
            },
            Step::Duplicate(pick) => match recent(&self.sent, pick) {
                Some(sent) => sent.clone(),
                None => Command::Cancel(Cancel { acquisition: id(session(0), 1) }),
            },
            Step::Release { held: what, part } => release(&held(&what), part),
            Step::ReleaseOrCancel { open, cancels } => release_or_cancel(model, open, cancels),
            Step::Cancel { session: pick, number } => {
                Command::Cancel(Cancel { acquisition: id(session(pick), number) })
            }
            Step::Metadata { held: what, revision, bytes } => {
                let ClaimedHold { acquisition, token, .. } = held(&what);
                Command::SetMetadata(SetMetadata { acquisition, token, revision, metadata: bytes })
            }
            Step::Checkpoint { held: what, revision, bytes } => {
                let ClaimedHold { acquisition, lock, slot, token, .. } = held(&what);
                Command::SetCheckpoint(SetCheckpoint {
                    acquisition,
                    lock,
                    slot,
                    token,
                    revision,
                    checkpoint: bytes,
                })
            }
            Step::Report { held: what, number } => {
                let ClaimedHold { acquisition, token, .. } = held(&what);
                Command::ReportProgress(ReportProgress { acquisition, token, number })
            }
            Step::EndOverdue { held: what, maximum, stale, old_report } => {
                let acquisition = held(&what).acquisition;
                let request = model.requests.iter().find(|request| request.id == acquisition);
                let grant = request.map_or(LogIndex(0), |request| request.grant);
                // `reports.1` is the log index of the last progress report.
                let report = request.and_then(|request| request.reports.1).filter(|_| !old_report);
                let missed =
                    if maximum { MissedDeadline::HoldMax } else { MissedDeadline::Progress { report } };
                let grant = LogIndex(grant.0.wrapping_sub(u64::from(stale.wrong_index)));
                Command::EndOverdue(EndOverdue {
                    epoch: self.epoch(stale.old_epoch),
                    acquisition,
                    grant,
                    missed,
                })
            }
            Step::EndLockDelay { delay, stale } => {
                let (name, slot, began) = self::delay(model, delay);
                let began = LogIndex(began.0.wrapping_sub(u64::from(stale.wrong_index)));
                let epoch = self.epoch(stale.old_epoch);
                Command::EndLockDelay(EndLockDelay { epoch, lock: name, slot, began })
            }
            Step::EndWait { open, old_epoch } => {
                let waiting: Vec<_> = model.requests.iter().filter(|r| r.state == State::Waits).collect();
                let acquisition = recent(&waiting, open).map(|request| request.id);
                let acquisition = acquisition.unwrap_or(id(session(0), 1));
                Command::EndWait(EndWait { epoch: self.epoch(old_epoch), acquisition })
            }
            Step::Leader { term, nonce } => {
                Command::LeaderReady(LeaderReady { term: Term(term), node: NodeId(1), nonce })
            }
            Step::Break { held: what, lock_delay } => {
                let ClaimedHold { lock, slot, token, .. } = held(&what);
                Command::BreakLock(BreakLock { lock, slot, token, lock_delay, by: anonymous() })
            }
            Step::EndSession { session: pick, lock_delay } => {
                Command::EndSession(EndSession { session: session(pick), lock_delay, by: anonymous() })
            }
            Step::Capacity { lock: pick, capacity } => {
                Command::SetCapacity(SetCapacity { lock: lock(pick), capacity })
            }
            Step::Rule { prefix, bounds, resources } => {
                let prefix = LockPrefix::new(prefix).expect("a prefix");
                let rule = bounds.map(|(least, most)| DelayRule { least, most, fenced_by: resources });
                Command::SetDelayRule(SetDelayRule { prefix, rule })
            }
            Step::Limits(limits, history) => Command::SetLimits(SetLimits { limits, history }),
            Step::Confirm { delay, resource, off } => {
                let (lock, slot, began) = self::delay(model, delay);
                let required = model.base.token(began);
                let floor = Token::new(required.get().saturating_add_signed(off)).unwrap_or(required);
                Command::ConfirmFloor(ConfirmFloor { resource, lock, slot, floor, by: anonymous() })
            }
            Step::History(history) => Command::SetLimits(SetLimits { limits: model.limits.clone(), history }),
            Step::Version(version) => Command::SetVersion(SetVersion { version: ClusterVersion(version) }),
        }
    }
}

fn principal(other: bool) -> Principal {
    if other { Principal::new("other").expect("a name") } else { anonymous() }
}

fn open(key: u8, ttl: u64) -> OpenSession {
    OpenSession {
        key: KeyHash([key; 32]),
        principal: anonymous(),
        client: ClientName::new(&format!("client {key}")).expect("a name"),
        ttl: Millis(ttl),
    }
}

fn task_name(pick: u8) -> TaskName {
    TaskName::new(["t", "u", "v"][usize::from(pick) % 3]).expect("a label")
}

fn part(part: &Part) -> AcquirePart {
    AcquirePart {
        lock: lock(part.lock),
        mode: part.mode,
        capacity: part.capacity,
        slots: part.slots,
        delay: part.delay,
        fenced_by: part.resources.clone(),
    }
}

/// Makes a request invalid, in one of seven ways. 0 leaves it as it is.
fn invalidate(mut acquire: Acquire, invalid: u8) -> Acquire {
    match invalid {
        1 => acquire.parts[0].capacity = 0,
        2 => acquire.parts[0].capacity = 10_001,
        3 => acquire.parts[0].slots = 4,
        4 => (acquire.parts[0].capacity, acquire.parts[0].mode) = (2, Mode::Shared),
        5 => acquire.parts[0].delay = LockDelay::Explicit(Millis(u64::MAX)),
        6 => acquire.parts.clear(),
        7 => acquire.parts.push(acquire.parts[0].clone()),
        _ => {}
    }
    acquire
}

/// Returns the lock and slot of a current lock-delay, and the log index at which it began. Invents them if there is no
/// lock-delay, or for the highest pick, 5.
fn delay(model: &Reference, pick: Pick) -> (LockName, Slot, LogIndex) {
    match recent(&model.delays, pick).filter(|_| pick < 5) {
        Some(delay) => (delay.lock.clone(), delay.slot, delay.began),
        None => (lock(pick), Slot(0), LogIndex(0)),
    }
}

/// Returns a release. `part` selects what it names: the whole acquisition (0, 1), a lock that is often wrong (2), a slot that is
/// often wrong (3), or exactly this hold.
fn release(held: &ClaimedHold, part: u8) -> Command {
    let part = match part {
        0 | 1 => None,
        2 => Some((lock(held.lock.as_str().len() as u8), Some(Slot(0)))),
        3 => Some((held.lock.clone(), Some(Slot(1)))),
        _ => Some((held.lock.clone(), Some(held.slot))),
    };
    Command::Release(Release { acquisition: held.acquisition, part, token: held.token })
}

/// Returns a valid release or cancellation of an open request, which is one that waits or holds locks.
fn release_or_cancel(model: &Reference, open: Pick, cancels: bool) -> Command {
    let opened: Vec<_> = model.requests.iter().filter(|request| request.is_open()).collect();
    let Some(request) = recent(&opened, open) else {
        return Command::Cancel(Cancel { acquisition: id(SessionId(1), 1) });
    };
    let token = request.held().next().map(|hold| hold.token);
    match token.filter(|_| !cancels) {
        Some(token) => Command::Release(Release { acquisition: request.id, part: None, token }),
        None => Command::Cancel(Cancel { acquisition: request.id }),
    }
}
