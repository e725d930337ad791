//! Stores the token floors that a floor watch has received. A floor is the lowest token that can still be valid for a slot.

use std::collections::BTreeMap;

use palisade_core::floors::{FloorState, Floors, SlotFloor};
use palisade_core::ids::{Incarnation, LockName, Slot};
use palisade_host::Moment;
use tonic::Status;

use super::{LOST_AFTER, PendingFloor, WatchedFloor};
use crate::error::CallError;

/// The received floors. Only slots that are held or wait for confirmations are stored.
///
/// The floor of a held slot is the token of its holder. The floor of any other slot is the lowest token that a future grant can
/// have. A token is a log index plus the token base, and the indexes in a watch already include the token base. The floor of
/// such a slot is therefore the last applied index plus 1.
#[derive(Default)]
pub(super) struct State {
    /// `None` before the first snapshot.
    pub(super) floors: Option<Floors>,
    /// The incarnation (the bootstrap of the cluster) whose log the index in `floors` refers to. `None` before the first
    /// snapshot.
    pub(super) incarnation: Option<Incarnation>,
    /// When the floors were last known to be current. `None` before the first progress notification.
    pub(super) current_at: Option<Moment>,
    /// The slots whose lock-delay ends early once resources have confirmed that they reject tokens below the floor.
    pub(super) pending: BTreeMap<(LockName, Slot), PendingFloor>,
    /// Why no node accepts the watch. `None` if it works, or if the nodes are only unavailable.
    pub(super) denial: Option<CallError>,
}

impl State {
    pub(super) fn floor(&self, lock: &LockName, slot: Slot, now: Moment) -> WatchedFloor {
        let Some(floors) = &self.floors else { return WatchedFloor::Unknown };
        let floor = floors.floor(lock, slot);
        if self.current_at.is_some_and(|current| now.since(current) <= LOST_AFTER) {
            WatchedFloor::Known(floor)
        } else {
            WatchedFloor::Lost(floor)
        }
    }

    /// Applies the changes of a log entry. Ignores an entry that was already applied.
    pub(super) fn apply_entry(&mut self, index: u64, changed: Vec<SlotFloor>) -> Result<(), Status> {
        let Some(floors) = &mut self.floors else { return Err(missing_snapshot()) };
        if index <= floors.applied() {
            return Ok(());
        }
        for slot in &changed {
            self.pending.remove(&(slot.lock.clone(), slot.slot));
        }
        self.pending.extend(changed.iter().filter_map(pending_entry));
        floors.entry(index, changed);
        Ok(())
    }

    /// Replaces all floors. Fails if the snapshot is older than the known floors, because floors must never decrease.
    pub(super) fn apply_snapshot(
        &mut self,
        incarnation: Option<Incarnation>,
        index: u64,
        all: Vec<SlotFloor>,
    ) -> Result<(), Status> {
        let pending = all.iter().filter_map(pending_entry).collect();
        let held = all.into_iter().filter_map(|slot| match slot.state {
            FloorState::Held(token) => Some((slot.lock, slot.slot, token)),
            FloorState::AwaitingResources { .. } | FloorState::Open => None,
        });
        let newer = Floors::at(index, held);
        match &mut self.floors {
            None => self.floors = Some(newer),
            Some(floors) => floors.replace(newer).map_err(|older| {
                tracing::warn!(%older, "the node has older floors; the floor watch continues at another node");
                Status::unavailable(older.to_string())
            })?,
        }
        (self.incarnation, self.pending) = (incarnation, pending);
        Ok(())
    }
}

/// Returns the key and the value for `State::pending`. `None` if the slot doesn't wait for confirmations.
fn pending_entry(slot_floor: &SlotFloor) -> Option<((LockName, Slot), PendingFloor)> {
    let SlotFloor { lock, slot, state } = slot_floor;
    let FloorState::AwaitingResources { floor, resources } = state else { return None };
    let pending =
        PendingFloor { lock: lock.clone(), slot: *slot, floor: *floor, resources: resources.clone() };
    Some(((lock.clone(), *slot), pending))
}

/// Returns the error for a node that doesn't begin with a snapshot.
pub(super) fn missing_snapshot() -> Status {
    Status::internal("the node sent changes before a snapshot")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use palisade_core::ids::ResourceName;
    use palisade_core::token::Token;

    use super::*;

    fn lock(name: &str) -> LockName {
        LockName::new(name).expect("a name")
    }

    fn token(number: u64) -> Token {
        Token::new(number).expect("a token")
    }

    fn slot_floor(state: FloorState) -> SlotFloor {
        SlotFloor { lock: lock("a"), slot: Slot(0), state }
    }

    #[test]
    fn a_watch_without_progress_for_3_s_is_lost() {
        let mut state = State::default();
        let at = |seconds| Moment::default() + Duration::from_secs(seconds);
        let floor = |state: &State, now| state.floor(&lock("a"), Slot(0), now);
        assert_eq!(floor(&state, at(0)), WatchedFloor::Unknown);
        state
            .apply_snapshot(None, 50, vec![slot_floor(FloorState::Held(token(34)))])
            .expect("the first snapshot is accepted");
        assert_eq!(
            floor(&state, at(0)),
            WatchedFloor::Lost(token(34)),
            "only a progress notification proves that the floors are current"
        );
        state.current_at = Some(at(10));
        assert_eq!(floor(&state, at(13)), WatchedFloor::Known(token(34)));
        assert_eq!(floor(&state, at(14)), WatchedFloor::Lost(token(34)));
        // The slot is free now, so its floor is the next token that could be granted.
        state.apply_entry(60, vec![slot_floor(FloorState::Open)]).expect("the entry follows a snapshot");
        assert_eq!(floor(&state, at(14)), WatchedFloor::Lost(token(61)));
    }

    #[test]
    fn a_snapshot_with_lower_floors_is_an_error() {
        let mut state = State::default();
        assert!(state.apply_entry(60, Vec::new()).is_err(), "an entry before the first snapshot is an error");
        state
            .apply_snapshot(None, 50, vec![slot_floor(FloorState::Held(token(34)))])
            .expect("the first snapshot is accepted");
        assert!(state.apply_snapshot(Some(Incarnation([9; 16])), 40, Vec::new()).is_err());
        assert_eq!(
            (state.incarnation, state.floor(&lock("a"), Slot(0), Moment::default())),
            (None, WatchedFloor::Lost(token(34)))
        );
    }

    #[test]
    fn a_floor_is_pending_until_its_lock_delay_ends() {
        let mut state = State::default();
        let resources = vec![ResourceName::new("orders-db").expect("a name")];
        let awaiting = FloorState::AwaitingResources { floor: token(60), resources: resources.clone() };
        state
            .apply_snapshot(None, 60, vec![slot_floor(awaiting.clone())])
            .expect("the first snapshot is accepted");
        let pending = PendingFloor { lock: lock("a"), slot: Slot(0), floor: token(60), resources };
        assert_eq!(state.pending.values().collect::<Vec<_>>(), [&pending]);
        state
            .apply_entry(70, vec![slot_floor(FloorState::Held(token(70)))])
            .expect("the entry follows a snapshot");
        assert!(state.pending.is_empty());
        state.apply_entry(80, vec![slot_floor(awaiting)]).expect("the entry follows a snapshot");
        assert_eq!(state.pending.len(), 1);
        state.apply_snapshot(None, 90, Vec::new()).expect("a newer snapshot is accepted");
        assert!(state.pending.is_empty());
    }
}
