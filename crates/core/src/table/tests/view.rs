//! Tests of `LockTable::view`, which collects what the API and the CLI show about a lock.
//!
//! `test_table.rs` has the helpers. In calls like `request(a, 1, "l")`, the arguments are a session, a request number
//! and a lock.

use crate::command::{Command, HoldOptions, SetCheckpoint, SetDelayRule};
use crate::ids::{LockPrefix, LogIndex, Millis, Principal, Slot};
use crate::lock::DelayRule;
use crate::mode::Mode;
use crate::payload::Checkpoint;
use crate::session::ProgressReports;
use crate::table::tests::test_table::{TestTable, id, lock, payload, request};
use crate::table::view::SlotView;

#[test]
fn view_shows_holder_checkpoint_and_delay_rule() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let rule = DelayRule { least: Millis(0), most: Millis(60_000), fenced_by: Vec::new() };
    let prefix = LockPrefix::new("l").unwrap();
    test.apply(Command::SetDelayRule(SetDelayRule { prefix: prefix.clone(), rule: Some(rule.clone()) }));
    let options = HoldOptions { metadata: payload("10.0.0.7"), ..HoldOptions::default() };
    let token = test.hold_with(request(a, 1, "l"), options.clone());
    test.report(a, 1, token, 0);
    let reported = Some(LogIndex(test.index));
    let (acquisition, checkpoint) = (id(a, 1), payload("page 7"));
    let set = SetCheckpoint { acquisition, lock: lock("l"), slot: Slot(0), token, revision: 0, checkpoint };
    test.apply(Command::SetCheckpoint(set));
    test.wait(b, 1, "l");
    let view = test.table.view(&lock("l"));
    let SlotView::Held { holders, .. } = &view.slots[0] else { panic!("the lock is held") };
    assert_eq!((holders[0].holder.acquisition, &holders[0].options), (id(a, 1), &options));
    assert_eq!(holders[0].reports, ProgressReports { first: reported, last: reported, number: 1 });
    assert_eq!(
        view.checkpoints,
        [(Slot(0), Checkpoint { token, data: payload("page 7"), owner: Principal::anonymous() })]
    );
    assert_eq!((view.delay_rule, view.capacity_set), (Some((prefix, rule)), false));
    let waiter = &view.queue[0];
    assert_eq!((waiter.mode, waiter.slots, &waiter.locks), (Mode::Exclusive, 1, &vec![lock("l")]));
    test.close(a);
    test.close(b);
    assert_eq!(test.table.view(&lock("l")).checkpoints.len(), 1, "the checkpoint outlives the lock");
}
