//! The version of an item in a backup.

use serde::{Deserialize, Serialize};

/// The last change of an item. A newer one compares as greater, and the default means that there was none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Change {
    /// The version of the item, which backups of this cluster contain as
    /// [`BackupItem::changed`](crate::command::BackupItem::changed). A restore caps it at
    /// the token base, so that every change in this incarnation is newer than a restored item.
    pub number: u64,
    /// The version that a restored item had in its backup, or 0 if the item wasn't restored. Backups of another cluster
    /// can have versions above this cluster's token base. These all get the same `number`, so this field decides which
    /// is newer.
    pub original: u64,
}
