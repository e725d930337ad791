//! Compares the measured round trips and flushes with the election timeouts, and recommends timeouts that fit them.

use std::time::Duration;

use palisade_core::lease;
use palisade_core::table::LockTable;
use palisade_proto::v1::Problem;

use super::{Code, Member, Survey};
use crate::config::timing::{ELECTION_MAX_LIMIT, Timing};

/// Minimum number of flushes for judging a disk by the 99th percentile. With fewer, one or two slow flushes would decide the
/// result, so the median is used.
const FLUSHES_MIN: u64 = 200;
/// Recommended timeouts are multiples of this number of milliseconds.
const STEP_MS: u128 = 100;
/// After its timeout, a failover needs about this many round trips and flushes: for new connections, the votes, the first entries
/// and the renewal.
const FAILOVER_STEPS: u32 = 10;

/// Returns a flush time that is typical of the member's disk now.
fn usual_flush(member: &Member) -> Duration {
    Duration::from_micros(member.node.flush_p50_us.max(member.report.slow_flush_us))
}

fn round_trip(member: &Member) -> Duration {
    Duration::from_micros(member.node.round_trip_us)
}

/// Returns the time by which the member's disk is judged, and its name.
fn judged_flush(member: &Member) -> (Duration, &'static str) {
    match member.report.flushes {
        ..FLUSHES_MIN => (Duration::from_micros(member.node.flush_p50_us), "median"),
        _ => (Duration::from_micros(member.node.flush_p99_us), "p99"),
    }
}

impl Survey {
    /// A third of `election_min` is left for the round trip. Shorter timeouts don't make the rule stricter.
    pub(super) fn slow_disk(&self, member: &Member) -> Option<Problem> {
        let (flush, kind) = judged_flush(member);
        (flush > self.election_min(member).max(Timing::default().election_min) * 2 / 3).then(|| {
            let (name, millis) = (&member.node.name, flush.as_millis());
            let text = format!("{name}: a disk flush takes {millis} ms ({kind}), and grants wait for it.");
            Code::SlowDisk.of_member(member, text, self.slow_disk_advice())
        })
    }

    pub(super) fn slow_disk_advice(&self) -> String {
        match self.recommended_options().filter(|_| self.voters > 1) {
            Some(options) => format!("Move its data to a faster disk, or start all nodes with {options}."),
            None => "Move its data to a faster disk.".to_owned(),
        }
    }

    /// Judges each voter by its own timeouts, so that one that still has the old ones is found. Both ends of a link measure it,
    /// so the voter with the fewest fast links is named. If the flushes take most of the time, `slow_disk` reports them instead.
    pub(super) fn slow_link(&self) -> Option<Problem> {
        let flush = self.flush();
        let is_too_far = |voter: &&Member| {
            let limit = self.election_min(voter);
            round_trip(voter) + flush >= limit && round_trip(voter) >= limit / 2
        };
        self.voting().filter(is_too_far).min_by_key(|voter| voter.report.near.len()).map(|farthest| {
            let text = format!(
                "{}: a round trip to another voter takes {} ms, and a flush {} ms. Together they must stay below \
                 its --election-min ({} ms), or the cluster may stop.",
                farthest.node.name,
                round_trip(farthest).as_millis(),
                flush.as_millis(),
                self.election_min(farthest).as_millis()
            );
            let fix = match self.recommended_options() {
                Some(options) => format!("Start all nodes with {options}."),
                None => "Move the nodes closer together.".to_owned(),
            };
            Code::SlowLink.of_member(farthest, text, fix)
        })
    }

    /// Returns the shortest TTL whose local lease outlasts a failover that begins just before a keepalive.
    pub(crate) fn ttl_min(&self) -> Duration {
        if self.voters <= 1 {
            return Duration::ZERO;
        }
        let failover = self.timing.election_timeout() + (self.round_trip() + self.flush()) * FAILOVER_STEPS;
        let ttl = Duration::from_secs(10);
        let left = lease::safe_for(ttl) - lease::renew_after(ttl);
        failover.mul_f64(ttl.div_duration_f64(left))
    }

    /// Returns the options under which no link and no disk is reported, or `None` if no allowed timeouts are long enough.
    fn recommended_options(&self) -> Option<String> {
        let judged = self.reachable().map(|member| judged_flush(member).0).fold(self.flush(), Duration::max);
        // Both leave room for measurements that vary.
        let needed = ((self.round_trip() + self.flush()) * 5 / 4).max(judged * 8 / 5);
        let longest = self.voting().map(|voter| self.election_min(voter)).fold(needed, Duration::max);
        let min = longest.as_millis().next_multiple_of(STEP_MS);
        let max = min * 3 / 2;
        (max <= ELECTION_MAX_LIMIT.as_millis())
            .then(|| format!("--election-min {min}ms --election-max {max}ms"))
    }

    fn round_trip(&self) -> Duration {
        self.voting().map(round_trip).max().unwrap_or_default()
    }

    fn election_min(&self, member: &Member) -> Duration {
        match member.report.election_min_us {
            0 => self.timing.election_min,
            micros => Duration::from_micros(micros),
        }
    }

    fn flush(&self) -> Duration {
        self.voting().map(usual_flush).max().unwrap_or_default()
    }
}

/// Warns of sessions that could lose their locks in a failover. It reads all sessions.
pub(crate) fn short_ttls(table: &LockTable, ttl_min: Duration) -> Option<Problem> {
    let count =
        table.sessions().filter(|(_, session)| Duration::from_millis(session.ttl.0) < ttl_min).count();
    (count > 0).then(|| {
        let text =
            format!("The TTL of {count} of the sessions is so short that a failover can end their leases.");
        let seconds = ttl_min.as_millis().div_ceil(1_000);
        Code::ShortTtl.of_cluster(
            text,
            format!("Find them with palisade sessions, and use a TTL of {seconds} s or more."),
        )
    })
}
