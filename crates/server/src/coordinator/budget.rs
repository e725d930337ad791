//! Limits the time that the leader spends on requests whose cost depends on the lock table, and not on their own size. These are
//! reads, binds, and acquire requests for more than 64 slots.
//!
//! Each principal except `anonymous` gets at most half of the leader's time. Above that, its requests of this kind fail with
//! `OVERLOADED`, and its clients retry them. Keepalives, releases and ordinary acquire requests don't count. Neither do the
//! large lists that `lists.rs` reads on another thread.

use std::time::Duration;

use palisade_core::limits::{CAPACITY_MAX, PARTS_MAX};
use palisade_core::table::LockTable;
use palisade_proto::v1;

use super::{Call, ClientStream, Coordinator};
use crate::error;

/// The estimated time to grant one slot, without and with a sequencer.
const SLOT_TIME: Duration = Duration::from_micros(5);
const SIGNED_SLOT_TIME: Duration = Duration::from_micros(50);
/// Maximum number of sequencers in one grant. They are signed while the log entry is applied, which delays all later entries.
const SEQUENCERS_MAX: u32 = 1_024;

impl Coordinator {
    /// Reads the table for a client, and charges the time to the budget of its principal. Fails if this budget is used up.
    pub(super) fn read_for<T>(
        &self,
        stream: &ClientStream,
        read: impl FnOnce(&LockTable) -> T,
    ) -> Result<T, v1::Error> {
        self.state.replica.read(|table| {
            let began = self.state.host.clock.now();
            if !stream.share.has_time(began) {
                return Err(error::overloaded());
            }
            let result = read(table);
            stream.share.count_work(began, self.state.host.clock.now().since(began));
            Ok(result)
        })
    }
}

impl Call<'_> {
    /// Charges the estimated time of an acquire request for more than 64 slots to the caller's budget, or fails if that is used
    /// up. This happens in advance, because the work can't be refused once the request is in the log.
    pub(super) fn count_slots(&self, request: &v1::AcquireRequest) -> Result<(), v1::Error> {
        let slots: u32 =
            request.locks.iter().take(PARTS_MAX).map(|part| part.slots.clamp(1, CAPACITY_MAX)).sum();
        // An ordinary request has one slot for each of its up to 64 locks, and isn't charged.
        if slots as usize <= PARTS_MAX {
            return Ok(());
        }
        if request.want_sequencer && slots > SEQUENCERS_MAX {
            return Err(error::bad_argument(format!(
                "a grant can have at most {SEQUENCERS_MAX} sequencers, but this one would have {slots}; use get_sequencer"
            )));
        }
        let share = &self.stream.share;
        // The grant will be a large response, so the principal also needs room in the node's buffer.
        if !share.has_time(self.received) || !share.has_room() {
            return Err(error::overloaded());
        }
        share.count_work(
            self.received,
            slots * if request.want_sequencer { SIGNED_SLOT_TIME } else { SLOT_TIME },
        );
        Ok(())
    }
}
