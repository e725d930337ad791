//! Tests of the command `StartEpoch`, which moves the table's numbering forward.

use crate::command::{ClusterVersion, Command, Envelope, StartEpoch};
use crate::ids::{NodeId, RaftIndex, WallTime};
use crate::limits::{Limits, TOKEN_BASE_MAX};
use crate::table::LockTable;
use crate::table::tests::test_table::TestTable;
use crate::token::TokenBase;

const BASE: u64 = 1_000_000;

fn table() -> LockTable {
    TestTable::bootstrapped_at(0, TokenBase::new(BASE).unwrap(), Limits::default()).table
}

/// Applies the command as the next Raft entry, and returns its position.
fn start(table: &mut LockTable, time: u64) -> u64 {
    let command = Command::StartEpoch(StartEpoch { time: WallTime(time) });
    let index = RaftIndex(table.raft_index().0 + 1);
    table.apply_entry(index, &Envelope { wall: WallTime(u64::MAX), node: NodeId(1), command, caller: None });
    assert_eq!(table.raft_index(), index);
    table.header().token_base.at(table.header().applied)
}

#[test]
fn positions_jump_to_the_time_and_never_back() {
    let mut table = table();
    let positions = [5_000_000, 5_000_000, 0, 7_000_000].map(|time| start(&mut table, time));
    assert_eq!(positions, [5_000_000, 5_000_001, 5_000_002, 7_000_000]);
    assert_eq!(table.header().token_base.get(), BASE);
    let skipped = [5_000_002, 5_000_003, 6_999_999, 7_000_000].map(|position| table.was_skipped(position));
    assert_eq!(skipped, [false, true, true, false]);
}

#[test]
fn an_absurd_time_leaves_room_for_later_tokens() {
    assert_eq!(start(&mut table(), u64::MAX), TOKEN_BASE_MAX);
}

#[test]
fn an_older_cluster_version_skips_nothing() {
    let mut table = table();
    table.use_version(ClusterVersion(7));
    assert_eq!(start(&mut table, 5_000_000), BASE + table.raft_index().0);
}
