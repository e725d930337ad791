//! Applies random commands to the lock table, a replica of it, and the reference. The reference is a second, simple
//! implementation. All three must agree after each command.

use std::collections::BTreeMap;

use palisade_core::command::{Bootstrap, Command, Envelope, LeaderReady};
use palisade_core::ids::{
    ClusterId, ClusterName, Incarnation, LockName, LogIndex, NodeId, Slot, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::table::LockTable;
use palisade_core::token::{Token, TokenBase};
use palisade_raft::codec::{decode_table, encode_table};
use palisade_testkit::model::Reference;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestError, TestRunner};

use super::commands::Past;
use super::steps::{Step, limits, step};

/// The state of one test case.
pub(super) struct Run {
    pub(super) table: LockTable,
    /// A second table that applies the same commands. Some test cases replace it by a copy from its snapshot.
    replica: LockTable,
    pub(super) model: Reference,
    pub(super) past: Past,
    /// The index of the last log entry.
    index: u64,
    /// For the last tenure of each slot: its token, its mode, and whether it has ended.
    pub(super) tenures: BTreeMap<(LockName, Slot), (Token, Mode, bool)>,
}

pub(super) type Checked = Result<(), TestCaseError>;

impl Run {
    fn begin(limits: Limits, base: TokenBase) -> Result<Self, TestCaseError> {
        let mut run = Self {
            table: LockTable::new(),
            replica: LockTable::new(),
            model: Reference::new(limits.clone(), base),
            past: Past::default(),
            index: 0,
            tenures: BTreeMap::new(),
        };
        run.apply(Command::Bootstrap(Bootstrap {
            cluster: ClusterId([1; 16]),
            name: ClusterName::new("property").expect("a cluster name"),
            incarnation: Incarnation([2; 16]),
            limits,
            token_base: base,
            version: run.model.version,
            members: Vec::new(),
        }))?;
        run.apply(Command::LeaderReady(LeaderReady { term: Term(1), node: NodeId(1), nonce: 0 }))?;
        Ok(run)
    }

    /// Applies the command of a step. With `gap`, one log index is skipped first.
    fn step(&mut self, step: &Step, gap: bool) -> Checked {
        // Some log entries aren't commands, for example changes of the membership.
        self.index += u64::from(gap);
        let command = self.past.command(step, &self.model);
        self.apply(command)
    }

    fn apply(&mut self, command: Command) -> Checked {
        self.index += 1;
        let (index, wall) = (LogIndex(self.index), WallTime(1_000 * self.index));
        let envelope = Envelope { wall, node: NodeId(1), command, caller: None };
        let applied = self.table.apply(index, &envelope);
        let again = self.replica.apply(index, &envelope);
        prop_assert_eq!(&applied, &again, "different replies of two replicas to {:?}", &envelope.command);
        self.check_cycle(&envelope.command, &applied.reply)?;
        let events = self.model.agree(index, &envelope, &applied).map_err(TestCaseError::fail)?;
        self.past.remember(&envelope.command, &events, &self.model);
        prop_assert_eq!(self.table.check_invariants(), Ok(()), "wrong state after {:?}", &envelope.command);
        self.check_all()
    }

    /// Replaces the replica by a copy that is read from its snapshot.
    fn restore_replica(&mut self) -> Checked {
        let bytes = encode_table(&self.replica);
        prop_assert!(bytes == encode_table(&self.table), "different bytes of equal replicas");
        let copy = match decode_table(&bytes) {
            Ok(copy) => copy,
            Err(why) => return Err(TestCaseError::fail(format!("wrong bytes of a table: {why}"))),
        };
        prop_assert!(copy == self.table, "wrong table after loading a snapshot");
        prop_assert!(encode_table(&copy) == bytes, "different bytes after loading a snapshot");
        self.replica = copy;
        Ok(())
    }
}

/// The input of one test case.
#[derive(Clone, Debug)]
struct TestCaseInput {
    limits: Limits,
    base: TokenBase,
    /// The steps, each with whether an entry without a command comes before it.
    steps: Vec<(Step, bool)>,
    /// The step before which the replica is restored from a snapshot. If there is no such step, the replica isn't restored. This
    /// is so in most test cases, because restoring is slow.
    snapshot: usize,
}

/// The random values that determine a test case: a number for the limits, whether the token base is above 0, a number for each
/// step, and the step of the snapshot. Proptest draws them, and shrinks them after a failure.
type Drawn = (u64, bool, Vec<u128>, usize);

impl TestCaseInput {
    fn new((limits_seed, has_high_base, steps, snapshot): Drawn) -> Self {
        // With a token base of 0, tokens equal log indexes. A high base reveals code that confuses a token with a
        // log index.
        let base = if has_high_base { 1 << 50 } else { 0 };
        Self {
            limits: limits((limits_seed / 12).into()),
            base: TokenBase::new(base).expect("a base"),
            // One of eight steps has an entry without a command before it.
            steps: steps.into_iter().map(|number| (step(number / 8), number % 8 == 7)).collect(),
            snapshot,
        }
    }

    fn run(self) -> Checked {
        let mut run = Run::begin(self.limits, self.base)?;
        for (at, (step, gap)) in self.steps.iter().enumerate() {
            if at == self.snapshot {
                run.restore_replica()?;
            }
            run.step(step, *gap)?;
        }
        run.check_claims()?;
        run.check_views()?;
        run.check_pages()?;
        prop_assert!(run.table == run.replica, "different tables of two replicas");
        Ok(())
    }
}

#[test]
fn the_table_agrees_with_the_reference() {
    let cases =
        std::env::var("PALISADE_PROPERTY_CASES").map_or(1_000, |cases| cases.parse().expect("a number"));
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 20_000, ..Config::default() };
    let drawn = (any::<u64>(), any::<bool>(), prop::collection::vec(any::<u128>(), 1..60), 0..120_usize);
    match TestRunner::new(config).run(&drawn, |drawn| TestCaseInput::new(drawn).run()) {
        Ok(()) => {}
        Err(TestError::Fail(why, drawn)) => panic!("{why}\nin {:#?}", TestCaseInput::new(drawn)),
        Err(TestError::Abort(why)) => panic!("the test was aborted: {why}"),
    }
}
