//! Computes the expected answer of the lock table to the question "is this hold still current?" (`docs/internals/spec.md`, section 7).
//!
//! The hold is *claimed*: the caller describes it, but it may never have existed. The reference implementation remembers
//! all holds. The lock table under test forgets some, and the functions below say when it may.

use palisade_core::ids::AcquisitionId;
use palisade_core::reply::EndReason;
use palisade_core::table::ClaimedHold;

use super::reference::{Reference, State};

/// Whether a claimed hold is current, has ended, or never existed.
#[derive(Debug, PartialEq, Eq)]
pub enum ExpectedResult {
    Current,
    Ended(EndReason),
    Never,
}

impl Reference {
    pub fn expected_result(&self, claim: &ClaimedHold) -> ExpectedResult {
        let request = self.requests.iter().find(|request| request.id == claim.acquisition);
        let hold = request
            .iter()
            .flat_map(|request| &request.holds)
            .find(|hold| (&hold.lock, hold.slot, hold.token) == (&claim.lock, claim.slot, claim.token));
        match hold.map(|hold| (hold.end, hold.mode)) {
            Some((None, mode)) if mode == claim.mode => ExpectedResult::Current,
            // The table doesn't remember the mode of ended holds, so any claimed mode matches.
            Some((Some((how, _)), _)) => ExpectedResult::Ended(how),
            Some((None, _)) | None => ExpectedResult::Never,
        }
    }

    /// Returns whether the table must still have the full result of this request.
    pub fn is_remembered(&self, id: AcquisitionId) -> bool {
        let open = self.requests.iter().any(|request| request.id == id && request.is_open());
        open || self.session(id.session).is_some_and(|session| id.number >= session.first_incomplete)
    }

    /// Returns whether a part of the request ended before the others. The table may forget how such a part ended.
    pub fn has_part_that_ended_early(&self, id: AcquisitionId) -> bool {
        let request = self.requests.iter().find(|request| request.id == id);
        request.is_some_and(|request| {
            let last = match request.state {
                State::Ended { at, .. } => Some(at),
                _ => None,
            };
            request.holds.iter().any(|hold| hold.end.is_some_and(|(_, end)| Some(end) != last))
        })
    }

    /// Returns whether the request of this claim has ended and has held a lock. The table may have forgotten some of its holds.
    /// It can't tell these from holds that never existed, so it may answer `Forgotten` for both.
    pub fn ended_after_holding(&self, claim: &ClaimedHold) -> bool {
        self.requests.iter().any(|request| {
            let over = matches!(request.state, State::Ended { .. }) && request.id == claim.acquisition;
            over && !request.holds.is_empty()
        })
    }
}
