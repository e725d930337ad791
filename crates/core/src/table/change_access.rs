//! Adds, changes and removes principals.

use std::sync::Arc;

use super::break_lock::check_admin_delay;
use super::{ApplyContext, LockTable};
use crate::access::{Account, Credential, Denial, Overlap, Target};
use crate::command::{AccessChange, ChangeAccess, ItemName, NewCredential, NewLimits};
use crate::event::{ClusterEvent, Event};
use crate::ids::{AcquisitionId, Millis, Principal};
use crate::limits::{OVERLAP_MAX, RIGHTS_MAX};
use crate::reply::{BadArgument, EndReason, LimitName, Refusal, Reply};
use crate::rights::{Right, Rights, Verb};
use crate::session::{AcquisitionState, OutcomeKind};
use crate::usage::Usage;

impl LockTable {
    pub(super) fn change_access(
        &mut self,
        ctx: &mut ApplyContext,
        command: &ChangeAccess,
    ) -> Result<Reply, Refusal> {
        let ChangeAccess { principal, change } = command;
        let reply = match change {
            AccessChange::Add { credential, rights } => {
                self.add_account(principal, credential, rights)?;
                self.issue_credential(ctx, principal, credential, Millis(0))?
            }
            AccessChange::Renew { credential, overlap } => {
                self.issue_credential(ctx, principal, credential, *overlap)?
            }
            AccessChange::EndOverlap { generation } => {
                self.account_mut(principal)?
                    .overlap
                    .take_if(|overlap| overlap.credential.generation == *generation);
                Reply::Done
            }
            AccessChange::Update { allow, disallow, limits } => {
                let rights = self.update_account(principal, allow, disallow, *limits)?;
                self.end_denied_waits(ctx, principal, &rights);
                Reply::Done
            }
            AccessChange::Revoke { end_sessions } => {
                let account = self.account_mut(principal)?;
                (account.credential, account.overlap) = (None, None);
                let sessions = if *end_sessions { self.end_sessions_of(ctx, principal, None) } else { 0 };
                self.end_denied_waits(ctx, principal, &Rights::default());
                Reply::SessionsEnded { sessions }
            }
            AccessChange::Remove => {
                // This call only checks that the principal exists and isn't built in.
                self.account_mut(principal)?;
                Arc::make_mut(&mut self.accounts).remove(principal);
                Reply::SessionsEnded { sessions: self.end_sessions_of(ctx, principal, None) }
            }
            AccessChange::EndSessions { lock_delay } => {
                check_admin_delay(*lock_delay)?;
                if !principal.is_built_in() {
                    self.account_mut(principal)?;
                }
                Reply::SessionsEnded { sessions: self.end_sessions_of(ctx, principal, *lock_delay) }
            }
        };
        // Record the change, so that a restore doesn't replace the principal with its state in an older backup.
        // `EndOverlap` and `EndSessions` don't count as changes, because they leave the admin's settings as they are.
        if !matches!(change, AccessChange::EndOverlap { .. } | AccessChange::EndSessions { .. }) {
            self.record_change(ItemName::Principal(principal.clone()), self.this_change());
        }
        ctx.events.push(Event::Cluster(ClusterEvent::AccessChanged));
        Ok(reply)
    }

    fn account_mut(&mut self, principal: &Principal) -> Result<&mut Account, Refusal> {
        if principal.is_built_in() {
            return Err(Refusal::BadArgument(BadArgument::BuiltInPrincipal));
        }
        Arc::make_mut(&mut self.accounts)
            .get_mut(principal)
            .ok_or_else(|| Refusal::PrincipalUnknown(principal.clone()))
    }

    /// Creates an account without a credential. A repeated request has no effect.
    fn add_account(
        &mut self,
        principal: &Principal,
        new: &NewCredential,
        rights: &[Right],
    ) -> Result<(), Refusal> {
        if principal.is_built_in() {
            return Err(Refusal::BadArgument(BadArgument::BuiltInPrincipal));
        }
        if let Some(account) = self.accounts.get(principal) {
            let is_repeated = account.credential.as_ref().is_some_and(|current| new.repeats(current));
            return if is_repeated { Ok(()) } else { Err(Refusal::PrincipalExists(principal.clone())) };
        }
        self.check_principal_count()?;
        let rights = collect_rights(rights.iter())?;
        let account = Account { credential: None, overlap: None, rights, limits: Usage::DEFAULT_LIMITS };
        Arc::make_mut(&mut self.accounts).insert(principal.clone(), account);
        Ok(())
    }

