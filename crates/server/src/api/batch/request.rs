//! Checks a batch, and converts it to requests for the leader.

use std::mem::take;

use palisade_proto::convert;
use palisade_proto::v1::{self, request::Op};

use crate::error;

/// Maximum number of requests in one call. If a follower relays it, each grant is signed while later log entries wait.
pub(super) const REQUESTS_MAX: usize = 1_024;

/// Returns the numbers of all requests.
fn numbers(batch: &v1::BatchRequest) -> impl Iterator<Item = u64> {
    let releases = batch.release.iter().map(|release| release.number);
    let starts = batch.start.iter().map(|start| start.number);
    releases.chain(starts).chain(batch.acquire.iter().map(|acquire| acquire.number))
}

pub(super) fn count(batch: &v1::BatchRequest) -> usize {
    numbers(batch).count()
}

pub(super) fn check(batch: &v1::BatchRequest) -> Result<(), v1::Error> {
    convert::session::check_key(&batch.key)?;
    let count = count(batch);
    if count > REQUESTS_MAX {
        let text = format!("a batch can have at most {REQUESTS_MAX} requests, but this one has {count}");
        return Err(error::bad_argument(text));
    }
    if numbers(batch).any(|number| number == 0) {
        return Err(error::bad_argument("each request in a batch needs a `number`, which starts with 1"));
    }
    if batch.acquire.iter().any(mixes_forms) {
        return Err(error::bad_argument(
            "a request with `locks` can't also have `lock`, `mode` or `capacity`",
        ));
    }
    Ok(())
}

fn mixes_forms(acquire: &v1::BatchAcquire) -> bool {
    !acquire.locks.is_empty() && (!acquire.lock.is_empty() || acquire.mode != 0 || acquire.capacity != 0)
}

/// Returns the requests in the order in which they are applied, and removes the acquire requests from the batch.
pub(super) fn take_operations(batch: &mut v1::BatchRequest) -> Vec<Op> {
    let acquires = take(&mut batch.acquire);
    let key = || batch.key.clone();
    let releases = batch.release.iter().map(|&v1::BatchRelease { number, token }| match token {
        0 => Op::Cancel(v1::CancelRequest { key: key(), number }),
        _ => Op::Release(v1::ReleaseRequest { key: key(), number, token, ..Default::default() }),
    });
    // The first progress report starts the maximum hold time. It has a fixed number, so a repeated one has no effect.
    let starts = batch.start.iter().map(|&v1::BatchStart { number, token }| {
        Op::ReportProgress(v1::ReportProgressRequest { key: key(), number, token, report: 1 })
    });
    let acquires = acquires.into_iter().map(|acquire| acquire_operation(batch, acquire));
    let close = batch.close.then(|| Op::Unlock(v1::UnlockRequest { key: key() }));
    releases.chain(starts).chain(acquires).chain(close).collect()
}

fn acquire_operation(batch: &v1::BatchRequest, acquire: v1::BatchAcquire) -> Op {
    let v1::BatchAcquire { number, lock, wait, lock_delay_ms, capacity, mode, metadata, hold_max_ms, locks } =
        acquire;
    let part = |lock, mode| v1::LockPart { lock, mode, capacity, lock_delay_ms, ..Default::default() };
    let locks = if locks.is_empty() {
        vec![part(lock, mode)]
    } else {
        locks.into_iter().map(|each| part(each.lock, each.mode)).collect()
    };
    Op::Acquire(v1::AcquireRequest {
        key: batch.key.clone(),
        number,
        first_incomplete: batch.first_incomplete,
        locks,
        wait,
        want_sequencer: true,
        metadata,
        hold_max_ms,
        ..Default::default()
    })
}

/// What is needed of a request to understand its response.
#[derive(Clone, Copy, Default)]
pub(super) struct Sent {
    /// `None` for the request that closes the session.
    pub(super) number: Option<u64>,
    /// The number of locks that it asks for.
    pub(super) locks: usize,
}

impl Sent {
    pub(super) fn of(request: &v1::Request) -> Self {
        let (number, locks) = match &request.op {
            Some(Op::Acquire(request)) => (request.number, request.locks.len()),
            Some(Op::Release(request)) => (request.number, 0),
            Some(Op::Cancel(request)) => (request.number, 0),
            Some(Op::ReportProgress(request)) => (request.number, 0),
            _ => return Self::default(),
        };
        Self { number: Some(number), locks }
    }
}
