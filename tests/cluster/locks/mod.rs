//! Tests the features of the lock table on real nodes, over unary calls, streams and HTTP, and while leaders are killed.
//! `crates/core/src/table/tests` tests the rules of the lock table in detail, without nodes.

mod admin;
mod checkpoint;
mod once;
mod overdue;
mod shards;
mod shared;
mod slots;
mod watching;

use std::time::Duration;

use palisade_proto::v1;
use palisade_testkit::live::{Caller, Live, open_session};

/// Longer than each test, so no session expires.
const TTL: Duration = Duration::from_secs(60);

/// Opens a session that makes unary calls to one node. `client` is the name under which others see it.
async fn caller(live: &Live, node: usize, client: &str) -> Caller {
    let session = open_session(live.channel(node), TTL, client).await;
    Caller::new(live.channel(node), &session)
}

/// Returns the part of a request for one exclusive lock without a lock-delay.
fn part(lock: &str) -> v1::LockPart {
    v1::LockPart { lock: lock.to_owned(), lock_delay_ms: Some(0), ..v1::LockPart::default() }
}

/// Returns an acquire request with the request number `number`. For `wait`, the tests pass `WAIT` or `TRY`.
fn acquire(number: u64, locks: Vec<v1::LockPart>, wait: bool) -> v1::AcquireRequest {
    v1::AcquireRequest { number, locks, wait, ..v1::AcquireRequest::default() }
}

/// Returns the lock and the slot of each part of a grant.
fn slots(grant: &v1::Grant) -> Vec<(&str, u32)> {
    grant.parts.iter().map(|part| (part.lock.as_str(), part.slot)).collect()
}
