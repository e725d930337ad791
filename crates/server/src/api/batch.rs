//! Implements `batch`, which acquires and releases many locks of one session (docs/reference/batches.md).
//!
//! The call becomes one frame on an internal stream, so its requests share their way through the log. Each of them can be
//! repeated. So if the leader changes or the session ends, the whole call fails, and the client sends it again or gives up.

use palisade_core::access::Caller;
use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};
use palisade_core::lease;
use palisade_core::reply::{EndReason, Refusal};
use palisade_proto::convert::{self, ErrorName, error_code};
use palisade_proto::v1::{self, request::Op, response::Result as ResponseBody};
use tokio::time::timeout;

use super::call::OpenedLease;
use super::internal::{InternalStream, OnNewLeader, RESPONSE_WAIT};
use super::table::Limit;
use super::{Api, poll};
use crate::error;

/// Maximum number of acquire and release requests in one call. Each grant is signed while later log entries wait.
const REQUESTS_MAX: usize = 1_024;

pub(super) async fn batch(
    api: &Api,
    caller: &Caller,
    request: v1::BatchRequest,
) -> Result<v1::BatchResponse, v1::Error> {
    let numbers = check(&request)?;
    if let Some(client) = caller.address {
        // The call itself was already counted.
        api.request_rates.charge(client, numbers.len().saturating_sub(1));
    }
    let mut response = v1::BatchResponse::default();
    if request.ttl_ms != 0 {
        let OpenedLease { ttl, safe_for } = open(api, caller, &request).await?;
        response.safe_ms = safe_for.as_millis() as u64;
        response.renew_ms = lease::renew_after(ttl).as_millis() as u64;
    }
    let exchange = timeout(RESPONSE_WAIT, exchange(api, caller, operations(request)));
    for answer in exchange.await.map_err(|_| error::outcome_unknown())?? {
        // The request that closes the session comes last, and has no number.
        match (numbers.get(answer.tag as usize), error_of(api, &numbers, &answer)) {
            (_, Some(error)) if fails_the_call(&error) => return Err(error),
            (Some(number), Some(error)) => response.failed.push(failure(*number, error)),
            (None, Some(error)) => return Err(error),
            (_, None) => add(&mut response, answer),
        }
    }
    response.addresses = api.addresses();
    Ok(response)
}

/// Returns the numbers of the requests, in the order of `operations`.
fn check(request: &v1::BatchRequest) -> Result<Vec<u64>, v1::Error> {
    convert::session::check_key(&request.key)?;
    let releases = request.release.iter().map(|release| release.number);
    let numbers: Vec<u64> = releases.chain(request.acquire.iter().map(|acquire| acquire.number)).collect();
    if numbers.len() > REQUESTS_MAX {
        let text =
            format!("a batch can have at most {REQUESTS_MAX} requests, but this one has {}", numbers.len());
        return Err(error::bad_argument(text));
    }
    if numbers.contains(&0) {
        return Err(error::bad_argument("each request in a batch needs a `number`, which starts with 1"));
    }
    Ok(numbers)
}

/// Opens the session or renews it.
async fn open(api: &Api, caller: &Caller, request: &v1::BatchRequest) -> Result<OpenedLease, v1::Error> {
    let key = &request.key;
    let open =
        v1::OpenSessionRequest { key: key.clone(), ttl_ms: request.ttl_ms, client: request.client.clone() };
    let opened = api.open_or_renew(caller, open).await?;
    if !api.router.leader().is_self {
        // An older leader would grant the locks, but the client couldn't renew them.
        let poll = v1::PollRequest { key: key.clone(), after: u64::MAX, wait_ms: 1, ..Default::default() };
        poll::ask_leader(api, caller, poll).await?;
    }
    Ok(opened)
}

fn operations(batch: v1::BatchRequest) -> Vec<Op> {
    let key = || batch.key.clone();
    let releases = batch.release.iter().map(|&v1::BatchRelease { number, token }| match token {
        0 => Op::Cancel(v1::CancelRequest { key: key(), number }),
        _ => Op::Release(v1::ReleaseRequest { key: key(), number, token, ..Default::default() }),
    });
    let acquires = batch.acquire.into_iter().map(|acquire| {
        let v1::BatchAcquire { number, lock, wait, lock_delay_ms, capacity, mode, metadata } = acquire;
        Op::Acquire(v1::AcquireRequest {
            key: key(),
            number,
            first_incomplete: batch.first_incomplete,
            locks: vec![v1::LockPart { lock, mode, capacity, lock_delay_ms, ..Default::default() }],
            wait,
            want_sequencer: true,
            metadata,
            ..Default::default()
        })
    });
    let close = batch.close.then(|| Op::Unlock(v1::UnlockRequest { key: key() }));
    releases.chain(acquires).chain(close).collect()
}

/// Sends the requests to the leader as one frame, and returns their responses. The tag of each is its position.
async fn exchange(api: &Api, caller: &Caller, operations: Vec<Op>) -> Result<Vec<v1::Response>, v1::Error> {
    let count = operations.len();
    let requests =
        operations.into_iter().zip(0..).map(|(op, tag)| v1::Request { tag, session: 0, op: Some(op) });
    let mut stream = InternalStream::open(api, caller, Limit::Calls, requests.collect(), OnNewLeader::Fail)?;
    let mut responses = Vec::with_capacity(count);
    while responses.len() < count {
        let items = stream.receive(None).await?.unwrap_or_default();
        // Events are skipped, because `poll` reports them.
        responses.extend(items.into_iter().filter_map(|item| match item {
            v1::item::Item::Response(response) => Some(response),
            v1::item::Item::Event(_) => None,
        }));
    }
    Ok(responses)
}

/// Returns the error of a request, if it has failed.
fn error_of(api: &Api, numbers: &[u64], answer: &v1::Response) -> Option<v1::Error> {
    match &answer.result {
        None => Some(error::outcome_unknown()),
        Some(ResponseBody::Error(error)) => Some(error.clone()),
        // The session has forgotten how this hold ended, because it has made newer requests.
        Some(ResponseBody::Release(release)) if release.ended() == v1::EndReason::Forgotten => {
            let number = RequestNumber(*numbers.get(answer.tag as usize)?);
            let broken = Refusal::AlreadyEnded { ended: EndReason::Broken, superseded: None };
            let id = AcquisitionId { session: SessionId(answer.session), number };
            api.coordinator.news.was_broken(id).then(|| convert::refusal::refusal(&broken))
        }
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

fn add(response: &mut v1::BatchResponse, answer: v1::Response) {
    let index = answer.index;
    match answer.result {
        Some(ResponseBody::Acquire(v1::Grant { number, parts, .. })) => {
            let v1::GrantedPart { token, slot, sequencer, .. } = parts.into_iter().next().unwrap_or_default();
            response.granted.push(v1::BatchGrant { number, index, token, slot, sequencer });
        }
        Some(ResponseBody::Queued(queued)) => {
            response.queued.push(v1::BatchWait { number: queued.number, index })
        }
        _ => {}
    }
}

fn failure(number: u64, error: v1::Error) -> v1::BatchFailure {
    let advice = palisade_proto::json::advice(&error).unwrap_or_default();
    let status = error_code(&error.name).1.into();
    v1::BatchFailure { number, title: error.name, status, detail: error.message, advice }
}
