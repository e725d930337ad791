//! Tests which holds the table remembers as the runs of jobs.

use super::set_checkpoint::save_checkpoint;
use crate::command::HoldOptions;
use crate::ids::{SessionId, Slot};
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

fn run(test: &mut TestTable, metadata: &str, checkpoint: &str) {
    let session = start(test, metadata, checkpoint);
    test.close(session);
}

fn outcomes(test: &TestTable) -> Vec<(String, Outcome)> {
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
fn once(test: &mut TestTable, key: &str) -> bool {
    let session = start(test, &Label { key, detail: "" }.append_to(""), "");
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
