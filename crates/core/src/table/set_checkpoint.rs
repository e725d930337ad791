//! Applies the command `SetCheckpoint`, with which a holder saves data for the next holder of its slot.

use super::LockTable;
use super::token_claim::{TokenClaim, next_revision};
use crate::command::SetCheckpoint;
use crate::ids::WallTime;
use crate::payload::Checkpoint;
use crate::reply::{Refusal, Reply};
use crate::session::{AcquisitionState, HeldPart};

impl LockTable {
    /// Replaces the checkpoint that the next holder of a slot gets. An empty one deletes it (docs/internals/spec.md,
    /// section 4).
    pub(super) fn set_checkpoint(&mut self, set: &SetCheckpoint, wall: WallTime) -> Reply {
        let slot = Some((&set.lock, set.slot));
        let claim = TokenClaim { acquisition: set.acquisition, token: set.token, slot };
        if let Err(refusal) = self.check_token(&claim) {
            return Reply::Refused(refusal);
        }
        let Some(owner) =
            self.sessions.get(&set.acquisition.session).map(|session| session.principal.clone())
        else {
            return Reply::Refused(Refusal::SessionUnknown);
        };
        let shortened = self.shorten_record(set, &owner);
        let needs_room = shortened.is_none();
        if needs_room
            && let Err(refusal) = self.check_checkpoint_usage(&owner, &set.lock, set.slot, &set.checkpoint)
        {
            return Reply::Refused(refusal);
        }
        let Some(part) = self.held_part_mut(set) else {
            return Reply::Refused(Refusal::NotHeld { superseded: None });
        };
        // A repeated or delayed request has an old revision. It succeeds, but must not overwrite a newer checkpoint.
        let Some(revision) = next_revision(part.checkpoint_revision, set.revision) else {
            return Reply::Written { revision: part.checkpoint_revision };
        };
        let checkpoint = (!set.checkpoint.is_empty()).then(|| Checkpoint {
            token: set.token,
            data: shortened.unwrap_or_else(|| set.checkpoint.clone()),
            owner,
        });
        let limits = self.slot_memory_limits();
        if needs_room
            && limits.keeps_checkpoints
            && let Err(refusal) =
                self.slot_memories.check_room(&set.lock, set.slot, checkpoint.as_ref(), limits)
        {
            return Reply::Refused(refusal);
        }
        if let Some(part) = self.held_part_mut(set) {
            part.checkpoint_revision = revision;
        }
        self.follow_record(&set.lock, set.slot, checkpoint.as_ref(), Some((set.acquisition, wall)));
        self.slot_memories.save_checkpoint(&set.lock, set.slot, checkpoint, self.this_change(), limits);
        Reply::Written { revision }
    }

    fn held_part_mut(&mut self, set: &SetCheckpoint) -> Option<&mut HeldPart> {
        match &mut self.acquisition_mut(set.acquisition)?.state {
            AcquisitionState::Waiting => None,
            AcquisitionState::Holding { held, .. } => {
                held.iter_mut().find(|part| part.lock == set.lock && part.slot == set.slot)
            }
        }
    }
}
