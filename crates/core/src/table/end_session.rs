//! Applies the `EndSession` command, with which an admin ends a client's session. The code that ends any session, for
//! whatever reason, is in `ending.rs`.

use super::break_lock::check_admin_delay;
use super::{ApplyContext, LockTable};
use crate::ids::{AcquisitionId, Millis, SessionId};
use crate::reply::{EndReason, Reply};
use crate::session::AcquisitionState;

impl LockTable {
    /// Ends a session on behalf of an admin, with a lock-delay for each of its slots.
    ///
    /// The client may keep working until its lease ends. So the default delay is the TTL plus the normal
    /// lock-delay (docs/internals/spec.md, section 4).
    pub(super) fn end_session_by_admin(
        &mut self,
        ctx: &mut ApplyContext,
        id: SessionId,
        lock_delay: Option<Millis>,
    ) -> Reply {
        if let Err(refusal) = check_admin_delay(lock_delay) {
            return Reply::Refused(refusal);
        }
        let Some(session) = self.sessions.get(&id) else {
            return Reply::Refused(self.session_error(id));
        };
        let (mut held, mut waited, mut slots) = (0, 0, Vec::new());
        for (number, acquisition) in session.acquisitions.iter() {
            match &acquisition.state {
                AcquisitionState::Waiting => waited += 1,
                AcquisitionState::Holding { held: parts, .. } => {
                    held += 1;
                    let acquisition_id = AcquisitionId { session: id, number };
                    slots.extend(parts.iter().map(|part| (acquisition_id, part.lock.clone(), part.slot)));
                }
            }
        }
        for (acquisition_id, lock, slot) in slots {
            self.set_admin_delay(acquisition_id, &lock, slot, lock_delay);
        }
        self.end_session(ctx, id, EndReason::ByAdmin);
        Reply::SessionEnded { held, waited }
    }
}
