//! Tests the warnings with simulated schedulers.

use palisade_proto::v1::{self, run::Outcome};

use super::*;

const GRACE: Duration = Duration::from_secs(600);

/// What the cluster remembers of a job.
#[derive(Default)]
struct Job {
    done: Vec<String>,
    history: v1::ListRunsResponse,
}

impl Job {
    /// Starts an invocation at the cluster's time `at`, on a machine in UTC whose clock is `skew` seconds ahead. Returns its warning.
    fn start(
        &mut self,
        schedule: &CronSchedule,
        at: Timestamp,
        skew: i64,
        wait: SignedDuration,
    ) -> Option<String> {
        let started = at + SignedDuration::from_secs(skew);
        let invocation = Invocation::new(schedule, started, GRACE).unwrap();
        // As after an outage, the request reaches the cluster only at the end of the wait.
        let granted_at_us = (at + wait).as_microsecond() as u64;
        let hold = v1::EndedHold { granted_at_us, ..v1::EndedHold::default() };
        let run = v1::Run {
            key: invocation.key(),
            outcome: Outcome::Done.into(),
            hold: Some(hold),
            detail: String::new(),
        };
        self.history.running = Some(run.clone());
        let evidence = Evidence { done: &self.done, history: &self.history, now: started + wait };
        let warning = invocation.disagreement_among(&evidence, &[Zone::named("UTC").unwrap()]);
        if !self.done.contains(&run.key) {
            self.done.push(run.key.clone());
            self.done.drain(..self.done.len().saturating_sub(3));
        }
        self.history.runs.insert(0, run);
        self.history.runs.truncate(100);
        warning
    }

    fn warns(&mut self, schedule: &str, at: &str) -> bool {
        let schedule = CronSchedule::parse(&format!("CRON_TZ={schedule}")).unwrap();
        self.start(&schedule, time(&format!("2027-{at}Z")), 0, SignedDuration::ZERO).is_some()
    }
}

#[test]
fn a_year_of_correct_invocations_prints_no_warning() {
    // Cron starts within a second, systemd within a minute, and a pod may need minutes for its image.
    let mut delays = [1, 59, 0, 240, 12, 540, 100].into_iter().cycle().map(SignedDuration::from_secs);
    let mut skews = [0, 30, -30].into_iter().cycle();
    let mut waits = [0, 1, 0, 45, 700].into_iter().cycle().map(SignedDuration::from_mins);
    for zone in ZONES {
        let wakeups = wakeups(zone);
        for (expression, matches) in EXPRESSIONS {
            let schedule = CronSchedule::parse(&format!("CRON_TZ={zone} {expression}")).unwrap();
            let mut job = Job::default();
            let mut starts = ticks_of_cron(&wakeups, expression, matches);
            // Other schedulers also start a job in the hour that a clock change repeats.
            let repeated =
                wakeups.iter().filter(|wakeup| wakeup.new_times.is_empty() && matches(wakeup.local));
            starts.extend(repeated.map(|wakeup| wakeup.at));
            starts.sort();
            for tick in starts {
                let at = tick + delays.next().unwrap();
                let warning = job.start(&schedule, at, skews.next().unwrap(), waits.next().unwrap());
                assert_eq!(warning, None, "at {at}");
            }
        }
    }
}

#[test]
fn late_starts_warn_only_if_they_follow_a_pattern() {
    for (schedule, starts, expected) in [
        // A first run by hand, and timers that catch up after their reboots
        ("UTC 30 4 * * *", ["01-04T14:07", "01-05T04:30", "01-06T08:12", "01-06T08:33"], [false; 4]),
        // The scheduler's weeks begin on another day.
        (
            "UTC @weekly",
            ["01-04T00:00", "01-11T00:00", "01-18T00:01", "01-24T00:00"],
            [false, true, true, false],
        ),
        // The scheduler starts the job more often.
        (
            "UTC @daily",
            ["01-04T00:00", "01-04T06:00", "01-04T12:00", "01-05T00:00"],
            [false, false, true, false],
        ),
        // A random delay that --grace doesn't cover
        (
            "UTC @daily",
            ["01-04T00:17", "01-05T00:52", "01-06T00:31", "01-07T00:02"],
            [false, false, true, false],
        ),
        // The scheduler uses the machine's zone.
        (
            "Asia/Tokyo 30 4 * * *",
            ["01-04T04:30", "01-05T04:30", "01-06T04:30", "01-06T19:30"],
            [true, true, true, false],
        ),
        // Only in winter does London have the machine's time.
        (
            "Europe/London 30 1 * * *",
            ["10-30T00:30", "10-31T00:30", "10-31T01:30", "11-01T01:30"],
            [false; 4],
        ),
    ] {
        let mut job = Job::default();
        assert_eq!(starts.map(|at| job.warns(schedule, at)), expected, "{schedule} at {starts:?}");
    }
}

#[test]
fn retries_of_a_failed_run_are_silent() {
    let mut job = Job::default();
    for at in ["01-04T00:00", "01-04T00:15", "01-04T00:30", "01-04T00:45"] {
        assert!(!job.warns("UTC @daily", at), "{at}");
        job.history.runs[0].outcome = Outcome::Failed.into();
    }
}

#[test]
fn two_schedules_warn_only_if_they_make_a_job_run_twice() {
    for (second, at, expected) in [
        ("UTC 30 4 * * *", "01-04T04:30", true),
        ("Europe/Berlin 45 4 * * *", "01-04T03:45", true),
        ("Europe/Paris 30 4 * * *", "01-04T03:30", false),
        ("Europe/Berlin 0 4 * * *", "01-05T03:00", false),
    ] {
        let mut job = Job::default();
        assert!(!job.warns("Europe/Berlin 30 4 * * *", "01-04T03:30"));
        assert_eq!(job.warns(second, at), expected, "{second}");
    }
}

#[test]
fn a_wrong_clock_warns_with_its_direction() {
    let schedule = CronSchedule::parse("TZ=UTC @hourly").unwrap();
    for (skew, expected) in [(3_600, "ahead of"), (-3_600, "behind")] {
        let warning = Job::default().start(&schedule, time("2027-01-04T05:00Z"), skew, SignedDuration::ZERO);
        assert!(warning.unwrap().contains(expected));
    }
}
