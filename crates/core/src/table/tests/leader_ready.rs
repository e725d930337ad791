//! Tests of the command `LeaderReady`. Each new leader writes it to the log to start a new lease epoch, after which the
//! timeouts of former leaders have no effect.

use crate::command::{Command, LeaderReady};
use crate::ids::{LogIndex, NodeId, Term};
use crate::table::tests::test_table::TestTable;

/// Applies the first command of a new leader, and returns the lease epoch afterwards. The nonce identifies the process
/// of the leader.
fn ready(test: &mut TestTable, term: u64, node: u64, nonce: u64) -> LogIndex {
    test.apply(Command::LeaderReady(LeaderReady { term: Term(term), node: NodeId(node), nonce }));
    test.epoch()
}

#[test]
fn lease_epoch_is_the_entry_of_the_last_leader() {
    let mut test = TestTable::new();
    let first = ready(&mut test, 2, 1, 7);
    assert_eq!(first, LogIndex(test.index));
    let second = ready(&mut test, 3, 2, 8);
    assert_eq!(second, LogIndex(test.index));
}

#[test]
fn repeated_leader_ready_has_no_effect() {
    let mut test = TestTable::new();
    let epoch = ready(&mut test, 2, 1, 7);
    assert_eq!(ready(&mut test, 2, 1, 7), epoch);
    assert!(test.events.is_empty());
}

#[test]
fn leader_ready_of_an_older_term_has_no_effect() {
    let mut test = TestTable::new();
    let epoch = ready(&mut test, 5, 1, 7);
    assert_eq!(ready(&mut test, 4, 2, 8), epoch);
}

#[test]
fn restarted_leader_starts_a_new_lease_epoch() {
    let mut test = TestTable::new();
    let epoch = ready(&mut test, 5, 1, 7);
    assert!(ready(&mut test, 5, 1, 9) > epoch);
}
