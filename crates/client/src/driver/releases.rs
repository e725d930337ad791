//! Releases locks. The client's background task (`Driver`) repeats each release until the cluster responds or the session ends,
//! even if the caller no longer waits. A release names a whole acquisition, or one *part* of it: one slot of one lock.

use palisade_core::ids::AcquisitionId;
use palisade_core::reply::EndReason;
use palisade_proto::convert::{ErrorName, common};
use palisade_proto::v1;
use palisade_proto::v1::request::Op as Message;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Driver;
use super::granted_parts::{GrantedParts, PendingRelease};
use super::record::Stage;
use super::request_queue::Op;
use crate::error::CallError;

/// Passes the cluster's response to the caller of a release. The response can be an error. A `CallError` means that there is
/// no response.
pub(crate) type ReleaseReply = oneshot::Sender<Result<Result<ResponseBody, v1::Error>, CallError>>;

impl Driver {
    /// Releases one part of an acquisition, or all held parts if `part_index` is `None`.
    pub(super) fn release(
        &mut self,
        id: AcquisitionId,
        part_index: Option<usize>,
        reply: Option<ReleaseReply>,
        deadline: Instant,
    ) {
        let (session, number) = (id.session.0, id.number.0);
        if let Some(parts) = self.granted_parts(session, number)
            && let Some(token) = parts.begin_release(part_index)
        {
            parts.releases.push(PendingRelease { part_index, token, reply, deadline });
            self.queue.push(Op::Release { session, number, part_index });
        } else if let Some(reply) = reply {
            // Nothing is held any more, so no request is sent. This error doesn't say why the hold ended. The lock guard knows
            // that, and adds it with `ReleaseError::with_reason`.
            let _ = reply.send(Ok(Err(ErrorName::NotHeld.error("the lock was already lost"))));
        }
    }

    pub(super) fn granted_parts(&mut self, session: u64, number: u64) -> Option<&mut GrantedParts> {
        match &mut self.sessions.get_mut(&session)?.acquisitions.get_mut(&number)?.stage {
            Stage::Holding(parts) => Some(parts),
            Stage::Requested { .. } | Stage::Waiting { .. } => None,
        }
    }

    /// Returns the request of a release, or `None` if the release has got a response in the meantime.
    pub(super) fn release_message(
        &mut self,
        session: u64,
        number: u64,
        part_index: Option<usize>,
    ) -> Option<Message> {
        let parts = self.granted_parts(session, number)?;
        let token = parts.releases.iter().find(|release| release.part_index == part_index)?.token.get();
        // The release of one part names its lock. If the hold has already ended, the response can then say who holds the lock
        // now.
        let part = part_index.and_then(|index| parts.part(index));
        Some(Message::Release(v1::ReleaseRequest {
            // Not needed, because the stream is bound to the session.
            key: String::new(),
            number,
            token,
            lock: part.map_or_else(String::new, |part| part.lock.as_str().to_owned()),
            slot: part.map(|part| part.slot.0),
        }))
    }

    pub(super) fn handle_released(
        &mut self,
        session: u64,
        number: u64,
        part_index: Option<usize>,
        result: Result<ResponseBody, v1::Error>,
    ) {
        let Some(parts) = self.granted_parts(session, number) else { return };
        let Some(PendingRelease { reply, .. }) = parts.take_release(part_index) else { return };
        let ended = match &result {
            Ok(ResponseBody::Release(released)) => {
                common::ended_from(released.ended).or(Some(EndReason::Released))
            }
            Ok(_) => None,
            Err(error) => common::ended_from(error.ended),
        };
        parts.end_released(part_index, ended);
        if let Some(reply) = reply {
            let _ = reply.send(Ok(result));
        }
        self.forget_if_ended(session, number);
    }

    /// Forgets an acquisition if all its parts have ended and no release is pending.
    pub(super) fn forget_if_ended(&mut self, session: u64, number: u64) {
        if self.granted_parts(session, number).is_some_and(|parts| parts.has_ended())
            && let Some(record) = self.sessions.get_mut(&session)
        {
            record.acquisitions.remove(&number);
        }
    }
}
