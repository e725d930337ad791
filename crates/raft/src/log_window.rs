//! Keeps the newest entries of the log in memory.
//!
//! These entries are the *window*. `LogStore` reads from it when committed entries are applied, and when the leader
//! sends recent entries to followers. Older entries must be read from the storage engine.
//!
//! The window normally holds up to `TAIL_BYTES`, and drops its oldest entries to make room. But an entry that isn't
//! durable yet can't be read from the engine. So it stays, even if the window grows beyond that size.

use std::collections::VecDeque;
use std::ops::Range;

use crate::engine::{LogPoint, Record, Recovered, TAIL_BYTES};

#[derive(Debug, Default)]
pub(crate) struct LogWindow {
    /// The first index of the whole log. Entries before the window are in the engine.
    log_first: u64,
    /// The index of the first record in the window.
    first: u64,
    records: VecDeque<Record>,
    /// The total size of `records`.
    bytes: usize,
    /// All entries before this index are durable.
    durable_end: u64,
}

impl LogWindow {
    /// Creates the window from the data that the engine found at startup. Takes the entries out of `recovered.tail`.
    pub(crate) fn new(recovered: &mut Recovered) -> Self {
        let Some((log_first, last)) = recovered.log else {
            let next = recovered.purged.map_or(0, |point| point.index + 1);
            return Self { log_first: next, first: next, durable_end: next, ..Self::default() };
        };
        let records: VecDeque<_> = std::mem::take(&mut recovered.tail).into();
        Self {
            log_first,
            first: last + 1 - records.len() as u64,
            bytes: records.iter().map(Record::stored_bytes).sum(),
            records,
            durable_end: last + 1,
        }
    }

    /// Returns the first index of the log, and the index after its last one.
    pub(crate) fn span(&self) -> Range<u64> {
        self.log_first..self.end()
    }

    /// Returns the index of the first record in the window.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the index after the last entry. The window and the log end at the same index.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    pub(crate) fn last(&self) -> Option<LogPoint> {
        self.records.back().map(|record| LogPoint { term: record.term, index: self.end() - 1 })
    }

    /// Appends records. The first one has the index `first`, which must be the end of the log unless the log is empty.
    pub(crate) fn push(&mut self, first: u64, records: &[Record]) {
        // An empty log can begin at any index, for example after a snapshot.
        if self.records.is_empty() && self.span().is_empty() {
            (self.log_first, self.first, self.durable_end) = (first, first, first);
        }
        self.bytes += records.iter().map(Record::stored_bytes).sum::<usize>();
        self.records.extend(records.iter().cloned());
        self.shrink();
    }

    /// Records that all entries before `end` are durable.
    pub(crate) fn mark_durable(&mut self, end: u64) {
        self.durable_end = self.durable_end.max(end);
        self.shrink();
    }

    /// Drops the oldest durable entries while the window is too large. The last entry always stays.
    fn shrink(&mut self) {
        while self.bytes > TAIL_BYTES && self.records.len() > 1 && self.first < self.durable_end {
            if let Some(oldest) = self.records.pop_front() {
                self.bytes -= oldest.stored_bytes();
                self.first += 1;
            }
        }
    }

    /// Removes all entries from `end` on. If the window is empty afterwards but the log isn't, it
    /// [needs a refill](Self::needs_refill).
    pub(crate) fn truncate(&mut self, end: u64) {
        let keep = usize::try_from(end.saturating_sub(self.first)).unwrap_or(usize::MAX);
        while self.records.len() > keep {
            if let Some(newest) = self.records.pop_back() {
                self.bytes -= newest.stored_bytes();
            }
        }
        // If `end` was before the window, move the empty window back to the new end of the log.
        self.first = self.first.min(end).max(self.log_first.min(end));
        self.durable_end = self.durable_end.min(end);
    }

    /// Returns the entries that must be read from the engine, if the window is empty but the log isn't. The window must
    /// contain at least the last entry, because `last` returns its term.
    pub(crate) fn needs_refill(&self) -> Option<Range<u64>> {
        const REFILL_ENTRIES: u64 = 64;
        let span = self.span();
        let empty = self.records.is_empty() && !span.is_empty();
        empty.then(|| span.end.saturating_sub(REFILL_ENTRIES).max(span.start)..span.end)
    }

    /// Fills the empty window with the entries that `needs_refill` asked for. The first one has the index `first`.
    pub(crate) fn refill(&mut self, first: u64, records: Vec<Record>) {
        self.bytes = records.iter().map(Record::stored_bytes).sum();
        self.first = first;
        self.records = records.into();
    }

    /// Removes all entries before `from`. `from` can be beyond the end of the log.
    pub(crate) fn purge(&mut self, from: u64) {
        while self.first < from {
            let Some(oldest) = self.records.pop_front() else { break };
            self.bytes -= oldest.stored_bytes();
            self.first += 1;
        }
        if self.records.is_empty() {
            self.first = self.first.max(from);
            self.durable_end = self.durable_end.max(from);
        }
        self.log_first = self.log_first.max(from);
    }

    /// Returns the first entries of `range`, with a total of at most `bytes_max` bytes. The first entry is returned
    /// even if it is larger. The range must be in the window.
    pub(crate) fn read(&self, range: Range<u64>, bytes_max: usize) -> Vec<Record> {
        let skip = usize::try_from(range.start - self.first).unwrap_or(usize::MAX);
        let take = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let mut records = Vec::with_capacity(take.min(self.records.len()));
        for record in self.records.range(skip.min(self.records.len())..).take(take) {
            bytes += record.stored_bytes();
            if bytes > bytes_max && !records.is_empty() {
                break;
            }
            records.push(record.clone());
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::RecordKind;

    fn records(count: usize, bytes: usize) -> Vec<Record> {
        vec![Record { term: 1, kind: RecordKind::Command, body: vec![0; bytes].into() }; count]
    }

    #[test]
    fn entries_that_are_not_durable_stay_in_a_full_window() {
        let mut window = LogWindow::default();
        window.push(1, &records(200, 64 << 10));
        assert_eq!(window.first(), 1);
        window.mark_durable(100);
        assert!(window.first() > 1 && window.first() <= 100);
        window.mark_durable(201);
        assert!(window.bytes <= TAIL_BYTES);
        assert_eq!(window.span(), 1..201);
    }

    #[test]
    fn truncating_all_of_the_window_requires_a_refill() {
        let mut window = LogWindow::default();
        window.push(1, &records(200, 64 << 10));
        window.mark_durable(201);
        window.truncate(20);
        assert_eq!(window.span(), 1..20);
        assert_eq!(window.needs_refill(), Some(1..20));
        window.refill(1, records(19, 1));
        assert_eq!(window.last(), Some(LogPoint { term: 1, index: 19 }));
    }

    #[test]
    fn purging_can_reach_beyond_the_end() {
        let mut window = LogWindow::default();
        window.push(1, &records(10, 1));
        window.purge(5);
        assert_eq!((window.span(), window.read(5..7, 1 << 20).len()), (5..11, 2));
        window.purge(100);
        assert_eq!((window.span(), window.last()), (100..100, None));
        window.push(100, &records(1, 1));
        assert_eq!(window.span(), 100..101);
    }
}
