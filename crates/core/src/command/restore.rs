//! The items of a backup, and the command that restores them (docs/operate/backup.md).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{SetDelayRule, SetLimits};
use crate::access::Account;
use crate::ids::{LockName, LockPrefix, Principal, Slot, WallTime};
use crate::job_details::Schedule;
use crate::job_timeline::Gap;
use crate::jobs::OlderKey;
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
    /// Belongs to the checkpoint of the lock's slot 0, whose name and version it has, and must be restored after it. Needs
    /// [`ClusterVersion::HAS_JOB_TIMELINES`](super::ClusterVersion::HAS_JOB_TIMELINES).
    Job(LockName, JobPart),
}

/// What a job has besides its record. All older keys of a job wouldn't fit into one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobPart {
    State(JobState),
    /// The oldest comes first.
    OlderKeys(Vec<OlderKey>),
}

/// Everything except the keys that decides whether a job runs or is late. Backup files contain it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobState {
    /// Like [`BackupItem::changed`]. An invocation that fails changes the schedule, but not the checkpoint.
    pub changed: u64,
    /// The checkpoint is a user's own list, although it looks like a record.
    pub is_plain: bool,
    pub schedule: Option<Schedule>,
    pub keeps_keys: bool,
    pub missed: Option<WallTime>,
    pub has_times_of_day: bool,
    pub gaps: Vec<Gap>,
    pub early_keys: Vec<String>,
}

impl Restore {
    pub fn has_jobs(&self) -> bool {
        self.items.iter().any(|item| matches!(item.value, ItemValue::Job(..)))
    }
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
            ItemValue::Job(lock, _) => ItemName::Checkpoint(lock.clone(), Slot(0)),
        }
    }

    pub fn is_removal(&self) -> bool {
        match &self.value {
            ItemValue::Settings(_) | ItemValue::Job(..) => false,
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
