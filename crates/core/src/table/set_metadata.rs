//! Applies the command `SetMetadata`, with which a holder publishes data about itself, for example its address.

use super::token_claim::{TokenClaim, next_revision};
use super::{ApplyContext, LockTable};
use crate::command::SetMetadata;
use crate::event::{Event, LockEvent};
use crate::reply::{Refusal, Reply};
use crate::session::AcquisitionState;
use crate::usage::Usage;

impl LockTable {
    /// Replaces the metadata of a holder, which others can read (docs/internals/spec.md, section 4).
    pub(super) fn set_metadata(&mut self, ctx: &mut ApplyContext, set: &SetMetadata) -> Reply {
        let id = set.acquisition;
        if let Err(refusal) = self.check_token(&TokenClaim { acquisition: id, token: set.token, slot: None })
        {
            return Reply::Refused(refusal);
        }
        let Some(owner) = self.sessions.get(&id.session).map(|session| session.principal.clone()) else {
            return Reply::Refused(Refusal::SessionUnknown);
        };
        let old_size = self.full_acquisition(id).map_or(0, |acquisition| acquisition.options.metadata.size());
        if let Err(refusal) =
            self.check_usage(&owner, Usage::bytes(set.metadata.size().saturating_sub(old_size)))
        {
            return Reply::Refused(refusal);
        }
        let Some(acquisition) = self.acquisition_mut(id) else {
            return Reply::Refused(Refusal::NotHeld { superseded: None });
        };
        // A repeated or delayed request has an old revision. It succeeds, but must not overwrite newer metadata.
        let Some(revision) = next_revision(acquisition.metadata_revision, set.revision) else {
            return Reply::Written { revision: acquisition.metadata_revision };
        };
        acquisition.metadata_revision = revision;
        acquisition.options.metadata = set.metadata.clone();
        let held = match &acquisition.state {
            AcquisitionState::Waiting => &[],
            AcquisitionState::Holding { held, .. } => held.as_slice(),
        };
        let mut locks: Vec<_> = held.iter().map(|part| part.lock.clone()).collect();
        // `held` lists the slots of one lock next to each other, so this removes all duplicates.
        locks.dedup();
        self.usages.subtract(&owner, Usage::bytes(old_size));
        self.usages.add(&owner, Usage::bytes(set.metadata.size()));
        ctx.events.push(Event::Lock(LockEvent::MetadataSet {
            acquisition: id,
            locks,
            metadata: set.metadata.clone(),
        }));
        Reply::Written { revision }
    }
}
