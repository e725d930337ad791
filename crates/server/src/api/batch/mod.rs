//! Implements `batch`, which acquires and releases many locks of one session (docs/internals/batches.md).
//!
//! The call becomes one frame on an internal stream, so its requests share their way through the log. Each of them can be
//! repeated. So if the leader changes or the session ends, the whole call fails, and the client sends it again or gives up.
//!
//! The other locks of a session keep it alive, so a release that never arrives leaves its lock held. `limits.rs` prevents that.

mod limits;
mod request;

use palisade_core::access::Caller;
use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};
use palisade_core::lease;
use palisade_core::reply::{EndReason, Refusal};
use palisade_proto::convert::{self, ErrorName, error_code};
use palisade_proto::v1::{self, request::Op, response::Result as ResponseBody};
use tokio::time::Instant;

pub(crate) use self::limits::RELEASES_BYTES_MAX;
pub(super) use self::limits::read_body;
use self::request::Sent;
use super::Api;
use super::call::OpenedLease;
use super::internal::{InternalStream, OnNewLeader, RESPONSE_WAIT};
use crate::coordinator::operation::Limit;
use crate::{error, stream};

pub(super) async fn batch(
    api: &Api,
    caller: &Caller,
    mut batch: v1::BatchRequest,
) -> Result<v1::BatchResponse, v1::Error> {
    request::check(&batch)?;
    let failed = limits::admit(api, caller, &mut batch)?;
    let mut response = v1::BatchResponse { failed, ..v1::BatchResponse::default() };
    if batch.ttl_ms != 0 {
        // Few calls open a session, and without the box, each would carry the state for that.
        let OpenedLease { ttl, safe_for } = Box::pin(open(api, caller, &batch)).await?;
        response.safe_ms = safe_for.as_millis() as u64;
        response.renew_ms = lease::renew_after(ttl).as_millis() as u64;
    }
    send(api, caller, request::take_operations(&mut batch), &mut response).await?;
    let repeated = limits::repeat_refused_cancels(&batch, &mut response.failed);
    send(api, caller, repeated, &mut response).await?;
    response.addresses = api.addresses();
    Ok(response)
}

/// Sends requests to the leader, and adds their results to the response.
async fn send(
    api: &Api,
    caller: &Caller,
    operations: Vec<Op>,
    response: &mut v1::BatchResponse,
) -> Result<(), v1::Error> {
    // An operator may have lowered this limit below the size of a batch.
    let frame_max = stream::window(&api.state.config.api_limits) as usize;
    let mut rest = operations.into_iter();
    while rest.len() > 0 {
        let requests = rest.by_ref().take(frame_max).zip(0..).map(|(op, tag)| v1::Request {
            tag,
            session: 0,
            op: Some(op),
        });
        exchange(api, caller, requests.collect(), response).await?;
    }
    Ok(())
}

/// Opens the session or renews it.
async fn open(api: &Api, caller: &Caller, request: &v1::BatchRequest) -> Result<OpenedLease, v1::Error> {
    let (key, client) = (request.key.clone(), request.client.clone());
    api.open_or_renew(caller, v1::OpenSessionRequest { key, ttl_ms: request.ttl_ms, client }).await
}

/// Sends the requests to the leader as one frame, and waits for all their results. The tag of each is its position.
async fn exchange(
    api: &Api,
    caller: &Caller,
    requests: Vec<v1::Request>,
    response: &mut v1::BatchResponse,
) -> Result<(), v1::Error> {
    let all_sent = Vec::from_iter(requests.iter().map(Sent::of));
    let mut stream = InternalStream::open(api, caller, Limit::Releases, requests, OnNewLeader::Fail)?;
    let deadline = Instant::now() + RESPONSE_WAIT;
    let (mut unanswered, mut outcome) = (all_sent.len(), Ok(()));
    while unanswered > 0 {
        let mut items = stream.receive(Some(deadline)).await?.ok_or_else(error::outcome_unknown)?;
        for item in &mut items {
            // Events are skipped, because `poll` reports them.
            let Some(v1::item::Item::Response(answer)) = &mut item.item else { continue };
            let sent = all_sent.get(answer.tag as usize).copied().unwrap_or_default();
            outcome = outcome.and_then(|()| record(api, sent, answer, response));
            unanswered = unanswered.saturating_sub(1);
        }
    }
    outcome
}

/// Adds the result of one request to the response, or returns its error if that fails the whole call.
fn record(
    api: &Api,
    sent: Sent,
    answer: &mut v1::Response,
    response: &mut v1::BatchResponse,
) -> Result<(), v1::Error> {
    match (sent.number, error_of(api, sent, answer)) {
        (_, Some(error)) if fails_the_call(&error) => return Err(error),
        // The request that makes the session forget its results always fails.
        (Some(0), Some(_)) => {}
        (Some(number), Some(error)) => response.failed.push(failure(number, error)),
        (None, Some(error)) => return Err(error),
        (_, None) => add(response, answer),
    }
    Ok(())
}

/// Returns the error of a request, if it has failed.
fn error_of(api: &Api, sent: Sent, answer: &v1::Response) -> Option<v1::Error> {
    let broken =
        || convert::refusal::refusal(&Refusal::AlreadyEnded { ended: EndReason::Broken, superseded: None });
    match &answer.result {
        None => Some(error::outcome_unknown()),
        Some(ResponseBody::Error(error)) => Some(error.clone()),
        // The session has forgotten how this hold ended, because it has made newer requests.
        Some(ResponseBody::Release(release)) if release.ended() == v1::EndReason::Forgotten => {
            let id =
                AcquisitionId { session: SessionId(answer.session), number: RequestNumber(sent.number?) };
            api.coordinator.news.was_broken(id).then(broken)
        }
        // An admin has broken some of the request's locks, and the others are still held.
        Some(ResponseBody::Acquire(grant)) if grant.parts.len() < sent.locks => Some(broken()),
        Some(_) => None,
    }
}

/// Returns whether an error concerns the node, the caller or the session, and not only one request.
fn fails_the_call(error: &v1::Error) -> bool {
    use ErrorName::{SessionClosed, SessionEnded, SessionExpired, SessionUnknown, Unauthenticated};
    let name = ErrorName::parse(&error.name);
    error_code(&error.name).1 >= 500
        || matches!(
            name,
            Some(SessionClosed | SessionEnded | SessionExpired | SessionUnknown | Unauthenticated)
        )
}

fn add(response: &mut v1::BatchResponse, answer: &mut v1::Response) {
    let index = answer.index;
    match &mut answer.result {
        Some(ResponseBody::Acquire(grant)) => {
            let number = grant.number;
            response.after_release.extend(grant.parts.iter().any(is_after_release).then_some(number));
            for v1::GrantedPart { token, slot, sequencer, .. } in grant.parts.drain(..) {
                response.granted.push(v1::BatchGrant { number, index, token, slot, sequencer });
            }
        }
        Some(ResponseBody::Queued(queued)) => {
            response.queued.push(v1::BatchWait { number: queued.number, index })
        }
        _ => {}
    }
}

fn is_after_release(part: &v1::GrantedPart) -> bool {
    let ended = part.previous.as_ref().and_then(|previous| convert::common::ended_from(previous.ended));
    ended.is_some_and(EndReason::is_release)
}

pub(super) fn failure(number: u64, error: v1::Error) -> v1::BatchFailure {
    let advice = palisade_proto::json::advice(&error).unwrap_or_default();
    let status = error_code(&error.name).1.into();
    v1::BatchFailure { number, title: error.name, status, detail: error.message, advice }
}
