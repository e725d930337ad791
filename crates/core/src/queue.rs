//! The queue of a lock.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::{AcquisitionId, LogIndex};

/// The waiting acquisitions in order of arrival.
///
/// The key is the index of the entry with the acquire request. An entry contains at most one request, so the
/// index is unique.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(
    clippy::box_collection,
    reason = "most locks have no queue, and an inline map would make up half of the size of a lock"
)]
pub struct WaitQueue {
    /// `None` if the queue is empty, which saves memory.
    waiters: Option<Box<BTreeMap<LogIndex, AcquisitionId>>>,
}

impl WaitQueue {
    /// Adds an acquisition at the end.
    pub fn push(&mut self, arrived: LogIndex, acquisition: AcquisitionId) {
        self.waiters.get_or_insert_default().insert(arrived, acquisition);
    }

    /// Removes the acquisition whose request arrived in this entry. Returns whether it was in the queue.
    pub fn remove(&mut self, arrived: LogIndex) -> bool {
        let Some(waiters) = &mut self.waiters else { return false };
        let was_queued = waiters.remove(&arrived).is_some();
        if waiters.is_empty() {
            self.waiters = None;
        }
        was_queued
    }

    pub fn head(&self) -> Option<(LogIndex, AcquisitionId)> {
        self.waiters.as_ref()?.first_key_value().map(|(at, id)| (*at, *id))
    }

    /// Returns the queue position: 1 for the next waiter.
    pub fn queue_position(&self, arrived: LogIndex) -> u32 {
        u32::try_from(self.ahead_of(arrived).count() + 1).unwrap_or(u32::MAX)
    }

    /// Returns the waiters that arrived before this entry, the nearest first.
    pub(crate) fn ahead_of(&self, arrived: LogIndex) -> impl Iterator<Item = (LogIndex, AcquisitionId)> {
        self.waiters.iter().flat_map(move |waiters| waiters.range(..arrived).rev()).map(|(at, id)| (*at, *id))
    }

    /// Returns the waiters in order of arrival.
    pub fn iter(&self) -> impl Iterator<Item = (LogIndex, AcquisitionId)> {
        self.waiters.iter().flat_map(|waiters| waiters.iter()).map(|(at, id)| (*at, *id))
    }

    pub fn len(&self) -> u32 {
        u32::try_from(self.waiters.as_ref().map_or(0, |waiters| waiters.len())).unwrap_or(u32::MAX)
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_none()
    }
}

/// Serializes the queue as a plain map, without the `Option`.
impl Serialize for WaitQueue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.waiters {
            Some(waiters) => waiters.serialize(serializer),
            None => BTreeMap::<LogIndex, AcquisitionId>::new().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for WaitQueue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let waiters = BTreeMap::deserialize(deserializer)?;
        Ok(Self { waiters: (!waiters.is_empty()).then(|| Box::new(waiters)) })
    }
}
