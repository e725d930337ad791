//! Metadata, checkpoints and progress reports in the reference implementation (`docs/internals/spec.md`, section 4).

use palisade_core::command::{ReportProgress, SetCheckpoint, SetMetadata};
use palisade_core::ids::{AcquisitionId, LockName, Slot};
use palisade_core::payload::Checkpoint;
use palisade_core::reply::{EndReason, LimitName, Refusal, Reply};
use palisade_core::token::Token;

use super::reference::{Hold, ModelEvent, Reference, State};

impl Reference {
    /// Finds the hold that a command names. Returns the indexes in `requests` and in the request's `holds`. Fails if the hold
    /// isn't current.
    fn named_hold(
        &mut self,
        id: AcquisitionId,
        part: Option<(&LockName, Slot)>,
        token: Token,
    ) -> Result<(usize, usize), Refusal> {
        let part = part.map(|(lock, slot)| (lock.clone(), slot));
        let session = self.record_command(id.session, part.as_ref())?;
        // The table drops the results of requests below `first_incomplete`. A number above `highest` was never used at all.
        let is_forgotten = id.number < session.first_incomplete && id.number <= session.highest;
        let superseded = self.other_holder(id, part.as_ref());
        let Some(at) = self.find_remembered(id) else {
            return Err(match is_forgotten {
                true => Refusal::AlreadyEnded { ended: EndReason::Forgotten, superseded },
                false => Refusal::NotHeld { superseded },
            });
        };
        let request = &self.requests[at];
        let is_wanted = |hold: &Hold| {
            hold.token == token
                && part.as_ref().is_none_or(|part| (&part.0, part.1) == (&hold.lock, hold.slot))
        };
        if let Some(hold) = request.holds.iter().position(|hold| hold.end.is_none() && is_wanted(hold)) {
            return Ok((at, hold));
        }
        if let State::Ended { how: ended, at } = request.state {
            let ended_with_request =
                |hold: &&Hold| is_wanted(hold) && hold.end.is_some_and(|(_, end)| end == at);
            if let Some(hold) = request.holds.iter().find(ended_with_request) {
                let superseded = self.first_holder(&hold.lock, hold.slot);
                return Err(Refusal::AlreadyEnded { ended, superseded });
            }
        }
        // This part may have ended before the other parts of the request.
        let earlier_end = part.and_then(|(lock, slot)| match request.state {
            State::Refused(_) => None,
            State::Ended { .. } => self.last_end(id, &lock, slot, token),
            _ => self.end_reason_of_part(request, &lock, slot, token),
        });
        if let Some(ended) = earlier_end {
            return Err(Refusal::AlreadyEnded { ended, superseded });
        }
        Err(Refusal::NotHeld { superseded })
    }

    pub(super) fn set_metadata(&mut self, set: &SetMetadata) -> Result<Reply, Refusal> {
        let (at, _) = self.named_hold(set.acquisition, None, set.token)?;
        let request = &mut self.requests[at];
        // Revision 0 stands for the next one. A command without a higher revision is a retry or was overtaken, so it
        // has no effect.
        let revision = if set.revision == 0 { request.metadata_revision + 1 } else { set.revision };
        if revision > request.metadata_revision {
            request.metadata_revision = revision;
            request.metadata = set.metadata.clone();
            self.events.push(ModelEvent::Metadata(set.acquisition, set.metadata.clone()));
        }
        Ok(Reply::Written { revision: self.requests[at].metadata_revision })
    }

    pub(super) fn set_checkpoint(&mut self, set: &SetCheckpoint) -> Result<Reply, Refusal> {
        let (at, hold) = self.named_hold(set.acquisition, Some((&set.lock, set.slot)), set.token)?;
        let stored = self.requests[at].holds[hold].checkpoint_revision;
        let revision = if set.revision == 0 { stored + 1 } else { set.revision };
        let newest_revision = stored.max(revision);
        if revision > stored {
            self.check_checkpoint_limits(set)?;
            self.requests[at].holds[hold].checkpoint_revision = revision;
            let owner = self.session(set.acquisition.session).expect("the holder is live").principal.clone();
            let checkpoint = Checkpoint { token: set.token, data: set.checkpoint.clone(), owner };
            self.slots.record_checkpoint(
                &set.lock,
                set.slot,
                Some(checkpoint).filter(|checkpoint| !checkpoint.data.is_empty()),
                self.base.at(self.now),
            );
            self.trim_slot_memories();
        }
        Ok(Reply::Written { revision: newest_revision })
    }

    /// After version 1, a checkpoint may not take the bytes or the number of checkpoints further above their limits.
    fn check_checkpoint_limits(&self, set: &SetCheckpoint) -> Result<(), Refusal> {
        let old = self.slots.get(&set.lock, set.slot).and_then(|memory| memory.checkpoint.as_ref());
        let (old, new) =
            (old.map_or(0, |old| old.data.as_bytes().len() as u64), set.checkpoint.as_bytes().len() as u64);
        let (bytes_max, slots_max) =
            (self.limits.checkpoint_bytes_max, u64::from(self.limits.slot_memories_max));
        if self.version.0 == 1 || new <= old {
            Ok(())
        } else if self.slots.bytes() - old + new > bytes_max {
            Err(Refusal::LimitReached { limit: LimitName::CheckpointBytes, max: bytes_max })
        } else if old == 0 && self.slots.checkpoints() as u64 >= slots_max {
            Err(Refusal::LimitReached { limit: LimitName::SlotMemories, max: slots_max })
        } else {
            Ok(())
        }
    }

    pub(super) fn report(&mut self, report: &ReportProgress) -> Result<Reply, Refusal> {
        let (at, _) = self.named_hold(report.acquisition, None, report.token)?;
        let now = self.now;
        let (first, last, number) = &mut self.requests[at].reports;
        let counted = if report.number == 0 { *number + 1 } else { report.number };
        if counted > *number {
            *number = counted;
            *first = first.or(Some(now));
            *last = Some(now);
            self.events.push(ModelEvent::Progress(report.acquisition));
        }
        Ok(Reply::Reported)
    }
}
