//! Tracks which parts of a granted acquire request are held, being released or ended. A request can ask for several locks or
//! slots. Here, a *part* is one slot of one lock, and each part has its own lock guard.

use std::sync::Arc;

use palisade_core::ids::Slot;
use palisade_core::reply::{EndReason, Grant, GrantedPart};
use palisade_core::token::Token;
use tokio::time::Instant;

use super::SessionHandle;
use super::held::{HeldAcquisition, HeldPart};
use super::releases::ReleaseReply;
use crate::error::{CallError, LostReason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartState {
    /// The program holds this part through a lock guard.
    Held,
    /// A release was requested, and the cluster hasn't committed it yet.
    Releasing,
    /// It was released or lost.
    Ended,
}

/// A release that the client's background task repeats until the cluster responds.
pub(super) struct PendingRelease {
    /// The index of the part in the grant. `None` means all parts.
    pub(super) part_index: Option<usize>,
    /// The token to send with the release. If it releases several parts, the cluster accepts the token of any of them.
    pub(super) token: Token,
    /// `None` after the caller got a result, or if no caller waits.
    pub(super) reply: Option<ReleaseReply>,
    /// When the caller stops waiting.
    pub(super) deadline: Instant,
}

impl PendingRelease {
    /// Returns an error to the caller. The task continues to repeat the release.
    pub(super) fn fail(&mut self, error: CallError) {
        if let Some(reply) = self.reply.take() {
            let _ = reply.send(Err(error));
        }
    }
}

/// The parts of one granted acquisition, and their releases that have no response yet.
pub(super) struct GrantedParts {
    /// In the order of the grant.
    parts: Vec<(Arc<HeldPart>, PartState)>,
    pub(super) releases: Vec<PendingRelease>,
}

impl GrantedParts {
    /// Returns the state of a new grant, and the parts for the caller. Returns `None` if the grant is empty.
    pub(super) fn new(
        session: Arc<SessionHandle>,
        grant: Grant,
        sequencers: Vec<String>,
    ) -> Option<(Self, Vec<Arc<HeldPart>>)> {
        let acquisition = Arc::new(HeldAcquisition::new(session, &grant));
        let mut sequencers = sequencers.into_iter().map(|text| Some(text).filter(|text| !text.is_empty()));
        let grant_index = grant.grant_index;
        let parts: Vec<_> = grant
            .parts
            .into_iter()
            .enumerate()
            .map(|(part_index, part)| {
                let sequencer = sequencers.next().flatten();
                Arc::new(HeldPart::new(acquisition.clone(), part_index, grant_index, part, sequencer))
            })
            .collect();
        let held = parts.iter().map(|part| (part.clone(), PartState::Held)).collect();
        (!parts.is_empty()).then_some((Self { parts: held, releases: Vec::new() }, parts))
    }

    /// Returns whether the program still holds any part through a lock guard.
    pub(super) fn is_held(&self) -> bool {
        self.parts.iter().any(|(_, state)| *state == PartState::Held)
    }

    /// Returns whether all parts have ended and no release is pending.
    pub(super) fn has_ended(&self) -> bool {
        self.releases.is_empty() && self.parts.iter().all(|(_, state)| *state == PartState::Ended)
    }

    /// Returns the acquisition if the program has dropped all its guards, and their futures.
    pub(super) fn unused(&self) -> Option<&HeldAcquisition> {
        let is_unused = self.parts.iter().all(|(part, _)| Arc::strong_count(part) == 1);
        self.parts.first().filter(|_| is_unused).map(|(part, _)| &*part.acquisition)
    }

    pub(super) fn part(&self, part_index: usize) -> Option<&Arc<HeldPart>> {
        self.parts.get(part_index).map(|(part, _)| part)
    }

    /// Begins the release of one part, or of all held parts. Returns the token of the first one, or `None` if none of
    /// them is held.
    pub(super) fn begin_release(&mut self, part_index: Option<usize>) -> Option<Token> {
        let mut token = None;
        for (part, state) in &mut self.parts {
            if *state == PartState::Held && part_index.is_none_or(|index| index == part.part_index) {
                *state = PartState::Releasing;
                token.get_or_insert(part.token);
            }
        }
        token
    }

    /// Removes the pending release for which a response has arrived.
    pub(super) fn take_release(&mut self, part_index: Option<usize>) -> Option<PendingRelease> {
        let at = self.releases.iter().position(|release| release.part_index == part_index)?;
        Some(self.releases.remove(at))
    }

    /// Ends the parts that a release named, after its response has arrived. `part_index` is as in `PendingRelease`.
    pub(super) fn end_released(&mut self, part_index: Option<usize>, ended: Option<EndReason>) {
        for (part, state) in &mut self.parts {
            if *state == PartState::Releasing && part_index.is_none_or(|index| index == part.part_index) {
                *state = PartState::Ended;
                part.end(ended);
            }
        }
    }

    /// Compares the held parts with a grant that the cluster sent again. Parts that are missing there are lost.
    pub(super) fn lose_missing(&mut self, granted: &[GrantedPart]) {
        for (part, state) in &mut self.parts {
            let is_granted = granted.iter().any(|granted| {
                granted.lock == part.lock && granted.slot == part.slot && granted.token == part.token
            });
            if *state == PartState::Held && !is_granted {
                *state = PartState::Ended;
                part.end(None);
            }
        }
    }

    /// Ends a part because the cluster ended its hold.
    pub(super) fn end_part(&mut self, lock: &str, slot: Slot, token: u64, ended: Option<EndReason>) {
        for (part, state) in &mut self.parts {
            if part.lock.as_str() == lock && part.slot == slot && part.token.get() == token {
                part.end(ended);
                // A part that is being released ends with the response to its release.
                if *state == PartState::Held {
                    *state = PartState::Ended;
                }
            }
        }
    }

    /// Records that another client waits for a lock.
    pub(super) fn set_contended(&self, lock: &str) {
        for (part, _) in self.parts.iter().filter(|(part, _)| part.lock.as_str() == lock) {
            part.set_contended();
        }
    }

    /// Ends all parts and pending releases, because the session was lost.
    pub(super) fn lose(self, reason: LostReason) {
        self.invalidate_guards(reason);
        for mut release in self.releases {
            release.fail(if reason.is_local_deadline() {
                // The release was requested while the lease was valid, and the cluster may have committed it. So the caller
                // gets `Unavailable`, which means that the effect is unknown.
                CallError::Unavailable { last: "the lease ended before the response".to_owned() }
            } else {
                CallError::SessionLost(reason)
            });
        }
    }

    /// Makes the guards of all parts report that their lock is lost. Pending releases continue.
    pub(super) fn invalidate_guards(&self, reason: LostReason) {
        for (part, _) in &self.parts {
            part.lose(reason);
        }
    }

    /// Ends all parts, because the cluster ended the acquisition. Parts that are being released end with the response to their
    /// release.
    pub(super) fn end_all(&mut self, ended: EndReason) {
        for (part, state) in &mut self.parts {
            part.end(Some(ended));
            if *state == PartState::Held {
                *state = PartState::Ended;
            }
        }
    }
}
