//! Notices that a member gets no work done, and tells that from one bad shard.
//!
//! Work that fails at about the same time is one *round*. A member is failing after three rounds, unless one of its shards has
//! outlived the last two. Tokens serve as the clock, because they also compare with the grants of other members.

use std::time::Duration;

use tokio::time::Instant;

use super::group::INTERVAL;

const ROUNDS_MAX: u32 = 3;
/// Work that fails later than this has achieved something.
const FAILS_EARLY: Duration = Duration::from_secs(60);
/// Work without a result counts as failed if it returns sooner than this.
const RETURNS_EARLY: Duration = Duration::from_secs(10);
/// The pause of a failing member ends here, so that it resumes soon after an outage that hit all members.
const PAUSE_MAX: Duration = Duration::from_secs(8);
const REST_MIN: Duration = Duration::from_secs(30);
const REST_MAX: Duration = Duration::from_secs(300);

/// How the work of a shard has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Its shard was leaving.
    Stopped,
    Succeeded,
    /// The program has dropped the shard without saying why.
    Returned,
    Failed,
    Hung,
}

#[derive(Debug, Default)]
pub(super) struct Failures {
    rounds: u32,
    newest_grant: u64,
    /// The first failed shard of the last round.
    round_token: u64,
    /// Shards up to this token were granted before the last round failed.
    round_end: u64,
    suspicion: Option<u64>,
}

impl Failures {
    pub(super) fn note_grant(&mut self, token: u64) {
        self.newest_grant = self.newest_grant.max(token);
    }

    /// Returns the pause before the next request. `oldest_running` is the lowest token among the other shards of this member.
    pub(super) fn note(
        &mut self,
        token: u64,
        outcome: Outcome,
        lasted: Duration,
        oldest_running: Option<u64>,
    ) -> Duration {
        let has_worked = match outcome {
            Outcome::Stopped if lasted < FAILS_EARLY => return INTERVAL,
            Outcome::Stopped | Outcome::Succeeded => true,
            Outcome::Returned => lasted >= RETURNS_EARLY,
            Outcome::Failed => lasted >= FAILS_EARLY,
            Outcome::Hung => false,
        };
        if has_worked {
            self.rounds = 0;
            self.suspicion = None;
        }
        if has_worked || token <= self.round_end {
            return INTERVAL;
        }
        let previous = std::mem::replace(&mut self.round_token, token);
        self.round_end = self.newest_grant;
        self.rounds = self.rounds.saturating_add(1);
        if self.rounds < ROUNDS_MAX || oldest_running.is_some_and(|running| running < previous) {
            self.rounds = self.rounds.min(ROUNDS_MAX);
            return INTERVAL;
        }
        self.suspicion = Some(previous);
        // Some programs return after each batch, so only a certain failure slows a member down.
        let factor = if outcome == Outcome::Returned { 1 } else { 2_u32.saturating_pow(self.rounds - 2) };
        INTERVAL.saturating_mul(factor).min(PAUSE_MAX)
    }

    /// Returns the token of a shard since whose grant all work has failed, once for each round.
    pub(super) fn take_suspicion(&mut self) -> Option<u64> {
        self.suspicion.take()
    }
}

/// The times for which a failing member stays out of its group.
#[derive(Debug, Default)]
pub(super) struct Rests {
    /// The start and the length of the last one.
    last: Option<(Instant, Duration)>,
}

impl Rests {
    /// Returns the length of a rest that begins now. It doubles, unless the member has worked for a long time since the last one.
    pub(super) fn begin(&mut self, now: Instant) -> Duration {
        let recent = self.last.filter(|(began, length)| now < *began + *length + REST_MAX);
        let length = recent.map_or(REST_MIN, |(_, length)| (length * 2).min(REST_MAX));
        self.last = Some((now, length));
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses in seconds after six rounds with two shards each, and the last suspicion.
    fn rounds(outcome: Outcome, lasted: u64, oldest_running: Option<u64>) -> (Vec<u64>, Option<u64>) {
        let mut failures = Failures::default();
        let lasted = Duration::from_secs(lasted);
        let round = |number: u64| {
            failures.note_grant(number * 10 + 1);
            let pause = failures.note(number * 10, outcome, lasted, oldest_running);
            pause.max(failures.note(number * 10 + 1, outcome, lasted, oldest_running)).as_secs()
        };
        ((1..=6).map(round).collect(), failures.take_suspicion())
    }

    #[test]
    fn member_is_suspected_only_if_no_work_lasts() {
        assert_eq!(rounds(Outcome::Failed, 0, None), (vec![1, 1, 2, 4, 8, 8], Some(50)));
        assert_eq!(rounds(Outcome::Hung, 600, None).1, Some(50));
        assert_eq!(rounds(Outcome::Returned, 0, None), (vec![1; 6], Some(50)));
        assert_eq!(rounds(Outcome::Failed, 0, Some(12)), (vec![1; 6], None));
        for (outcome, lasted) in [(Outcome::Failed, 60), (Outcome::Returned, 10), (Outcome::Succeeded, 0)] {
            assert_eq!(rounds(outcome, lasted, None), (vec![1; 6], None));
        }
    }

    #[test]
    fn rests_double_until_the_member_has_worked() {
        let mut rests = Rests::default();
        let now = Instant::now();
        assert_eq!([(); 6].map(|()| rests.begin(now).as_secs()), [30, 60, 120, 240, 300, 300]);
        assert_eq!(rests.begin(now + 2 * REST_MAX), REST_MIN);
    }
}
