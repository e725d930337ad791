//! Lists the items of a backup, and remembers when each of them was last changed.
//!
//! The version of an item is the log index of its last change plus the token base. A restore compares these numbers, so
//! that it never replaces a newer item or brings back a removed one (`restore.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::LockTable;
use crate::change::Change;
use crate::command::{BackupItem, ItemName, ItemValue, SetDelayRule, SetLimits};
use crate::limits::REMOVALS_MAX;

/// The last changes of the settings, lock-delay rules and principals. The last change of a checkpoint is stored in its
/// `SlotMemory`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Changes {
    by_name: BTreeMap<ItemName, Change>,
    /// The items of `by_name` that were removed, the oldest first. At most [`REMOVALS_MAX`].
    removals: BTreeSet<(Change, ItemName)>,
    /// The `Change::number` of the newest removal that was dropped because of that limit. 0 if none was dropped.
    /// A restore needs it, because an item that is missing in `by_name` may then have been removed.
    pub(super) forgotten: u64,
}

impl LockTable {
    /// Returns the first `limit` items whose names sort after `after`, in the order of their names. This is slow, because
    /// it reads every slot whose last holder or checkpoint is remembered.
    pub fn backup_items(&self, after: Option<&ItemName>, limit: usize) -> Vec<BackupItem> {
        let names = self.backup_names().into_iter().filter(|name| Some(name) > after);
        names.take(limit).map(|name| self.backup_item(name)).collect()
    }

    /// Returns the sorted names of all items of a backup.
    pub fn backup_names(&self) -> Vec<ItemName> {
        let slots =
            self.slot_memories.iter().filter(|(_, _, (_, memory))| memory.checkpoint_changed.number > 0);
        let mut names: Vec<_> = slots
            .map(|(lock, slot, _)| ItemName::Checkpoint(lock.clone(), slot))
            .chain(self.changes.by_name.keys().filter(|name| **name != ItemName::Settings).cloned())
            .chain([ItemName::Settings])
            .collect();
        names.sort_unstable();
        names
    }

    /// Returns the current value of an item, or its removal.
    pub fn backup_item(&self, name: ItemName) -> BackupItem {
        let changed = self.last_change(&name).number;
        let value = match name {
            ItemName::Settings => ItemValue::Settings(SetLimits {
                limits: self.header.limits.clone(),
                history: self.history.sizes(),
            }),
            ItemName::DelayRule(prefix) => {
                ItemValue::DelayRule(SetDelayRule { rule: self.delay_rules.get(&prefix).cloned(), prefix })
            }
            ItemName::Checkpoint(lock, slot) => {
                let checkpoint = self.slot_memory(&lock, slot).and_then(|memory| memory.checkpoint.clone());
                ItemValue::Checkpoint(lock, slot, checkpoint)
            }
            ItemName::Principal(principal) => {
                let account = self.accounts.get(&principal).cloned();
                ItemValue::Principal(principal, account)
            }
        };
        BackupItem { changed, value }
    }

    pub(super) fn last_change(&self, name: &ItemName) -> Change {
        if let ItemName::Checkpoint(lock, slot) = name {
            return self.slot_memory(lock, *slot).map(|memory| memory.checkpoint_changed).unwrap_or_default();
        }
        self.changes.by_name.get(name).copied().unwrap_or_default()
    }

    /// Returns the version for an item that the current entry changes.
    pub(super) fn this_change(&self) -> Change {
        Change { number: self.header.token_base.at(self.header.applied), original: 0 }
    }

    /// Records that the settings, a rule or a principal has just been changed or removed.
    pub(super) fn record_change(&mut self, name: ItemName, changed: Change) {
        let is_removal = self.backup_item(name.clone()).is_removal();
        let changes = Arc::make_mut(&mut self.changes);
        if let Some(before) = changes.by_name.insert(name.clone(), changed) {
            changes.removals.remove(&(before, name.clone()));
        }
        if is_removal {
            changes.removals.insert((changed, name));
        }
        if changes.removals.len() > REMOVALS_MAX
            && let Some((changed, oldest)) = changes.removals.pop_first()
        {
            changes.by_name.remove(&oldest);
            changes.forgotten = changes.forgotten.max(changed.number);
        }
    }
}
