//! Detects rejection storms: a stale holder that repeats its rejected writes again and again.

use std::time::Duration;

use palisade_host::Moment;

/// Rejections are counted over this time. A storm ends after the same time without a rejection.
pub(super) const STORM_WINDOW: Duration = Duration::from_secs(10);

/// [`STORM_WINDOW`] in seconds.
const WINDOW_SECONDS: usize = 10;

/// Counts how often one resource has rejected one stale holder, in a sliding window.
#[derive(Debug, Default)]
pub(super) struct StormDetector {
    /// Rejections in each of the last seconds. Those of second `n` are at index `n % WINDOW_SECONDS`.
    recent: [u64; WINDOW_SECONDS],
    /// The latest second in `recent`.
    latest_second: u64,
    /// `None` while there is no storm.
    current: Option<ActiveStorm>,
}

#[derive(Clone, Copy, Debug)]
struct ActiveStorm {
    since: Moment,
    rejected: u64,
}

/// A storm that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedStorm {
    pub(super) rejected: u64,
    /// Includes the time without rejections after which the storm ended.
    pub(super) lasted: Duration,
}

impl StormDetector {
    /// Adds `count` rejections. Returns true if they begin a storm, which happens at `limit` rejections within the window.
    pub(super) fn add(&mut self, now: Moment, count: u64, limit: u64) -> bool {
        self.advance_to(now);
        let second = Self::index(self.latest_second);
        self.recent[second] = self.recent[second].saturating_add(count);
        let recent = self.count_in_window();
        match &mut self.current {
            Some(storm) => storm.rejected = storm.rejected.saturating_add(count),
            None if recent >= limit => {
                self.current = Some(ActiveStorm { since: now, rejected: recent });
                return true;
            }
            None => {}
        }
        false
    }

    /// Ends and returns the current storm if the window has no rejections left.
    pub(super) fn end(&mut self, now: Moment) -> Option<EndedStorm> {
        self.advance_to(now);
        let storm = self.current.filter(|_| self.count_in_window() == 0)?;
        self.current = None;
        Some(EndedStorm { rejected: storm.rejected, lasted: now.since(storm.since) })
    }

    pub(super) fn is_active(&self) -> bool {
        self.current.is_some()
    }

    fn count_in_window(&self) -> u64 {
        self.recent.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Clears the seconds that are no longer in the window.
    fn advance_to(&mut self, now: Moment) {
        let second = Duration::from_nanos(now.as_nanos()).as_secs();
        let passed = second.saturating_sub(self.latest_second).min(WINDOW_SECONDS as u64);
        for ago in 0..passed {
            self.recent[Self::index(second - ago)] = 0;
        }
        self.latest_second = self.latest_second.max(second);
    }

    fn index(second: u64) -> usize {
        usize::try_from(second % WINDOW_SECONDS as u64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(0) + Duration::from_millis(100_000 + millis)
    }

    #[test]
    fn a_storm_begins_once_at_the_limit() {
        let mut storm = StormDetector::default();
        assert!((0..9).all(|second| !storm.add(at(second * 1_000), 1, 10)));
        assert!(!storm.is_active());
        assert!(storm.add(at(9_500), 1, 10));
        assert!(!storm.add(at(9_600), 50, 10) && storm.is_active());
    }

    #[test]
    fn infrequent_rejections_do_not_begin_a_storm() {
        let mut storm = StormDetector::default();
        // One rejection every 1.2 s makes at most 9 within the window of 10 s.
        assert!((0..100).all(|number| !storm.add(at(number * 1_200), 1, 10)));
        assert!(StormDetector::default().add(at(0), 10, 10), "one report can have many rejections");
    }

    #[test]
    fn a_storm_ends_after_the_window_and_can_begin_again() {
        let mut storm = StormDetector::default();
        assert!(storm.add(at(0), 10, 10));
        storm.add(at(5_000), 2, 10);
        assert_eq!(storm.end(at(14_000)), None, "the last rejection was only 9 s ago");
        let ended = EndedStorm { rejected: 12, lasted: Duration::from_secs(15) };
        assert_eq!(storm.end(at(15_000)), Some(ended));
        assert_eq!(storm.end(at(16_000)), None);
        assert!(!storm.add(at(16_000), 9, 10));
        assert!(storm.add(at(16_500), 1, 10));
    }
}
