//! Tests what cluster version 7 adds to jobs: month keys, skipped times and early keys.

use super::runs::{HOUR, hourly, once, outcomes, run};
use super::test_table::{TestTable, lock};
use crate::runs::{Label, OVERTAKEN, Outcome};

const IN_2027: u64 = 1_800_000_000_000_000;

/// Runs all keys in one version, and returns how many of them run again in another one a day later, one per minute.
fn repeats(keys: &[String], [first, second]: [u8; 2]) -> usize {
    let mut test = TestTable::new().in_version(first);
    test.wall_offset = IN_2027;
    assert!(keys.iter().all(|key| once(&mut test, key)));
    let mut test = test.in_version(second);
    test.wall_offset += 24 * HOUR;
    let runs_again = |key: &&String| {
        test.wall_offset += HOUR / 60;
        once(&mut test, key)
    };
    keys.iter().filter(runs_again).count()
}

fn numbered(key: &str, count: u32) -> Vec<String> {
    (0..count).map(|number| key.replace('#', &format!("{number:02}"))).collect()
}

#[test]
fn month_keys_are_kept_in_every_version_but_6() {
    for key in ["shop#-202701", "202612/#", "#_012027.csv", "shop#-202737"] {
        let keys = numbered(key, 40);
        assert_eq!([[5, 7], [6, 7], [6, 6]].map(|versions| repeats(&keys, versions)), [0, 0, 8], "{key}");
    }
    let months: Vec<String> =
        (0..48).map(|month| format!("{}{:02}", 2019 + month / 12, month % 12 + 1)).collect();
    assert_eq!(repeats(&months, [7, 7]), 0);
}

#[test]
fn one_id_does_not_turn_months_into_times() {
    let keys = [numbered("shop#-202701", 40), vec!["order-104512".to_owned()]].concat();
    assert_eq!(repeats(&keys, [7, 7]), 0);
}

#[test]
fn times_of_day_recur_as_in_version_6() {
    let two_hours = [numbered("19#01", 60), numbered("20#01", 60)].concat();
    let two_tasks: Vec<String> =
        numbered("20#01", 20).iter().flat_map(|time| [format!("a{time}"), format!("b{time}")]).collect();
    let earlier = [numbered("a19#01", 20), numbered("b19#01", 20)].concat();
    for keys in [
        two_hours,
        numbered("20#01", 60),
        numbered("shop#-200000", 40),
        [two_tasks, earlier, numbered("#.csv", 32)].concat(),
    ] {
        let expected = repeats(&keys, [6, 6]);
        assert!(expected >= 8);
        assert_eq!([[6, 7], [7, 7]].map(|versions| repeats(&keys, versions)), [expected; 2], "{}", keys[0]);
    }
}

#[test]
fn a_gap_has_the_times_that_no_invocation_has_caught_up_on() {
    let mut test = TestTable::new();
    test.wall_offset = 9 * HOUR;
    let gaps = [1, 2, 6, 4, 3, 9_000].map(|hour| {
        hourly(&mut test, hour);
        let gaps = test.table.job_timeline(&lock("job")).gaps;
        gaps.iter().map(|gap| (gap.first.0 / HOUR, gap.resumed.0 / HOUR)).collect::<Vec<_>>()
    });
    assert_eq!(gaps, [vec![], vec![], vec![(3, 6)], vec![(3, 4), (5, 6)], vec![(5, 6)], vec![(5, 6)]]);
}

#[test]
fn a_key_is_early_if_it_is_closer_to_another_scheduled_time() {
    let mut test = TestTable::new();
    test.wall_offset = HOUR * 3 / 4;
    hourly(&mut test, 1);
    hourly(&mut test, 2);
    assert_eq!(test.table.job_timeline(&lock("job")).early_keys, ["2027-2"]);
}

/// Returns the minute at which an hourly job is due. Each invocation is the leader's minute and the hour that the job's clock shows.
fn due_minute(version: u8, invocations: &[(u64, u64)]) -> u64 {
    let mut test = TestTable::new().in_version(version);
    for (minute, hour) in invocations {
        test.wall_offset = minute * HOUR / 60;
        hourly(&mut test, *hour);
    }
    test.table.job_details(&lock("job")).options.schedule.expect("the job has a schedule").due.0 * 60 / HOUR
}

#[test]
fn a_wrong_clock_invents_no_due_time_from_version_7_on() {
    for (invocations, expected) in [
        // The run for 02:00 comes 20 minutes early.
        (&[(60, 1), (100, 2)], [160, 180]),
        // A machine boots with a clock that is a year ahead.
        (&[(60, 1), (80, 9_000)], [140, 120]),
        // The leader's clock is a year behind.
        (&[(60, 9_000), (118, 9_001)], [178, 178]),
    ] {
        assert_eq!([6, 7].map(|version| due_minute(version, invocations)), expected, "{invocations:?}");
    }
}

#[test]
fn an_overtaken_invocation_is_skipped_only_from_version_7_on() {
    for (version, expected) in [(6, Outcome::Failed), (7, Outcome::Skipped)] {
        let mut test = TestTable::new().in_version(version);
        run(&mut test, &Label { key: "a", detail: OVERTAKEN }.append_to(""), "[]");
        assert_eq!(outcomes(&test)[0].1, expected);
    }
}
