//! Handles the results of acquire requests in the client's background task (`Driver`): queued, granted or refused. An
//! acquisition is identified by `session`, the ID of its session, and `number`, its request number in that session.

use std::sync::Arc;

use palisade_core::reply::EndReason;
use palisade_proto::convert::common;
use palisade_proto::v1;

use super::Driver;
use super::granted_parts::GrantedParts;
use super::held::HeldPart;
use super::record::{Caller, Stage};
use super::request_queue::Op;
use crate::connection::wire;
use crate::error::AcquireError;

impl Driver {
    pub(super) fn handle_queued(&mut self, session: u64, number: u64) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        let Some(mut acquisition) = record.acquisitions.remove(&number) else { return };
        // The client no longer has to ask the cluster to remember this request (`first_incomplete`). The cluster remembers a
        // queued request anyway, until its acquisition ends.
        record.complete(number);
        acquisition.stage = match acquisition.stage {
            Stage::Requested { caller, .. } => Stage::Waiting { caller },
            stage @ (Stage::Waiting { .. } | Stage::Holding(_)) => stage,
        };
        record.acquisitions.insert(number, acquisition);
    }

    pub(super) fn handle_granted(&mut self, session: u64, number: u64, grant: v1::Grant) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        // If the acquisition is missing, it is being cancelled, and the cancel releases the lock.
        let Some(mut acquisition) = record.acquisitions.remove(&number) else { return };
        record.complete(number);
        acquisition.stage = match acquisition.stage {
            Stage::Requested { caller, .. } | Stage::Waiting { caller } => match convert(&caller, grant) {
                Some((granted, parts)) => {
                    // If the caller no longer waits, release the lock.
                    if let Err(Ok(parts)) = caller.reply.send(Ok(parts)) {
                        parts.iter().for_each(|part| part.release());
                    }
                    Stage::Holding(granted)
                }
                None => {
                    let name = "UNEXPECTED".to_owned();
                    let message =
                        "the grant contains an invalid lock or token; check that client and node have the same version"
                            .to_owned();
                    let _ = caller.reply.send(Err(AcquireError::Refused { name, message }));
                    record.cancelling.insert(number);
                    self.queue.push(Op::Cancel { session, number });
                    return;
                }
            },
            Stage::Holding(mut parts) => {
                // Whenever the client binds the session to a stream, the node lists the session's grants again. Parts that
                // it no longer lists have ended.
                if let Ok(grant) = common::grant_from(&grant) {
                    parts.lose_missing(&grant.parts);
                }
                Stage::Holding(parts)
            }
        };
        record.acquisitions.insert(number, acquisition);
        self.forget_if_ended(session, number);
    }

    /// Handles an error for an acquire request, or the end of its wait. An error can also arrive after the grant, because the
    /// client repeats the request after a reconnect. The error then says how the hold ended.
    pub(super) fn handle_refused(&mut self, session: u64, number: u64, error: v1::Error) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        let Some(mut acquisition) = record.acquisitions.remove(&number) else { return };
        // Normally the cluster gives all copies of a repeated request the same result. But it doesn't remember some errors,
        // such as a reached limit. If the request was sent more than once, a delayed copy could then acquire the lock although
        // the caller got an error. The cancel prevents that.
        if wire::is_forgotten(&error) && acquisition.copies > 1 {
            record.cancelling.insert(number);
            self.queue.push(Op::Cancel { session, number });
        } else {
            record.complete(number);
        }
        match acquisition.stage {
            Stage::Requested { caller, .. } | Stage::Waiting { caller } => {
                let _ =
                    caller.reply.send(Err(wire::acquire_error(acquisition.spec.requested_locks(), error)));
            }
            Stage::Holding(mut parts) => {
                parts.end_all(common::ended_from(error.ended).unwrap_or(EndReason::Forgotten));
                // Keep the acquisition if a release is pending, because that has its own response.
                acquisition.stage = Stage::Holding(parts);
                record.acquisitions.insert(number, acquisition);
                self.forget_if_ended(session, number);
            }
        }
    }
}

/// Converts a grant into the state that the `Driver` keeps, and the parts for the caller. Returns `None` if it is invalid.
fn convert(caller: &Caller, mut grant: v1::Grant) -> Option<(GrantedParts, Vec<Arc<HeldPart>>)> {
    let sequencers = grant.parts.iter_mut().map(|part| std::mem::take(&mut part.sequencer)).collect();
    GrantedParts::new(caller.session.clone(), common::grant_from(&grant).ok()?, sequencers)
}
