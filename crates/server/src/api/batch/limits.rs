//! Lets the releases of a batch pass the limits on its size, on the rate of requests, and on the results of a session.

use std::collections::BTreeSet;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use palisade_core::access::Caller;
use palisade_proto::convert::ErrorName;
use palisade_proto::v1::{self, request::Op};

use super::failure;
use super::request::{self, REQUESTS_MAX};
use crate::api::Api;
use crate::api::input::{self, Input};
use crate::error;

/// The JSON of a release or a start fits into this many bytes, which don't count against `--body-bytes-max`.
const RELEASE_BYTES: usize = 64;
/// The body of a batch can exceed `--body-bytes-max` by at most this many bytes.
pub(crate) const RELEASES_BYTES_MAX: usize = RELEASE_BYTES * REQUESTS_MAX;

pub(in crate::api) async fn read_body(
    api: &Api,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, v1::Error> {
    let max = api.state.config.api_limits.body_bytes_max;
    let bytes = input::read_longer_body(api, headers, body, RELEASES_BYTES_MAX).await?;
    if bytes.len() <= max {
        return Ok(bytes);
    }
    let batch: v1::BatchRequest = Input::Json(&bytes).read().unwrap_or_default();
    let uncounted = RELEASE_BYTES * (batch.release.len() + batch.start.len());
    if bytes.len() - max <= uncounted { Ok(bytes) } else { Err(error::too_large(max)) }
}

/// Counts a batch against the rate limit of its address. Above that limit, releases have a second one. The acquire requests are
/// then removed from the batch, and returned as failed.
pub(super) fn admit(
    api: &Api,
    caller: &Caller,
    batch: &mut v1::BatchRequest,
) -> Result<Vec<v1::BatchFailure>, v1::Error> {
    let Some(client) = caller.address else { return Ok(Vec::new()) };
    let Err(error) = api.admit(Some(client), 1) else {
        api.request_rates.charge(client, request::count(batch).saturating_sub(1));
        return Ok(Vec::new());
    };
    let has_releases = !batch.release.is_empty() || !batch.start.is_empty() || batch.close;
    if !has_releases || batch.ttl_ms != 0 {
        return Err(error);
    }
    api.admit_releases(Some(client), 1)?;
    let refused = batch.acquire.drain(..).map(|acquire| failure(acquire.number, error.clone())).collect();
    api.release_rates.charge(client, request::count(batch).saturating_sub(1));
    Ok(refused)
}

/// Removes the cancel requests that were refused for lack of room from `failed`, and returns the requests that complete them.
///
/// If an acquire request has left no result, its cancel request needs room for one. A session makes room only when an acquire
/// request raises its `first_incomplete`. But a client may send no further one, or only some that it has no right for.
pub(super) fn repeat_refused_cancels(
    batch: &v1::BatchRequest,
    failed: &mut Vec<v1::BatchFailure>,
) -> Vec<Op> {
    if failed.is_empty() {
        return Vec::new();
    }
    let cancels = batch.release.iter().filter(|release| release.token == 0);
    let cancels: BTreeSet<u64> = cancels.map(|cancel| cancel.number).collect();
    let lacks_room = |failure: &mut v1::BatchFailure| {
        failure.title == ErrorName::LimitReached.row().name && cancels.contains(&failure.number)
    };
    let refused: BTreeSet<u64> = failed.extract_if(.., lacks_room).map(|failure| failure.number).collect();
    // A closed session grants nothing, so it needs no cancel requests.
    let Some(last) = refused.last().filter(|_| !batch.close) else { return Vec::new() };
    let first_incomplete = match batch.first_incomplete {
        // The client sends one batch at a time. So it needs no earlier number, except for the requests that it must repeat.
        0 => {
            let to_repeat = failed.iter().filter(|failure| failure.status == 429);
            to_repeat.map(|failure| failure.number).fold(last.saturating_add(1), u64::min)
        }
        number => number,
    };
    let forget = v1::AcquireRequest { key: batch.key.clone(), first_incomplete, ..Default::default() };
    let cancels = refused.into_iter().map(|number| v1::CancelRequest { key: batch.key.clone(), number });
    [Op::Acquire(forget)].into_iter().chain(cancels.map(Op::Cancel)).collect()
}
