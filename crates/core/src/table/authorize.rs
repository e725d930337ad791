//! Decides whether the caller of a command may send it.
//!
//! The API refuses most requests earlier. But only this decision has an exact place in the log: after a revocation, no
//! entry of the revoked caller has an effect.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::LockTable;
use crate::access::{Account, Caller, Denial, Target};
use crate::command::Command;
use crate::ids::{LockName, Principal};
use crate::reply::Refusal;
use crate::rights::{Right, Rights, Verb};
use crate::session::Session;

static ADMIN: LazyLock<Rights> = LazyLock::new(|| Rights::from_iter([Right::ADMIN]));

impl LockTable {
    /// Returns all principals except the built-in ones.
    pub fn accounts(&self) -> &BTreeMap<Principal, Account> {
        &self.accounts
    }

    /// Returns the rights of a caller, or `None` if its credential is invalid.
    pub fn rights_of(&self, caller: &Caller) -> Option<&Rights> {
        match (caller.principal.as_str(), caller.generation) {
            (Principal::ROOT, Some(0)) | (Principal::ANONYMOUS, None) => Some(&ADMIN),
            _ => {
                let account = self.accounts.get(&caller.principal)?;
                account.accepts(caller).then_some(&account.rights)
            }
        }
    }

    /// Returns one of these rights that allows a verb for a target.
    pub fn right_for<'a>(&self, rights: &'a Rights, verb: Verb, target: &Target) -> Option<&'a Right> {
        match target {
            Target::Lock(lock) => rights.for_lock(verb, lock.as_str()),
            Target::Prefix(prefix) => rights.for_all(verb, prefix.as_str()),
            Target::Cluster => rights.for_all(verb, ""),
            Target::NewSession => rights.for_any(verb, ""),
            Target::Session(id) => match self.sessions.get(id) {
                Some(session) => session.covered_by(rights, verb),
                // The caller only learns that the session has ended.
                None => rights.for_any(verb, ""),
            },
        }
    }

    pub(super) fn authorize(&self, caller: &Caller, command: &Command) -> Result<(), Refusal> {
        let rights = self.rights_of(caller).ok_or(Refusal::Unauthenticated)?;
        let session = command.session().and_then(|id| self.sessions.get(&id));
        if let Some(id) = command.session() {
            match session {
                Some(session) if session.principal != caller.principal => return Err(Refusal::KeyInUse),
                // The session isn't live. A `Denied` refusal would make the client believe that its lease was renewed.
                None if matches!(command, Command::Acquire(_)) => return Err(self.session_error(id)),
                Some(_) | None => {}
            }
        }
        // A repeated request must get its grant. Otherwise the client would hold a lock without knowing it.
        if let (Command::Acquire(acquire), Some(session)) = (command, session)
            && acquire.number.is_some_and(|number| session.acquisitions.contains(number))
        {
            return Ok(());
        }
        let missing = command.needs().find(|(verb, target)| self.right_for(rights, *verb, target).is_none());
        let Some((verb, target)) = missing else { return Ok(()) };
        let denial = Denial { principal: caller.principal.clone(), verb, target, rights: rights.clone() };
        Err(Refusal::Denied(Box::new(denial)))
    }

    /// Removes from a refusal what it says about locks that the caller may not observe. `named` is the lock in the
    /// request. Without one, another holder appears only if the caller may observe all locks of that acquisition.
    pub fn redact(&self, caller: &Caller, named: Option<&LockName>, refusal: &mut Refusal) {
        let rights = self.rights_of(caller).cloned().unwrap_or_default();
        if let Refusal::WouldDeadlock(deadlock) = refusal {
            deadlock.redact(&rights);
        }
        if let Refusal::SessionEnded { superseded, .. }
        | Refusal::AlreadyEnded { superseded, .. }
        | Refusal::NotHeld { superseded } = refusal
        {
            let is_hidden = |lock: &LockName| !rights.may_observe(lock.as_str());
            superseded.take_if(|holder| match named {
                Some(lock) => is_hidden(lock),
                None => self
                    .acquisition(holder.acquisition)
                    .is_none_or(|other| other.parts.iter().any(|part| is_hidden(&part.lock))),
            });
        }
    }
}

impl Session {
    /// Returns one of the rights that together allow a verb for all locks of this session. A session without locks
    /// needs the pattern `*`.
    pub fn covered_by<'a>(&self, rights: &'a Rights, verb: Verb) -> Option<&'a Right> {
        rights.for_all(verb, "").or_else(|| {
            let mut last = None;
            for (_, acquisition) in self.acquisitions.iter() {
                for part in &acquisition.parts {
                    last = Some(rights.for_lock(verb, part.lock.as_str())?);
                }
            }
            last
        })
    }
}

impl Command {
    /// Returns everything that the rights of the caller must allow.
    pub fn needs(&self) -> impl Iterator<Item = (Verb, Target)> {
        let lock = |verb, lock: &LockName| (verb, Target::Lock(lock.clone()));
        let parts = if let Self::Acquire(acquire) = self { acquire.parts.as_slice() } else { &[] };
        let other = match self {
            Self::Acquire(_) => None,
            Self::OpenSession(_) => Some((Verb::Acquire, Target::NewSession)),
            // A holder that has lost its right can still finish its work and release the lock.
            Self::CloseSession(_)
            | Self::RetireKey(_)
            | Self::RecordKeepalives(_)
            | Self::Release(_)
            | Self::Cancel(_)
            | Self::SetMetadata(_)
            | Self::SetCheckpoint(_)
            | Self::ReportProgress(_) => None,
            Self::ConfirmFloor(confirm) => Some(lock(Verb::Fence, &confirm.lock)),
            Self::BreakLock(request) => Some(lock(Verb::Break, &request.lock)),
            Self::SetCapacity(set) => Some(lock(Verb::Break, &set.lock)),
            Self::EndSession(end) => Some((Verb::Break, Target::Session(end.session))),
            Self::ChangeAccess(_)
            | Self::SetDelayRule(_)
            | Self::SetLimits(_)
            | Self::Restore(_)
            | Self::SetVersion(_)
            | Self::Bootstrap(_)
            | Self::LeaderReady(_)
            | Self::ExpireSessions(_)
            | Self::ExpireUnnotified(_)
            | Self::Tick(_)
            | Self::RecordReports(_)
            | Self::EndWait(_)
            | Self::EndOverdue(_)
            | Self::EndLockDelay(_) => Some((Verb::Admin, Target::Cluster)),
        };
        parts.iter().map(move |part| lock(Verb::Acquire, &part.lock)).chain(other)
    }

    /// Returns the lock that the caller claims to hold. It needs no right for this, so it can name any lock.
    pub fn own_lock(&self) -> Option<&LockName> {
        match self {
            Self::Release(release) => release.part.as_ref().map(|(lock, _)| lock),
            Self::SetCheckpoint(set) => Some(&set.lock),
            _ => None,
        }
    }
}
