//! Returns an error to all waiting callers if no node accepts this client, so that they don't wait for their timeout. Such a
//! *denial* means that TLS failed, the credential is invalid, or a right is missing.
//!
//! The client keeps its sessions and continues to connect. Somebody may still replace its context file with a working one
//! before the leases end.

use palisade_proto::v1;

use super::Driver;
use super::record::Stage;
use crate::connection::wire::call_error;
use crate::error::{AcquireError, OpenError};

impl Driver {
    pub(super) fn fail_callers(&mut self, denial: &v1::Error) {
        let v1::Error { name, message, .. } = denial;
        tracing::warn!(name, reason = message, "no node accepts this client");
        let error = call_error(denial.clone());
        self.queue.fail_calls(&error);
        for opening in std::mem::take(&mut self.openings).into_values() {
            let _ =
                opening.reply.send(Err(OpenError::Refused { name: name.clone(), message: message.clone() }));
        }
        for record in self.sessions.values_mut() {
            record.fail_callers(|_| true, || error.clone());
        }
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            for acquisition in self.cancel_where(session, |stage| !matches!(stage, Stage::Holding(_))) {
                if let Stage::Requested { caller, .. } | Stage::Waiting { caller } = acquisition.stage {
                    let refused = AcquireError::Refused { name: name.clone(), message: message.clone() };
                    let _ = caller.reply.send(Err(refused));
                }
            }
        }
        // If the client is being closed, end its background task now. Otherwise the task would wait for its sessions to be
        // closed, although no node accepts the requests for that.
        if self.end_at.is_some() {
            self.end_by(tokio::time::Instant::now());
        }
    }
}
