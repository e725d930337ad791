//! Tests of restoring a job of which the table has a newer version. `restore.rs` explains the clusters `old` and `new`.

use std::ops::Range;

use super::restore::incarnation;
use super::runs::{HOUR, once, once_with};
use super::set_checkpoint::checkpoint;
use super::test_table::{TestTable, lock, payload};
use crate::command::{BackupItem, ItemName};
use crate::ids::Slot;
use crate::job_details::JobOptions;
use crate::reply::RestoreResult::{NewerKept, Refused, Restored, Unchanged};

/// Invokes the job with these numbers in place of `#`, and returns how often it has run.
fn backfill(test: &mut TestTable, key: &str, numbers: Range<u32>) -> usize {
    numbers.filter(|number| once(test, &key.replace('#', &number.to_string()))).count()
}

/// Returns the job's record, its state and, if it has any, its older keys.
fn backup(test: &TestTable) -> Vec<BackupItem> {
    let name = ItemName::Checkpoint(lock("job"), Slot(0));
    [vec![test.table.backup_item(name.clone())], test.table.job_backup_items(&name)].concat()
}

/// Returns the backup of a job that has finished 40 days.
fn forty_days(old: &mut TestTable) -> Vec<BackupItem> {
    backfill(old, "2027-#", 0..40);
    backup(old)
}

#[test]
fn a_job_that_ran_before_the_restore_gains_all_keys() {
    let (saved, mut new) = (forty_days(&mut incarnation(1)), incarnation(2));
    backfill(&mut new, "2027-#", 39..42);
    assert_eq!(new.restore(&saved), [Restored, Unchanged, Restored]);
    assert_eq!(new.restore(&saved), [Unchanged, Unchanged, Unchanged]);
    assert_eq!(new.table.last_key(&lock("job")).unwrap(), "2027-41");
    assert_eq!(backfill(&mut new, "2027-#", 0..43), 1);
}

#[test]
fn a_restore_resumes_after_the_job_has_run() {
    let (saved, mut new) = (forty_days(&mut incarnation(1)), incarnation(2));
    new.restore(&saved[..1]);
    once(&mut new, "2027-40");
    new.restore(&saved);
    assert_eq!(backfill(&mut new, "2027-#", 0..41), 0);
}

#[test]
fn merged_keys_without_a_year_count_as_long_as_before() {
    for (keeps_keys, count) in [(false, 20), (true, 40)] {
        let (mut old, mut new) = (incarnation(1), incarnation(2));
        once_with(&mut old, "first", &JobOptions { keeps_keys, schedule: None });
        backfill(&mut old, "#.csv", 0..count);
        once(&mut new, "early.csv");
        new.restore(&backup(&old));
        new.wall_offset += HOUR;
        assert_eq!(backfill(&mut new, "#.csv", 0..count), 0, "{keeps_keys}");
    }
}

#[test]
fn version_7_merges_no_keys() {
    let (saved, mut new) = (forty_days(&mut incarnation(1)), incarnation(2).in_version(7));
    once(&mut new, "2027-40");
    assert_eq!(new.restore(&saved), [NewerKept, NewerKept, NewerKept]);
}

#[test]
fn a_deleted_job_gets_no_keys_from_its_own_cluster() {
    let mut test = incarnation(1);
    let saved = forty_days(&mut test);
    test.save("job", "");
    assert_eq!(test.restore(&saved), [NewerKept, NewerKept, NewerKept]);
    once(&mut test, "2027-40");
    assert_eq!(test.restore(&saved), [NewerKept, NewerKept, NewerKept]);
    assert_eq!(backfill(&mut test, "2027-#", 0..40), 40);
}

#[test]
fn a_restore_changes_no_list_that_a_user_has_saved() {
    let saved = forty_days(&mut incarnation(1));
    for list in ["[]", r#"["a","b"]"#] {
        let mut new = incarnation(2);
        new.save("job", list);
        new.restore(&saved);
        assert_eq!(checkpoint(&new, "job").unwrap().data, payload(list));
    }
}

#[test]
fn a_record_without_room_for_the_keys_is_refused() {
    let (saved, mut new) = (forty_days(&mut incarnation(1)), incarnation(2));
    once(&mut new, "2027-40");
    new.change_limits(|limits| limits.checkpoint_bytes_max = 100);
    assert!(matches!(new.restore(&saved)[0], Refused(_)));
}

#[test]
fn a_backup_from_before_a_rollback_is_merged_or_refused() {
    let [mut lost, mut restored] = [(); 2].map(|()| incarnation(1));
    for test in [&mut lost, &mut restored] {
        test.save("cursor", "old");
    }
    lost.save("cursor", "new");
    let saved = forty_days(&mut lost);
    restored.skip(10_000);
    once(&mut restored, "2027-40");
    restored.restore(&saved);
    assert_eq!(backfill(&mut restored, "2027-#", 0..41), 0);
    let cursor = lost.table.backup_item(ItemName::Checkpoint(lock("cursor"), Slot(0)));
    assert!(matches!(restored.restore(&[cursor])[..], [Refused(_)]));
}
