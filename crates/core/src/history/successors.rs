//! Remembers the next holder after each lost hold, for as long as the history has the lost one.
//!
//! The tenures of a slot follow each other. So the first hold that ends there with a higher token belongs to the next tenure.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::EndedHold;
use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Slot, WallTime};
use crate::token::Token;

/// The holder that got a slot after another one had lost it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextHolder {
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    pub token: Token,
    /// The entry that granted the lock.
    pub grant: LogIndex,
    /// The wall clock time of that entry.
    pub granted_at: WallTime,
}

/// What the history knows about the time after a lost hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The next hold has ended, too.
    Ended(NextHolder),
    /// No later tenure has ended. So the next holder still holds the slot, or there is none yet.
    NotEnded,
    /// Later holds were forgotten below cluster version 6, and the next one may have been among them.
    Forgotten,
}

/// The lock, the slot, the token and the sequence number of a lost hold.
type Key = (LockName, Slot, u64, u64);

fn key_of(hold: &EndedHold) -> Key {
    (hold.lock.clone(), hold.slot, hold.token.get(), hold.number)
}

/// Returns the keys of the earlier tenures of a hold's slot.
fn keys_before(hold: &EndedHold) -> Range<Key> {
    (hold.lock.clone(), hold.slot, 0, 0)..(hold.lock.clone(), hold.slot, hold.token.get(), 0)
}

/// Within a slot, the lost holds without a next holder come last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Successors(BTreeMap<Key, Option<NextHolder>>);

impl Successors {
    /// Returns whether `note_end` would change anything. Most holds don't.
    pub(super) fn is_changed_by(&self, hold: &EndedHold) -> bool {
        let is_next = || self.0.range(keys_before(hold)).next_back().is_some_and(|(_, next)| next.is_none());
        hold.ended.starts_lock_delay() || (!self.0.is_empty() && is_next())
    }

    /// Call it for each hold, in the order in which they end.
    pub(super) fn note_end(&mut self, hold: &EndedHold) {
        let earlier = self.0.range_mut(keys_before(hold)).rev().map(|(_, next)| next);
        for next in earlier.take_while(|next| next.is_none()) {
            let EndedHold { acquisition, token, grant, granted_at, .. } = *hold;
            *next = Some(NextHolder { acquisition, client: hold.client.clone(), token, grant, granted_at });
        }
        if hold.ended.starts_lock_delay() {
            self.0.insert(key_of(hold), None);
        }
    }

    pub(super) fn forget(&mut self, lost: &EndedHold) {
        self.0.remove(&key_of(lost));
    }

    pub(super) fn of(&self, lost: &EndedHold) -> Successor {
        match self.0.get(&key_of(lost)) {
            Some(Some(next)) => Successor::Ended(next.clone()),
            Some(None) => Successor::NotEnded,
            None => Successor::Forgotten,
        }
    }

    /// Fails unless each entry belongs to one of the lost holds. That limits their number.
    pub(super) fn check<'a>(&self, lost: impl Iterator<Item = &'a EndedHold>) -> Result<(), String> {
        let used = lost.filter(|hold| self.0.contains_key(&key_of(hold))).count();
        match self.0.len().saturating_sub(used) {
            0 => Ok(()),
            unused => Err(format!("{unused} next holders belong to no lost hold")),
        }
    }
}
