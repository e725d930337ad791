//! Implements `observe_holders`, a long poll with which a client follows the holders of many locks over one connection.
//!
//! Each node answers from its own lock table. The call opens no watch, so observers can't use up `--watches-max`.

use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::ids::LockName;
use palisade_core::rights::Verb;
use palisade_proto::convert::{self, BadArgument};
use palisade_proto::v1;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::poll::{CHECK_INTERVAL, check_leader, check_wait};
use super::{Api, batch};
use crate::error;
use crate::security::access::{Access, Locks};

/// Maximum number of locks in a call. Each change to one of them makes the node read them all.
const LOCKS_MAX: usize = 1_000;
/// Maximum number of changes in a response. With 4 KiB of metadata each, they take about half a MiB.
const CHANGES_MAX: usize = 128;
/// A call that only waits for changes takes at least this long, so an observer of a busy lock makes at most 20 calls a second.
const PACE: Duration = Duration::from_millis(50);

pub(super) async fn observe_holders(
    api: &Api,
    caller: &Caller,
    request: v1::ObserveHoldersRequest,
) -> Result<v1::ObserveHoldersResponse, v1::Error> {
    check(&request)?;
    let _permit = api.polls.try_acquire().map_err(|_| error::overloaded())?;
    let began = Instant::now();
    let end = began + Duration::from_millis(request.wait_ms);
    if request.locks.iter().any(|observed| observed.version.is_empty()) {
        Box::pin(api.catch_up()).await?;
    } else {
        sleep_until(end.min(began + PACE)).await;
    }
    if !api.watches.caught_up(request.after).await {
        return Err(error::behind());
    }
    let names = request.locks.iter().filter_map(|observed| LockName::new(&observed.lock).ok());
    let observer = api.watches.observers.add(names.collect());
    let mut leader_seen = began;
    loop {
        check_leader(api, &mut leader_seen)?;
        let response = read(api, caller, &request.locks)?;
        if !response.changed.is_empty() || !response.failed.is_empty() || Instant::now() >= end {
            return Ok(v1::ObserveHoldersResponse { addresses: api.addresses(), ..response });
        }
        // The periodic check also notices a revoked permission, and a lock table that a snapshot has replaced.
        let _ = timeout_at(end.min(Instant::now() + CHECK_INTERVAL), observer.changed()).await;
    }
}

fn check(request: &v1::ObserveHoldersRequest) -> Result<(), v1::Error> {
    let count = request.locks.len();
    if !(1..=LOCKS_MAX).contains(&count) {
        let text = format!(
            "a client can observe between 1 and {LOCKS_MAX} locks at once, but this call has {count}"
        );
        return Err(error::bad_argument(text));
    }
    check_wait(request.wait_ms)
}

fn read(
    api: &Api,
    caller: &Caller,
    locks: &[v1::ObservedLock],
) -> Result<v1::ObserveHoldersResponse, v1::Error> {
    // A revoked credential fails the whole call.
    api.state.denial(caller, &Access::Anyone)?;
    let (mut allowed, mut failed) = (Vec::new(), Vec::new());
    for observed in locks {
        match authorize(api, caller, &observed.lock) {
            Ok(name) => allowed.push((name, &observed.version)),
            Err(error) => failed.push(failure(&observed.lock, error)),
        }
    }
    Ok(api.state.replica.read(|table| {
        let index = table.header().token_base.at(table.header().applied);
        // The starting point varies, so that busy locks can't crowd the others out of every response.
        let start = index as usize % allowed.len().max(1);
        allowed.rotate_left(start);
        let changed = allowed.iter().filter_map(|(name, known)| convert::observe::change(table, name, known));
        v1::ObserveHoldersResponse {
            index,
            changed: changed.take(CHANGES_MAX).collect(),
            failed,
            addresses: None,
        }
    }))
}

fn authorize(api: &Api, caller: &Caller, lock: &str) -> Result<LockName, v1::Error> {
    let name = LockName::new(lock).map_err(BadArgument::from)?;
    api.state.allow(caller, "observe_holders", &Access::To(Verb::Observe, Locks::One(lock)))?;
    Ok(name)
}

fn failure(lock: &str, error: v1::Error) -> v1::ObserveFailure {
    let v1::BatchFailure { title, status, detail, advice, .. } = batch::failure(0, error);
    v1::ObserveFailure { lock: lock.to_owned(), title, status, detail, advice }
}
