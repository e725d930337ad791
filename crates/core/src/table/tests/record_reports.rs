//! Tests of the command `RecordReports`, which copies the fence statistics from the leader's memory to the table.
//!
//! The variable `leader` is the leader's own copy of the statistics. A *sum* adds up the writes of one holder at one resource.

use crate::command::{Command, RecordReports};
use crate::ids::{ResourceName, Slot, WallTime};
use crate::limits::ACCEPTED_SUMS_MAX;
use crate::rejections::{Writer, Writes};
use crate::reports::Reports;
use crate::table::tests::test_table::{TestTable, lock};
use crate::token::Token;

/// Reports one accepted write for each token.
fn report(leader: &mut Reports, tokens: impl IntoIterator<Item = u64>) {
    for token in tokens {
        let writer =
            Writer { lock: lock("l"), slot: Slot(0), token: Token::new(token).unwrap(), client: None };
        leader.add_accepted((writer, ResourceName::new("db").unwrap()), Writes::one(WallTime(token)));
    }
    leader.forget_oldest();
}

/// Returns a command with changes that the table doesn't have yet, or `None` if it has all of them.
fn next_command(test: &TestTable, leader: &Reports) -> Option<Command> {
    let changes = leader.changes_since(test.table.reports())?;
    Some(Command::RecordReports(RecordReports { epoch: test.epoch(), changes }))
}

#[test]
fn many_reports_reach_the_table_in_several_commands() {
    let (mut test, mut leader) = (TestTable::new(), Reports::default());
    // Both batches are too large for one command. The second one changes some existing sums, and pushes out old ones.
    for tokens in [1..5_000, 4_900..5_500] {
        report(&mut leader, tokens);
        let mut commands = 0;
        while let Some(command) = next_command(&test, &leader) {
            test.apply(command);
            commands += 1;
        }
        assert!(commands > 1 && *test.table.reports() == leader);
        assert_eq!(leader.accepted.iter().count(), ACCEPTED_SUMS_MAX);
    }
}

#[test]
fn repeated_and_outdated_records_have_no_effect() {
    let (mut test, mut leader) = (TestTable::new(), Reports::default());
    // The three commands say that token 7 has written once, twice and three times. Only the second takes effect: the
    // first arrives after it, and the third arrives after the leader has changed.
    let [first, second, third] = [(); 3].map(|()| {
        report(&mut leader, [7]);
        next_command(&test, &leader).unwrap()
    });
    for command in [second.clone(), second, first] {
        test.apply(command);
    }
    test.new_leader(2);
    test.apply(third);
    let counts: Vec<_> = test.table.reports().accepted.iter().map(|(_, sum)| sum.writes.count).collect();
    assert_eq!(counts, [2]);
}
