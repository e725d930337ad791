//! Tracks how many bytes each part of the log takes.

use std::collections::VecDeque;
use std::ops::Range;

/// A new mark begins after this many bytes. Results can be off by that much, plus one append.
const MARK_BYTES: u64 = 16 << 10;

/// The positions of log entries, as if the log were a single file that only grows.
#[derive(Clone, Debug, Default)]
pub struct LogSizes {
    marks: VecDeque<Mark>,
    /// The index after the last entry.
    end: u64,
    end_position: u64,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    position: u64,
}

impl LogSizes {
    pub(crate) fn append(&mut self, indexes: Range<u64>, bytes: u64) {
        if self.marks.back().is_none_or(|last| self.end_position - last.position >= MARK_BYTES) {
            self.marks.push_back(Mark { index: indexes.start, position: self.end_position });
        }
        self.end = indexes.end;
        self.end_position += bytes;
    }

    /// Removes all entries from `end` on. Their bytes stay on the disk, so they now count for the entries before them.
    pub(crate) fn truncate(&mut self, end: u64) {
        self.end = self.end.min(end);
        while self.marks.back().is_some_and(|last| last.index >= end) {
            self.marks.pop_back();
        }
    }

    /// Removes all entries before `first_kept`.
    pub(crate) fn purge(&mut self, first_kept: u64) {
        while self.marks.get(1).is_some_and(|second| second.index <= first_kept) {
            self.marks.pop_front();
        }
        if self.end <= first_kept {
            self.marks.clear();
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.marks.front().map_or(0, |first| self.end_position - first.position)
    }

    /// Returns the size of those entries of a range that are in the log.
    pub(crate) fn of(&self, indexes: Range<u64>) -> u64 {
        self.position(indexes.end).saturating_sub(self.position(indexes.start))
    }

    /// Returns the lowest index from which the entries before `end` take at most `bytes`.
    pub(crate) fn start_of_last(&self, bytes: u64, end: u64) -> u64 {
        let position = self.position(end).saturating_sub(bytes);
        let first = self.marks.partition_point(|mark| mark.position < position);
        self.marks.get(first).map_or(end, |mark| mark.index.min(end))
    }

    fn position(&self, index: u64) -> u64 {
        let next = self.marks.partition_point(|mark| mark.index <= index);
        let mark = self.marks.get(next.saturating_sub(1)).filter(|_| index < self.end);
        mark.map_or(self.end_position, |mark| mark.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_appends_truncations_and_purges() {
        let mut sizes = LogSizes::default();
        (1..=100).for_each(|index| sizes.append(index..index + 1, MARK_BYTES));
        assert_eq!(
            (sizes.total(), sizes.of(0..11), sizes.of(91..500)),
            (100 * MARK_BYTES, 10 * MARK_BYTES, 10 * MARK_BYTES)
        );
        assert_eq!(sizes.start_of_last(20 * MARK_BYTES, 51), 31);
        sizes.purge(31);
        sizes.truncate(91);
        assert_eq!((sizes.total(), sizes.of(0..51)), (70 * MARK_BYTES, 20 * MARK_BYTES));
        sizes.purge(200);
        sizes.append(200..201, 7);
        assert_eq!((sizes.total(), sizes.of(0..201)), (7, 7));
    }
}
