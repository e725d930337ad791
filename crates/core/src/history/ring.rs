//! Stores the latest ended holds of all locks, in the order in which they ended.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{EndedHold, Gap};
use crate::ids::{LogIndex, WallTime};

/// The maximum number of holds in one chunk. The history is cloned for each snapshot and each request for old holds. A
/// clone shares the chunks with the original, so a later change copies only the chunk that it affects.
pub(super) const CHUNK: usize = 256;

/// The holds are stored in chunks. A clone copies only pointers, and a change copies only one chunk.
#[derive(Clone, Default)]
pub(super) struct Ring {
    pub(super) chunks: VecDeque<Arc<VecDeque<EndedHold>>>,
    pub(super) len: usize,
    /// The entry that ended the last removed hold. 0 if no hold was removed.
    pub(super) removed: LogIndex,
}

impl Ring {
    pub(super) fn new(removed: LogIndex, holds: Vec<EndedHold>) -> Self {
        let mut ring = Self { removed, ..Self::default() };
        holds.into_iter().for_each(|hold| ring.push(hold));
        ring
    }

    pub(super) fn push(&mut self, hold: EndedHold) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK => Arc::make_mut(last).push_back(hold),
            _ => {
                let mut chunk = VecDeque::with_capacity(CHUNK);
                chunk.push_back(hold);
                self.chunks.push_back(Arc::new(chunk));
            }
        }
        self.len += 1;
    }

    /// Removes the oldest hold if there are more than `max`.
    pub(super) fn pop_beyond(&mut self, max: u32) -> Option<EndedHold> {
        let first = self.chunks.front_mut().filter(|_| self.len > max as usize)?;
        let oldest = Arc::make_mut(first).pop_front()?;
        if first.is_empty() {
            self.chunks.pop_front();
        }
        self.removed = oldest.end;
        self.len -= 1;
        Some(oldest)
    }

    /// Returns up to where holds were removed. Their times aren't stored, but they ended before the oldest hold that is left.
    pub(super) fn gap(&self) -> Gap {
        if self.removed == LogIndex(0) {
            return Gap::default();
        }
        let ended_at = self.iter().next().map_or(WallTime(u64::MAX), |oldest| oldest.ended_at);
        Gap { end: self.removed, ended_at }
    }

    /// Returns the holds whose number is below `before`, the latest first. Finding the first one is fast.
    pub(super) fn before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        let is_earlier = move |hold: &EndedHold| hold.is_before(before);
        let chunks = self.chunks.partition_point(|chunk| chunk.front().is_some_and(is_earlier));
        self.chunks
            .range(..chunks)
            .flat_map(|chunk| chunk.iter())
            .rev()
            .skip_while(move |hold| !is_earlier(hold))
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }
}

/// Ignores where the chunks start.
impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.removed == other.removed && self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for Ring {}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring").field("removed", &self.removed).field("len", &self.len).finish()
    }
}

/// Serializes the holds in order, without chunks, so that equal lists have equal bytes.
struct Holds<'a>(&'a Ring);

impl Serialize for Holds<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut seq = serializer.serialize_seq(Some(self.0.len))?;
        self.0.iter().try_for_each(|hold| seq.serialize_element(hold))?;
        seq.end()
    }
}

impl Serialize for Ring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.removed, Holds(self)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Ring {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (removed, holds) = <(LogIndex, Vec<EndedHold>)>::deserialize(deserializer)?;
        Ok(Self::new(removed, holds))
    }
}