    /// Refuses one more principal if there is no room for it.
    pub(super) fn check_principal_count(&self) -> Result<(), Refusal> {
        let max = self.header.limits.principals_max;
        if self.accounts.len() >= max as usize {
            return Err(Refusal::LimitReached { limit: LimitName::Principals, max: max.into() });
        }
        Ok(())
    }

    /// Gives a principal a new credential, and replies with its generation. The previous credential stays valid for
    /// `overlap_length`.
    fn issue_credential(
        &mut self,
        ctx: &ApplyContext,
        principal: &Principal,
        new: &NewCredential,
        overlap_length: Millis,
    ) -> Result<Reply, Refusal> {
        if overlap_length > OVERLAP_MAX {
            return Err(Refusal::BadArgument(BadArgument::Overlap));
        }
        let new_generation = self.header.token_base.at(ctx.at.index);
        let account = self.account_mut(principal)?;
        let generation = match account.credential.take() {
            // The request is a repetition, so keep the generation. Only one previous credential stays valid, so a
            // second renewal would invalidate the access token that the clients still use.
            Some(current) if new.repeats(&current) => current.generation,
            previous => {
                let previous = previous.filter(|_| overlap_length.0 > 0);
                account.overlap = previous.map(|credential| Overlap {
                    credential,
                    began_at: ctx.at.wall,
                    length: overlap_length,
                });
                new_generation
            }
        };
        account.credential =
            Some(Credential { generation, key: new.key.clone(), request_id: new.request_id });
        Ok(Reply::Issued { generation })
    }

    /// Changes rights and limits, and returns the new rights.
    fn update_account(
        &mut self,
        principal: &Principal,
        allow: &[Right],
        disallow: &[Right],
        limits: NewLimits,
    ) -> Result<Rights, Refusal> {
        let max = self.principal_limits_max();
        if limits.sessions > Some(max.sessions) || limits.locks > Some(max.locks) {
            return Err(Refusal::BadArgument(BadArgument::PrincipalLimits));
        }
        let account = self.account_mut(principal)?;
        account.rights =
            collect_rights(account.rights.iter().chain(allow).filter(|right| !disallow.contains(right)))?;
        account.limits = Usage {
            sessions: limits.sessions.unwrap_or(account.limits.sessions),
            locks: limits.locks.unwrap_or(account.limits.locks),
            bytes: limits.bytes.unwrap_or(account.limits.bytes),
        };
        Ok(account.rights.clone())
    }

    /// Ends all sessions of a principal, and returns their number.
    pub(super) fn end_sessions_of(
        &mut self,
        ctx: &mut ApplyContext,
        principal: &Principal,
        lock_delay: Option<Millis>,
    ) -> u64 {
        let own = self.sessions().filter(|(_, session)| session.principal == *principal);
        let sessions: Vec<_> = own.map(|(id, _)| id).collect();
        for id in &sessions {
            self.end_session_by_admin(ctx, *id, lock_delay);
        }
        sessions.len() as u64
    }

    /// Ends the waits of a principal that these rights don't allow. Otherwise it could get a lock after losing the right.
    pub(super) fn end_denied_waits(
        &mut self,
        ctx: &mut ApplyContext,
        principal: &Principal,
        rights: &Rights,
    ) {
        let mut denied = Vec::new();
        for (id, session) in self.sessions().filter(|(_, session)| session.principal == *principal) {
            for (number, acquisition) in session.acquisitions.iter_full() {
                let waiting =
                    acquisition.filter(|acquisition| acquisition.state == AcquisitionState::Waiting);
                let mut parts = waiting.into_iter().flat_map(|acquisition| &acquisition.parts);
                if let Some(part) =
                    parts.find(|part| rights.for_lock(Verb::Acquire, part.lock.as_str()).is_none())
                {
                    denied.push((AcquisitionId { session: id, number }, Target::Lock(part.lock.clone())));
                }
            }
        }
        for (id, target) in denied {
            let denial =
                Denial { principal: principal.clone(), verb: Verb::Acquire, target, rights: rights.clone() };
            let how = OutcomeKind::Refused(Box::new(Refusal::Denied(Box::new(denial))));
            self.end_waiting(ctx, id, EndReason::Refused, how, None);
        }
    }
}

impl NewCredential {
    /// Returns whether the current credential was issued by an earlier copy of the same request.
    fn repeats(&self, current: &Credential) -> bool {
        self.request_id != 0 && self.request_id == current.request_id
    }
}

fn collect_rights<'a>(rights: impl Iterator<Item = &'a Right>) -> Result<Rights, Refusal> {
    let rights: Rights = rights.cloned().collect();
    if rights.iter().len() > RIGHTS_MAX {
        return Err(Refusal::LimitReached { limit: LimitName::Rights, max: RIGHTS_MAX as u64 });
    }
    Ok(rights)
}
