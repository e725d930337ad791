//! Token floors: the lowest token of each slot that can still be valid (docs/internals/spec.md, section 7).
//!
//! The floor of a held slot is the token of its holders. The floor of any other slot is the token base plus the last
//! applied log index plus 1, because later grants get higher tokens. So [`Floors`] stores only this index and the
//! tokens of held slots, but knows the floor of every lock.
//!
//! A floor watch on the server sends changes, and the resource applies them to its copy of [`Floors`].

use std::collections::BTreeMap;

use crate::event::{Event, LockEvent};
use crate::ids::{LockName, ResourceName, Slot};
use crate::limits::TOKEN_MAX;
use crate::lock::SlotState;
use crate::table::LockTable;
use crate::token::Token;

/// The state of a slot, which determines its token floor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FloorState {
    /// Held under this token. The token of a shared tenure stays valid until its last holder has ended.
    Held(Token),
    /// In a lock-delay that ends early if resources confirm a floor (docs/internals/spec.md, section 5).
    AwaitingResources {
        /// The lowest floor that a resource must confirm: the index of the entry that started the delay, plus the token
        /// base.
        floor: Token,
        /// Resources that haven't confirmed yet. Never empty.
        resources: Vec<ResourceName>,
    },
    /// Free, or in a lock-delay that can't end early.
    Open,
}

/// A slot and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotFloor {
    pub lock: LockName,
    pub slot: Slot,
    pub state: FloorState,
}

impl FloorState {
    /// Returns the state of a slot in the table.
    pub fn of(table: &LockTable, lock: &LockName, slot: Slot) -> Self {
        let state = table.lock(lock).and_then(|lock| lock.slots.get(&slot));
        match state {
            None => Self::Open,
            Some(SlotState::Held(tenure)) => Self::Held(tenure.token),
            Some(SlotState::Delayed(delay)) => {
                let missing = delay.resources.iter().filter(|resource| !delay.confirmed.contains(*resource));
                let resources: Vec<_> = missing.cloned().collect();
                // The list is empty only if the delay waits for no resources, because the last confirmation ends a
                // delay. Such a delay can't end early.
                if resources.is_empty() {
                    return Self::Open;
                }
                Self::AwaitingResources { floor: table.header().token_base.token(delay.began), resources }
            }
        }
    }
}

/// Returns the slots that an entry changed, with their state after it.
pub fn changed_slots(events: &[Event], table: &LockTable) -> Vec<SlotFloor> {
    let slot_floor = |lock: &LockName, slot| {
        let state = FloorState::of(table, lock, slot);
        SlotFloor { lock: lock.clone(), slot, state }
    };
    let mut slots = Vec::with_capacity(events.len());
    for event in events {
        let Event::Lock(event) = event else { continue };
        match event {
            LockEvent::Granted { grant, .. } => {
                slots.extend(grant.parts.iter().map(|part| slot_floor(&part.lock, part.slot)));
            }
            LockEvent::HoldEnded { lock, slot, .. }
            | LockEvent::DelayStarted { lock, slot, .. }
            | LockEvent::DelayEnded { lock, slot, .. }
            | LockEvent::FloorConfirmed { lock, slot, .. } => {
                slots.push(slot_floor(lock, *slot));
            }
            LockEvent::Queued { .. }
            | LockEvent::WaitEnded { .. }
            | LockEvent::MetadataSet { .. }
            | LockEvent::Broken { .. }
            | LockEvent::CapacitySet { .. } => {}
        }
    }
    slots.sort_unstable_by(|one, other| (&one.lock, one.slot).cmp(&(&other.lock, other.slot)));
    slots.dedup();
    slots
}

/// Returns the current floor of a slot in the table.
pub fn floor_of(table: &LockTable, lock: &LockName, slot: Slot) -> Token {
    match FloorState::of(table, lock, slot) {
        FloorState::Held(token) => token,
        FloorState::AwaitingResources { .. } | FloorState::Open => {
            lowest_token_after(table.header().token_base.at(table.header().applied))
        }
    }
}

/// Returns the lowest token that a later log entry can grant. `applied` is the last applied log index plus the token base.
fn lowest_token_after(applied: u64) -> Token {
    let next = applied.saturating_add(1).min(TOKEN_MAX);
    Token::new(next).expect("the number is between 1 and the highest token")
}

/// The error for a snapshot that is older than the known floors. It can't replace them, because floors must
/// never decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot replace the floors of log index {known} with the older ones of {offered}")]
pub struct Older {
    pub offered: u64,
    pub known: u64,
}

/// The floors of all locks at one log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Floors {
    held: BTreeMap<LockName, BTreeMap<Slot, Token>>,
    /// The log index up to which all changes are included, plus the token base.
    applied: u64,
}

impl Floors {
    /// Creates the floors at one point of the log. `applied` is its log index plus the token base. `held` must list all
    /// held slots.
    pub fn at(applied: u64, held: impl IntoIterator<Item = (LockName, Slot, Token)>) -> Self {
        let mut floors = Self { held: BTreeMap::new(), applied };
        for (lock, slot, token) in held {
            floors.held.entry(lock).or_default().insert(slot, token);
        }
        floors
    }

    /// Returns the log index up to which all changes are included, plus the token base.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Applies the changes of one log entry. `index` is its log index plus the token base. Does nothing if the
    /// changes are already included.
    pub fn entry(&mut self, index: u64, changed: impl IntoIterator<Item = SlotFloor>) {
        if index <= self.applied {
            return;
        }
        for SlotFloor { lock, slot, state } in changed {
            match state {
                FloorState::Held(token) => {
                    self.held.entry(lock).or_default().insert(slot, token);
                }
                FloorState::AwaitingResources { .. } | FloorState::Open => {
                    let Some(slots) = self.held.get_mut(&lock) else { continue };
                    slots.remove(&slot);
                    if slots.is_empty() {
                        self.held.remove(&lock);
                    }
                }
            }
        }
        self.applied = index;
    }

    /// Handles a progress notification: nothing else has changed up to this log index.
    pub fn progress(&mut self, applied: u64) {
        self.applied = self.applied.max(applied);
    }

    /// Replaces all floors with those of a newer snapshot.
    pub fn replace(&mut self, newer: Self) -> Result<(), Older> {
        if newer.applied < self.applied {
            return Err(Older { offered: newer.applied, known: self.applied });
        }
        *self = newer;
        Ok(())
    }

    /// Returns the lowest token of a slot that can still be valid. It never decreases.
    pub fn floor(&self, lock: &LockName, slot: Slot) -> Token {
        let held = self.held.get(lock).and_then(|slots| slots.get(&slot));
        held.copied().unwrap_or_else(|| lowest_token_after(self.applied))
    }
}

#[cfg(test)]
mod tests;
