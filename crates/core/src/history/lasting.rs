//! Joins the parts that the history has from cluster version 6 on.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::older::OlderHolds;
use super::successors::Successors;
use super::{EndedHold, Gap, HistorySizes};

/// A clone shares each part with the original until that part changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lasting {
    pub(super) lost: Arc<OlderHolds>,
    pub(super) others: Arc<OlderHolds>,
    pub(super) successors: Successors,
}

impl Lasting {
    /// `gaps` says which lost holds, and which others, were forgotten before.
    pub(super) fn new(gaps: [Gap; 2], successors: Successors) -> Self {
        let [lost, others] = gaps.map(|gap| Arc::new(OlderHolds::after(gap)));
        Self { lost, others, successors }
    }

    pub(super) fn note_end(&mut self, hold: &EndedHold) {
        self.successors.note_end(hold);
    }

    /// Takes a hold that is no longer among the latest ones.
    pub(super) fn keep(&mut self, hold: EndedHold, sizes: HistorySizes) {
        if !hold.ended.starts_lock_delay() {
            Arc::make_mut(&mut self.others).add(hold, sizes.others_max);
        } else if let Some(forgotten) = Arc::make_mut(&mut self.lost).add(hold, sizes.expired_max) {
            self.successors.forget(&forgotten);
        }
    }

    pub(super) fn shrink(&mut self, sizes: HistorySizes) {
        while self.lost.exceeds(sizes.expired_max)
            && let Some(forgotten) = Arc::make_mut(&mut self.lost).forget_one()
        {
            self.successors.forget(&forgotten);
        }
        while self.others.exceeds(sizes.others_max) && Arc::make_mut(&mut self.others).forget_one().is_some()
        {
        }
    }
}
