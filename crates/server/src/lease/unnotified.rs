//! Remembers grants that the client can't know of, so that they leave no lock-delay (`docs/internals/spec.md`, section 5).
//!
//! A client can die while it waits for a lock. Its session lives until the lease ends, so it can still be granted the lock. When
//! the session then expires, a lock-delay would normally block the lock. But if the leader could not send the grant, and has
//! received nothing from the client since, the client can't have used the lock. So the next waiter can have it immediately.
//!
//! Only the leader that applied the grant knows this. After a change of leader, such a lock gets its normal lock-delay.

use palisade_core::ids::{AcquisitionId, SessionId};
use palisade_core::table::LockTable;

use super::LeaseClock;

/// Why a client must not be told which locks its session holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Untold {
    /// The table has entries of another leader, which may count one of its grants as unsent.
    NotLeader,
    /// This leader has proposed to end some of the holds without a lock-delay.
    Expiring,
}

impl LeaseClock {
    /// Records a grant that was sent to nobody, because its session has neither a stream nor a waiting call.
    pub(crate) fn grant_unsent(&mut self, acquisition: AcquisitionId) {
        if let Some(lease) = self.timers.sessions.get_mut(&acquisition.session) {
            lease.unnotified.push(acquisition.number);
        }
    }

    /// Records that the client is about to learn which locks its session holds. From then on, these locks get their normal
    /// lock-delay.
    ///
    /// Keep the lock table from changing between this call and reading the holds. Otherwise a grant could come in between.
    pub(crate) fn notify(&mut self, session: SessionId, table: &LockTable) -> Result<(), Untold> {
        if table.header().lease.is_none_or(|lease| Some(lease.epoch) != self.epoch) {
            return Err(Untold::NotLeader);
        }
        let Some(lease) = self.timers.sessions.get_mut(&session) else { return Ok(()) };
        if lease.expiring.is_none() {
            lease.unnotified.clear();
        }
        if lease.unnotified.is_empty() { Ok(()) } else { Err(Untold::Expiring) }
    }
}
