//! Maps each lock and slot to its highest accepted token (high-water mark). The memory, file and object adapters use this map.

use std::collections::BTreeMap;

use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use serde::{Deserialize, Serialize};

use crate::admit::{HighWaterMark, MarkKey, Step};
use crate::error::FenceError;

/// The marks of a resource. In JSON, they are a list, because the keys of a JSON object can only be text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<Entry>", try_from = "Vec<Entry>")]
pub(super) struct Marks(BTreeMap<MarkKey, HighWaterMark>);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    cluster: String,
    lock: LockName,
    slot: Slot,
    mark: u64,
}

impl Marks {
    /// Applies the step to the map, and returns the new mark, or `None` if the slot has none. If the token is stale, it fails
    /// and changes nothing.
    pub(super) fn apply(&mut self, step: &Step) -> Result<Option<HighWaterMark>, FenceError> {
        let mark = step.next(self.0.get(&step.key).copied())?;
        match mark {
            Some(mark) => self.0.insert(step.key.clone(), mark),
            None => self.0.remove(&step.key),
        };
        Ok(mark)
    }
}

/// The object adapter keeps an entry of its own among the marks.
#[cfg(feature = "object-store")]
impl Marks {
    pub(super) fn lock_of(&self, cluster: palisade_core::ids::ClusterId, slot: Slot) -> Option<&LockName> {
        self.0.keys().find(|key| key.cluster == cluster && key.slot == slot).map(|key| &key.lock)
    }

    pub(super) fn remove(&mut self, cluster: palisade_core::ids::ClusterId, slot: Slot) {
        self.0.retain(|key, _| key.cluster != cluster || key.slot != slot);
    }

    pub(super) fn insert(&mut self, key: MarkKey, mark: HighWaterMark) {
        self.0.insert(key, mark);
    }
}

impl From<Marks> for Vec<Entry> {
    fn from(Marks(marks): Marks) -> Self {
        let entry = |(MarkKey { cluster, lock, slot }, HighWaterMark(mark)): (MarkKey, HighWaterMark)| {
            Entry { cluster: cluster.to_string(), lock, slot, mark: mark.get() }
        };
        marks.into_iter().map(entry).collect()
    }
}

impl TryFrom<Vec<Entry>> for Marks {
    type Error = &'static str;

    fn try_from(entries: Vec<Entry>) -> Result<Self, &'static str> {
        let mut marks = BTreeMap::new();
        for Entry { cluster, lock, slot, mark } in entries {
            let cluster = cluster.parse().map_err(|_| "a cluster ID is malformed")?;
            let mark = Token::new(mark).ok_or("a high-water mark is not a token")?;
            if marks.insert(MarkKey { cluster, lock, slot }, HighWaterMark(mark)).is_some() {
                return Err("a lock has two high-water marks");
            }
        }
        Ok(Self(marks))
    }
}
