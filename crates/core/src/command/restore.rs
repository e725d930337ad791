//! The items of a backup, and the command that restores them (docs/operate/backup.md).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{SetDelayRule, SetLimits};
use crate::access::Account;
use crate::ids::{LockName, LockPrefix, Principal, Slot};
use crate::payload::Checkpoint;

/// Restores each item that is newer than what the table has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub items: Vec<BackupItem>,
    pub by: Principal,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupItem {
    /// The version of the item: the token base plus the index of the entry that last changed it. Like a token, it keeps
    /// rising when the cluster is bootstrapped again. 0 for settings that nobody has changed.
    pub changed: u64,
    pub value: ItemValue,
}

/// The name and the value of an item. A value of `None` means that the item was removed. A backup lists removals, so
/// that restoring an older backup afterwards doesn't bring the item back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemValue {
    Settings(SetLimits),
    DelayRule(SetDelayRule),
    Checkpoint(LockName, Slot, Option<Checkpoint>),
    Principal(Principal, Option<Account>),
}

/// The key under which a restore compares the versions of one item.
///
/// Items are restored in this order. Settings come first, because they limit the others. Principals come last, so that
/// an application finds its rules and checkpoints as soon as its access token works.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ItemName {
    Settings,
    DelayRule(LockPrefix),
    Checkpoint(LockName, Slot),
    Principal(Principal),
}

impl BackupItem {
    pub fn name(&self) -> ItemName {
        match &self.value {
            ItemValue::Settings(_) => ItemName::Settings,
            ItemValue::DelayRule(set) => ItemName::DelayRule(set.prefix.clone()),
            ItemValue::Checkpoint(lock, slot, _) => ItemName::Checkpoint(lock.clone(), *slot),
            ItemValue::Principal(principal, _) => ItemName::Principal(principal.clone()),
        }
    }

    pub fn is_removal(&self) -> bool {
        match &self.value {
            ItemValue::Settings(_) => false,
            ItemValue::DelayRule(set) => set.rule.is_none(),
            ItemValue::Checkpoint(_, _, checkpoint) => checkpoint.is_none(),
            ItemValue::Principal(_, account) => account.is_none(),
        }
    }
}

impl fmt::Display for ItemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings => write!(f, "the settings"),
            Self::DelayRule(prefix) => write!(f, "the lock-delay rule of {prefix:?}"),
            Self::Checkpoint(lock, slot) => write!(f, "the checkpoint of {lock}, slot {slot}"),
            Self::Principal(principal) => write!(f, "the principal {principal}"),
        }
    }
}
