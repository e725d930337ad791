//! Restores the items of a backup: settings, lock-delay rules, checkpoints and principals (docs/operate/backup.md).
//!
//! Each item has a *change number*: the token base plus the index of the log entry that last changed it (`backup.rs`).
//! An item is restored only if it is newer than what the table has, except that a newer job gains the backup's keys
//! (`job_backup.rs`). Each item gets its own result, so a refused item doesn't stop the others.
//!
//! A backup is a text file that an admin can edit. So each item is checked against the same limits as the command that
//! normally sets it.

use std::sync::Arc;

use super::slot_memories::{SlotMemories, SlotMemoryLimits};
use super::{ApplyContext, Change, LockTable};
use crate::access::{Account, Credential};
use crate::command::{BackupItem, ItemName, ItemValue, Restore};
use crate::event::{ClusterEvent, Event};
use crate::ids::{LockName, Principal, Slot};
use crate::limits::{CAPACITY_MAX, Limits, OVERLAP_MAX, REMOVALS_MAX, RIGHTS_MAX};
use crate::payload::Checkpoint;
use crate::reply::{BadArgument, LimitName, Refusal, Reply, RestoreResult};
use crate::rights::Rights;

impl LockTable {
    pub(super) fn restore(&mut self, ctx: &mut ApplyContext, restore: &Restore) -> Reply {
        let results = restore.items.iter().map(|item| self.restore_item(ctx, item, &restore.by));
        Reply::Restored(results.map(|result| result.unwrap_or_else(RestoreResult::Refused)).collect())
    }

    fn restore_item(
        &mut self,
        ctx: &mut ApplyContext,
        item: &BackupItem,
        by: &Principal,
    ) -> Result<RestoreResult, Refusal> {
        let base = self.header.token_base.get();
        let (name, changed) = (item.name(), self.restored_change(item.changed));
        let stored = self.last_change(&name);
        if let ItemValue::Job(lock, part) = &item.value
            && stored == changed
        {
            return self.restore_job(lock, part);
        }
        if stored == changed || stored.number == item.changed {
            return Ok(RestoreResult::Unchanged);
        }
        if stored > changed {
            return match self.merge_into_job(item, ctx.at.wall)? {
                RestoreResult::NewerKept
                    if stored.number < item.changed && self.was_skipped(item.changed) =>
                {
                    Err(Refusal::BadArgument(BadArgument::ErasedVersion))
                }
                result => Ok(result),
            };
        }
        // The table remembers only the last `REMOVALS_MAX` removals of principals and rules. If it has forgotten a
        // removal since the bootstrap, an unknown item may be the one that an admin removed. Restoring that item would
        // undo the removal.
        let is_unknown =
            stored.number == 0 && matches!(name, ItemName::DelayRule(_) | ItemName::Principal(_));
        if is_unknown && self.changes.forgotten > base {
            return Err(Refusal::LimitReached { limit: LimitName::Removals, max: REMOVALS_MAX as u64 });
        }
        match &item.value {
            ItemValue::Settings(set) if self.would_drop_new_checkpoints(&set.limits) => {
                return Err(Refusal::BadArgument(BadArgument::DropsCheckpoints));
            }
            ItemValue::Settings(set) => into_result(self.set_limits(set, changed))?,
            ItemValue::DelayRule(set) => into_result(self.set_delay_rule(set, changed))?,
            ItemValue::Checkpoint(lock, slot, checkpoint) => {
                self.restore_checkpoint(lock, *slot, checkpoint.clone(), changed)?;
            }
            ItemValue::Job(..) => return Err(Refusal::BadArgument(BadArgument::JobWithoutRecord)),
            // With `--insecure`, every caller is `anonymous`. Anybody could then restore an admin whose access token
            // still works after the cluster was secured.
            ItemValue::Principal(..) if by.as_str() == Principal::ANONYMOUS => {
                return Err(Refusal::BadArgument(BadArgument::Insecure));
            }
            ItemValue::Principal(principal, account) => {
                self.restore_principal(ctx, principal, account.clone())?;
                self.record_change(name, changed);
            }
        }
        Ok(RestoreResult::Restored)
    }

    /// Returns the version of a restored item. Changes made since this cluster was bootstrapped have numbers above the token base.
    /// The number of a restored item is capped at the token base. So a backup never overwrites such a change, even if the file
    /// has a higher number.
    pub(super) fn restored_change(&self, original: u64) -> Change {
        Change { number: original.min(self.header.token_base.get()), original }
    }

