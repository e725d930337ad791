//! Tests which holds the table remembers as the runs of jobs.

use super::set_checkpoint::save_checkpoint;
use crate::command::HoldOptions;
use crate::ids::SessionId;
use crate::runs::{Label, Outcome, Runs};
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
    let mut earlier = TestTable::new().in_version_1();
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
