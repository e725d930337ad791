//! Decides whether the caller of a command may send it.
//!
//! The API checks the rights as well, and refuses most forbidden requests before they reach the log. But a request can
//! pass that check just before a revocation, and reach the log after it. This check runs in log order, so no entry
//! after the revocation has an effect for the revoked caller.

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
        // The built-in principals have no account. The access token of `root` always has generation 0.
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
                // The session has ended or is unknown, so it has no locks to check. A right for any lock is enough,
                // because the caller learns only that the session doesn't exist.
                None => rights.for_any(verb, ""),
            },
        }
    }

    /// Refuses a command if the caller's credential is invalid, if the session belongs to another principal, or if the
    /// caller lacks a right.
    pub(super) fn authorize(&self, caller: &Caller, command: &Command) -> Result<(), Refusal> {
        let rights = self.rights_of(caller).ok_or(Refusal::Unauthenticated)?;
        let session = command.session().and_then(|id| self.sessions.get(&id));
        if let Some(id) = command.session() {
            match session {
                Some(session) if session.principal != caller.principal => return Err(Refusal::KeyInUse),
                // The session has ended or is unknown. Return that error even if the caller also lacks a right. From a
                // `Denied` refusal, the client would conclude that its lease was renewed (`Refusal::is_for_session`).
                None if matches!(command, Command::Acquire(_)) => return Err(self.session_error(id)),
                Some(_) | None => {}
            }
        }
        // A repeated acquire request needs no right. If the caller has lost the right since the first copy was granted,
        // it must still get the grant. Otherwise it would hold a lock without knowing it.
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

    /// Removes the details about locks that the caller may not observe from a refusal: the names in a deadlock, and the
    /// client that holds the lock now (`superseded`).
    ///
    /// `named` is the lock that the request names. If it is `None`, the current holder is shown only if the caller may
    /// observe all locks of that holder's acquisition.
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
    /// Checks that the rights allow a verb for every lock that this session holds or waits for. Returns one of the
    /// matching rights, or `None` if a lock isn't covered. A session without locks needs a right with the pattern `*`.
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
    /// Returns the verbs and targets for which the caller needs a right.
    pub fn needs(&self) -> impl Iterator<Item = (Verb, Target)> {
        let lock = |verb, lock: &LockName| (verb, Target::Lock(lock.clone()));
        let parts = if let Self::Acquire(acquire) = self { acquire.parts.as_slice() } else { &[] };
        let other = match self {
            Self::Acquire(_) => None,
            Self::OpenSession(_) | Self::ReopenSession(_) => Some((Verb::Acquire, Target::NewSession)),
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
            | Self::BootstrapClosed(_)
            | Self::FinishRestore
            | Self::StartEpoch(_)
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

    /// Returns the lock that a `Release` or `SetCheckpoint` command names. These commands need no right, so the caller
    /// can name any lock, and `LockTable::redact` must hide its holder unless the caller may observe it.
    pub fn own_lock(&self) -> Option<&LockName> {
        match self {
            Self::Release(release) => release.part.as_ref().map(|(lock, _)| lock),
            Self::SetCheckpoint(set) => Some(&set.lock),
            _ => None,
        }
    }
}
