//! Lets tests ask a `TestTable` who holds a lock.

use crate::event::{Event, LockEvent};
use crate::ids::{AcquisitionId, SessionId, Slot};
use crate::lock::SlotState;
use crate::table::tests::test_table::{TestTable, lock};
use crate::token::Token;

impl TestTable {
    /// Returns the session, request number and token of the holder of slot 0. If there are several, returns the first.
    pub(crate) fn holder(&self, name: &str) -> Option<(SessionId, u64, Token)> {
        let tenure = self.table.lock(&lock(name))?.slots.get(&Slot(0))?.tenure()?;
        let holder = tenure.holders.keys().next()?;
        Some((holder.session, holder.number.0, tenure.token))
    }

    /// Returns the slot, session, request number and token of each holder.
    pub(crate) fn holders(&self, name: &str) -> Vec<(u32, SessionId, u64, u64)> {
        let Some(lock) = self.table.lock(&lock(name)) else { return Vec::new() };
        let tenures = lock.slots.values().filter_map(SlotState::tenure);
        let holders = tenures.flat_map(|tenure| {
            let of = |id: &AcquisitionId| (tenure.slot.0, id.session, id.number.0, tenure.token.get());
            tenure.holders.keys().map(of).collect::<Vec<_>>()
        });
        holders.collect()
    }

    /// Returns the session and request number of each acquisition that the last entry granted.
    pub(crate) fn granted(&self) -> Vec<(SessionId, u64)> {
        let granted = self.events.iter().filter_map(|event| match event {
            Event::Lock(LockEvent::Granted { grant, .. }) => {
                Some((grant.acquisition.session, grant.acquisition.number.0))
            }
            _ => None,
        });
        granted.collect()
    }
}
