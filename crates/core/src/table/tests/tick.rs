//! Tests of the command `Tick`. Leaders count minutes in the log, so that a new leader knows how much of a long lease
//! has passed.

use crate::command::{Command, Tick};
use crate::event::{ClusterEvent, Event};
use crate::ids::LogIndex;
use crate::table::Ticks;
use crate::table::tests::test_table::TestTable;

/// Applies a tick, which counts one minute of the leader's time. It names the previous tick, so that a repeated one
/// isn't counted. Returns whether it was counted.
fn tick(test: &mut TestTable, epoch: LogIndex, previous: Option<LogIndex>) -> bool {
    test.apply(Command::Tick(Tick { epoch, previous }));
    !test.events.is_empty()
}

#[test]
fn repeated_tick_counts_once() {
    let mut test = TestTable::new();
    let epoch = test.epoch();
    assert!(tick(&mut test, epoch, None));
    assert_eq!(test.events, [Event::Cluster(ClusterEvent::Ticked)]);
    let first = Some(LogIndex(test.index));
    assert!(!tick(&mut test, epoch, None));
    assert!(tick(&mut test, epoch, first));
    assert!(!tick(&mut test, epoch, first));
    assert_eq!(test.table.ticks().count, 2);
}

#[test]
fn ticks_of_all_leaders_add_up() {
    let mut test = TestTable::new();
    let a = test.open("a");
    for term in 2..6 {
        let old = test.epoch();
        let last = test.table.ticks().last;
        let epoch = test.new_leader(term);
        assert_eq!(test.table.ticks().last, None);
        assert!(!tick(&mut test, old, last), "ticks of an earlier leader don't count");
        assert!(!tick(&mut test, epoch, Some(LogIndex(1))), "entry 1 isn't the previous tick");
        // The same term again repeats the leader's `LeaderReady` entry, so the epoch stays valid.
        test.new_leader(term);
        assert!(tick(&mut test, epoch, None));
        let last = Some(LogIndex(test.index));
        test.new_leader(term);
        assert_eq!(test.table.ticks().last, last, "a repeated `LeaderReady` changes nothing");
        assert!(tick(&mut test, epoch, last));
    }
    // Each of the four leaders counted two ticks.
    assert_eq!((test.table.ticks().count, test.table.ticks_since(a)), (8, 8));
    let without_last = Ticks { count: 8, last: None };
    test.new_leader(9);
    assert_eq!(test.table.ticks(), without_last);
}