    /// Returns whether these limits would make the table forget a checkpoint that a holder has saved or deleted since
    /// this cluster was bootstrapped.
    fn would_drop_new_checkpoints(&self, limits: &Limits) -> bool {
        let base = self.header.token_base.get();
        let count = |slots: &SlotMemories| {
            slots.iter().filter(|(_, _, (_, memory))| memory.checkpoint_changed.number > base).count()
        };
        let mut remaining = self.slot_memories.clone();
        remaining.shrink(SlotMemoryLimits {
            slots_max: limits.slot_memories_max,
            checkpoint_bytes_max: limits.checkpoint_bytes_max,
            ..self.slot_memory_limits()
        });
        remaining.len() < self.slot_memories.len() && count(&remaining) < count(&self.slot_memories)
    }

    fn restore_checkpoint(
        &mut self,
        lock: &LockName,
        slot: Slot,
        mut checkpoint: Option<Checkpoint>,
        changed: Change,
    ) -> Result<(), Refusal> {
        if slot.0 >= CAPACITY_MAX {
            return Err(Refusal::BadArgument(BadArgument::Capacity));
        }
        checkpoint.take_if(|checkpoint| checkpoint.data.is_empty());
        if let Some(Checkpoint { token, data, owner }) = &mut checkpoint {
            self.check_checkpoint_usage(owner, lock, slot, data)?;
            // A checkpoint contains the token of the holder that saved it. In a backup of another cluster, that token
            // can be higher than the token of the next holder here. Cap it, so that the checkpoint doesn't seem to come
            // from a later holder.
            *token = self.header.token_base.token(self.header.applied).min(*token);
        }
        let limits = self.slot_memory_limits();
        self.slot_memories.check_room(lock, slot, checkpoint.as_ref(), limits)?;
        self.slot_memories.check_nothing_is_forgotten(lock, slot, checkpoint.as_ref(), limits)?;
        self.forget_restored_job(lock, slot);
        self.follow_record(lock, slot, checkpoint.as_ref(), None);
        self.slot_memories.save_checkpoint(lock, slot, checkpoint, changed, limits);
        Ok(())
    }

    fn restore_principal(
        &mut self,
        ctx: &mut ApplyContext,
        principal: &Principal,
        account: Option<Account>,
    ) -> Result<(), Refusal> {
        if principal.is_built_in() {
            return Err(Refusal::BadArgument(BadArgument::BuiltInPrincipal));
        }
        // The principal can already have sessions, for example if an older backup was restored before this one. If it
        // now loses rights or is removed, the affected waits or sessions must end. Finding them is slow, so check the
        // principal's session count first.
        let has_sessions = self.usages.of(principal).sessions > 0;
        if let Some(account) = account {
            if !self.accounts.contains_key(principal) {
                self.check_principal_count()?;
            }
            let account = self.restorable_account(account)?;
            let rights =
                if account.credential.is_some() { account.rights.clone() } else { Rights::default() };
            Arc::make_mut(&mut self.accounts).insert(principal.clone(), account);
            if has_sessions {
                self.end_denied_waits(ctx, principal, &rights);
            }
        } else {
            Arc::make_mut(&mut self.accounts).remove(principal);
            if has_sessions {
                self.end_sessions_of(ctx, principal, None);
            }
        }
        ctx.events.push(Event::Cluster(ClusterEvent::AccessChanged));
        Ok(())
    }

    /// Checks the limits of an account, and removes access tokens whose generation is above the token base.
    ///
    /// The generation of an access token is the token base plus the index of the entry that issued it. This cluster can
    /// issue generations above its token base itself, so restoring one could make the same generation occur twice.
    fn restorable_account(&self, mut account: Account) -> Result<Account, Refusal> {
        if account.rights.iter().len() > RIGHTS_MAX {
            return Err(Refusal::LimitReached { limit: LimitName::Rights, max: RIGHTS_MAX as u64 });
        }
        if account.overlap.as_ref().is_some_and(|overlap| overlap.length > OVERLAP_MAX) {
            return Err(Refusal::BadArgument(BadArgument::Overlap));
        }
        let base = self.header.token_base.get();
        let is_too_new = |credential: &Credential| credential.key.is_some() && credential.generation > base;
        account.credential.take_if(|credential| is_too_new(credential));
        account.overlap.take_if(|overlap| account.credential.is_none() || is_too_new(&overlap.credential));
        if let Some(credential) = &mut account.credential {
            // If a request to renew the credential has the stored request ID, it counts as a retry. It then returns the
            // access token of the stored generation. So an admin who edits both values in a backup could get the access
            // token of any generation. The ID 0 matches no request, which prevents this.
            credential.request_id = 0;
        }
        Ok(account)
    }
}

fn into_result(reply: Reply) -> Result<(), Refusal> {
    if let Reply::Refused(refusal) = reply { Err(refusal) } else { Ok(()) }
}
