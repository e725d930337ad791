//! Adds the runs of jobs to the table, from cluster version 4 on.

use std::sync::Arc;

use super::LockTable;
use crate::command::ClusterVersion;
use crate::history::EndedHold;
use crate::ids::Slot;
use crate::reply::EndReason;
use crate::runs::{Label, OVERTAKEN, Outcome, Run, Runs};
use crate::session::HeldPart;

impl LockTable {
    pub fn runs(&self) -> &Runs {
        &self.runs
    }

    /// Remembers an ended hold if it was the run of a job. Call it before the history gets the hold.
    pub(super) fn remember_run(&mut self, hold: &EndedHold, part: &HeldPart, metadata: &[u8]) {
        let (_, label) = Label::split(metadata);
        let may_be_run = label.is_some() || (part.checkpoint_revision > 0 && self.may_have_record(part));
        // A client that cancels has stopped waiting just as the lock was granted, so its job never started.
        if !may_be_run || hold.ended == EndReason::Cancelled || !self.remembers_runs() {
            return;
        }
        let checkpoint =
            self.slot_memory(&part.lock, part.slot).and_then(|memory| memory.checkpoint.as_ref());
        if let Some(mut run) = Run::of(hold, label, checkpoint) {
            run.hold.number = self.history.next_number();
            if run.detail == OVERTAKEN && run.outcome != Outcome::Done && self.has_job_timelines() {
                run.outcome = Outcome::Skipped;
            }
            self.remember_result(&run);
            Arc::make_mut(&mut self.runs).remember(run);
        }
    }

    fn may_have_record(&self, part: &HeldPart) -> bool {
        !self.remembers_jobs() || (part.slot == Slot(0) && !self.has_plain_list(&part.lock))
    }

    pub(super) fn remembers_runs(&self) -> bool {
        self.header.version >= ClusterVersion::REMEMBERS_RUNS
    }
}
