//! Tests which holds the table remembers as the runs of jobs.

use super::set_checkpoint::save_checkpoint;
use crate::command::HoldOptions;
use crate::ids::{Millis, SessionId, Slot, WallTime};
use crate::job_details::{JobOptions, Schedule};
use crate::runs::{Label, Outcome, Runs, recorded_keys};
use crate::table::tests::test_table::{TestTable, lock, payload, request};

/// Holds the lock `job` in a new session, and saves the checkpoint unless it is empty.
fn start(test: &mut TestTable, metadata: &str, checkpoint: &str) -> SessionId {
    let session = test.open("machine");
    let options = HoldOptions { metadata: payload(metadata), ..HoldOptions::default() };
    let token = test.hold_with(request(session, 1, "job"), options);
    if !checkpoint.is_empty() {
        save_checkpoint(test, session, "job", token, checkpoint);
    }
    session
}

pub(super) fn run(test: &mut TestTable, metadata: &str, checkpoint: &str) {
    let session = start(test, metadata, checkpoint);
    test.close(session);
}

pub(super) fn outcomes(test: &TestTable) -> Vec<(String, Outcome)> {
    test.table.runs().of_lock(&lock("job")).map(|run| (run.key.clone(), run.outcome)).collect()
}

#[test]
fn the_label_and_the_checkpoint_decide_the_outcome() {
    let mut test = TestTable::new();
    run(&mut test, "\npalisade-once: a\texit code 3", "[]");
    run(&mut test, "10.0.0.7\npalisade-once: a", r#"["a"]"#);
    run(&mut test, "\npalisade-once: a", "");
    run(&mut test, "not a job", "");
    run(&mut test, "", r#"["a","b"]"#);
    let crashed = start(&mut test, "\npalisade-once: c", "");
    test.expire(&[crashed]);
    let expected = [
        ("c", Outcome::Lost),
        ("b", Outcome::Done),
        ("a", Outcome::Skipped),
        ("a", Outcome::Done),
        ("a", Outcome::Failed),
    ];
    assert_eq!(outcomes(&test), expected.map(|(key, outcome)| (key.to_owned(), outcome)));
    let latest = test.table.runs().of_lock(&lock("job")).next().unwrap();
    assert_eq!(Some(&latest.hold), test.table.history().expired().next());
}

#[test]
fn other_checkpoints_and_earlier_versions_have_no_runs() {
    let mut test = TestTable::new();
    run(&mut test, "", "row 7");
    assert_eq!(outcomes(&test), []);
    let mut earlier = TestTable::new().in_version(1);
    run(&mut earlier, "\npalisade-once: a", r#"["a"]"#);
    assert_eq!(outcomes(&earlier), []);
}

#[test]
fn a_frequent_job_does_not_push_out_a_rare_one() {
    let mut test = TestTable::new();
    run(&mut test, "\npalisade-once: a", "");
    let mut run = test.table.runs().of_lock(&lock("job")).next().unwrap().clone();
    let mut runs = Runs::default();
    runs.remember(run.clone());
    run.hold.lock = lock("frequent");
    (0..10_050).for_each(|_| runs.remember(run.clone()));
    assert_eq!(["job", "frequent"].map(|name| runs.of_lock(&lock(name)).count()), [1, 9_999]);
}

#[test]
fn a_label_leaves_the_metadata_of_the_user_unchanged() {
    let label = Label { key: "a: b", detail: "exit code 3" };
    for own in ["", "two\nlines", "\npalisade-once: other"] {
        assert_eq!(Label::split(label.append_to(own).as_bytes()), (own.as_bytes(), Some(label)));
    }
    let full = "x".repeat(4_090);
    assert_eq!(label.append_to(&full), full);
    assert_eq!(Label::split(b"\npalisade-once: \x1b[2J").1, None);
}

/// Does what `once` of a client does, and returns whether the job has run.
pub(super) fn once(test: &mut TestTable, key: &str) -> bool {
    once_with(test, key, &JobOptions::default())
}

pub(super) fn once_with(test: &mut TestTable, key: &str, options: &JobOptions) -> bool {
    let session = start(test, &Label { key, detail: "" }.append_to(&options.append_to("")), "");
    let checkpoint =
        test.table.slot_memory(&lock("job"), Slot(0)).and_then(|memory| memory.checkpoint.as_ref());
    let mut keys = recorded_keys(checkpoint.map_or(&[], |checkpoint| checkpoint.data.as_bytes()));
    let is_new = keys.iter().all(|done| done != key);
    if is_new {
        keys.push(key.to_owned());
        let token =
            test.table.lock(&lock("job")).unwrap().slots.get(&Slot(0)).unwrap().tenure().unwrap().token;
        save_checkpoint(
            test,
            session,
            "job",
            token,
            &serde_json::json!(keys[keys.len().saturating_sub(32)..]).to_string(),
        );
    }
    test.close(session);
    is_new
}

#[test]
fn a_repeated_backfill_runs_only_after_a_reset() {
    let mut test = TestTable::new();
    let backfill = |test: &mut TestTable| (0..40).filter(|day| once(test, &format!("2027-{day}"))).count();
    assert_eq!([(); 3].map(|()| backfill(&mut test)), [40, 0, 0]);
    assert!(outcomes(&test)[..80].iter().all(|(_, outcome)| *outcome == Outcome::Skipped));
    run(&mut test, "", "[]");
    assert_eq!(backfill(&mut test), 40);
}

#[test]
fn a_list_that_changes_unlike_a_record_has_no_runs() {
    for lists in [[r#"["a"]"#, r#"["a","b"]"#], ["[]", r#"["a","b"]"#]] {
        let mut test = TestTable::new();
        lists.into_iter().for_each(|list| run(&mut test, "", list));
        assert_eq!((outcomes(&test), test.table.jobs().count()), (vec![], 0), "{lists:?}");
    }
}

#[test]
fn a_job_keeps_its_results_until_its_record_is_gone() {
    let mut test = TestTable::new();
    once(&mut test, "a");
    run(&mut test, "\npalisade-once: b", "");
    once(&mut test, "a");
    let mut without_runs = test.table.clone();
    without_runs.runs = Runs::default().into();
    let job = without_runs.jobs().next().unwrap();
    assert_eq!([job.last_run, job.last_success].map(|run| run.unwrap().key.as_str()), ["b", "a"]);
    assert!(job.has_failed());
    run(&mut test, "", "row 7");
    assert_eq!(test.table.jobs().count(), 0);
}

#[test]
fn a_skipped_start_is_not_the_last_run_in_version_4() {
    let mut test = TestTable::new().in_version(4);
    assert_eq!([once(&mut test, "a"), once(&mut test, "a")], [true, false]);
    assert_eq!(test.table.job(&lock("job")).last_run.map(|run| run.outcome), Some(Outcome::Done));
}

pub(super) const HOUR: u64 = 3_600_000_000;

/// Starts an hourly job for this hour.
pub(super) fn hourly(test: &mut TestTable, hour: u64) {
    let (tick, due) = (WallTime(hour * HOUR), WallTime((hour + 1) * HOUR));
    let schedule =
        Schedule { expression: "@hourly".into(), zone: "UTC".into(), tick, due, grace: Millis(600_000) };
    once_with(test, &format!("2027-{hour}"), &JobOptions { schedule: Some(schedule), keeps_keys: false });
}

fn due_hour(test: &TestTable) -> Option<u64> {
    Some(test.table.job_details(&lock("job")).options.schedule?.due.0 / HOUR)
}

#[test]
fn a_job_is_late_after_its_grace_time_until_it_is_deleted() {
    let mut test = TestTable::new();
    hourly(&mut test, 0);
    once(&mut test, "backfill");
    let is_late =
        |test: &TestTable, minute: u64| test.table.is_job_late(&lock("job"), WallTime(minute * HOUR / 60));
    assert_eq!([70, 71].map(|minute| is_late(&test, minute)), [false, true]);
    run(&mut test, "", "row 7");
    assert!(!is_late(&test, 71));
}

#[test]
fn neither_a_slow_start_nor_a_wrong_clock_moves_the_due_time() {
    let mut test = TestTable::new();
    test.wall_offset = 5 * HOUR;
    for hour in [5, 4, 9_000, 5] {
        hourly(&mut test, hour);
        assert_eq!(due_hour(&test), Some(6), "{hour}");
    }
    // The leader had the wrong clock too.
    for (hour, due) in [(9_000, 9_001), (6, 7)] {
        test.wall_offset = hour * HOUR;
        hourly(&mut test, hour);
        assert_eq!(due_hour(&test), Some(due));
    }
}

#[test]
fn a_job_remembers_a_missed_tick_until_its_start_comes() {
    let mut test = TestTable::new();
    let missed = [(1, 1), (2, 2), (4, 4), (5, 5), (5, 3)].map(|(now, tick)| {
        test.wall_offset = now * HOUR;
        hourly(&mut test, tick);
        test.table.job_details(&lock("job")).missed.map(|missed| missed.0 / HOUR)
    });
    assert_eq!(missed, [None, None, Some(3), Some(3), None]);
}

#[test]
fn version_5_ignores_the_options_of_a_job() {
    let mut test = TestTable::new().in_version(5);
    hourly(&mut test, 0);
    assert_eq!((due_hour(&test), outcomes(&test).len()), (None, 1));
}

#[test]
fn a_job_counts_its_results_also_across_an_upgrade() {
    let mut test = TestTable::new().in_version(5);
    once(&mut test, "a");
    once(&mut test, "a");
    let mut test = test.in_version(6);
    let counts = |test: &TestTable| {
        let details = test.table.job_details(&lock("job"));
        (details.successes, details.skipped)
    };
    once(&mut test, "a");
    assert_eq!(counts(&test), (vec![true], 2));
    run(&mut test, "\npalisade-once: b", "");
    assert_eq!(counts(&test), (vec![true, false], 0));
    (0..10).for_each(|key| assert!(once(&mut test, &key.to_string())));
    assert_eq!(counts(&test), (vec![true; 10], 0));
}

/// Returns whether a key runs again an hour after 32 other keys.
fn runs_again(mut test: TestTable, key: &str) -> bool {
    once(&mut test, key);
    (0..32).for_each(|other| assert!(once(&mut test, &format!("2027-{other}"))));
    test.wall_offset += HOUR;
    once(&mut test, key)
}

#[test]
fn keys_that_can_recur_stay_only_with_the_option() {
    for (version, keeps_keys, key, expected) in [
        (6, false, "a.csv", true),
        (6, true, "a.csv", false),
        (5, true, "a.csv", true),
        (6, false, "193000", true),
        (5, false, "193000", false),
    ] {
        let mut test = TestTable::new().in_version(version);
        once_with(&mut test, "setup", &JobOptions { schedule: None, keeps_keys });
        assert_eq!(runs_again(test, key), expected, "{key} in version {version}");
    }
}

#[test]
fn a_clock_that_was_ahead_does_not_keep_keys() {
    for (version, expected) in [(5, false), (6, true)] {
        let mut test = TestTable::new().in_version(version);
        test.wall_offset = 9_000 * HOUR;
        once(&mut test, "in the future");
        test.wall_offset = 0;
        assert_eq!(runs_again(test, "02:30"), expected);
    }
}

#[test]
fn options_leave_the_metadata_of_the_user_unchanged() {
    let (options, label) = (JobOptions { schedule: None, keeps_keys: true }, Label { key: "a", detail: "" });
    let metadata = label.append_to(&options.append_to("own"));
    assert_eq!(JobOptions::split(metadata.as_bytes()), (&b"own"[..], Some(options.clone())));
    for own in [options.append_to("without a label"), "\npalisade-job: no JSON".to_owned()] {
        assert_eq!(JobOptions::split(own.as_bytes()), (own.as_bytes(), None));
    }
}
