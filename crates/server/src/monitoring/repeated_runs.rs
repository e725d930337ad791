//! Finds the runs that repeat a job's work: those whose key an earlier run had begun without recording it.

use std::collections::BTreeMap;

use palisade_core::ids::LockName;
use palisade_core::recurring::{can_recur, may_be_date};
use palisade_core::runs::{Outcome, Run};
use palisade_core::table::LockTable;

pub(crate) struct Repeat<'a> {
    /// The previous run for the key, which has failed or lost its lock.
    pub(crate) previous: &'a Run,
    pub(crate) run: &'a Run,
}

/// Returns the repeats among the remembered runs of a job, the oldest first.
pub(crate) fn of_job<'a>(table: &'a LockTable, lock: &'a LockName) -> Vec<Repeat<'a>> {
    let runs: Vec<&Run> = table.runs().of_lock(lock).filter(|run| run.outcome != Outcome::Skipped).collect();
    let mut unrecorded: BTreeMap<&str, (usize, &Run)> = BTreeMap::new();
    let is_month = |run: &Run| {
        may_be_date(&run.key, run.hold.ended_at) && table.keeps_month_keys(lock, run.hold.ended_at)
    };
    let mut repeats = Vec::new();
    for (position, run) in runs.into_iter().rev().enumerate() {
        // Once other keys have run, a key such as `02:30` may stand for another day.
        if let Some((previous_position, previous)) = unrecorded.remove(run.key.as_str())
            && (previous_position + 1 == position || !can_recur(&run.key) || is_month(run))
        {
            repeats.push(Repeat { previous, run });
        }
        if run.outcome != Outcome::Done {
            unrecorded.insert(&run.key, (position, run));
        }
    }
    repeats
}
