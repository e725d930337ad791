//! Finds out whether an object store respects the conditions of a write. Some stores and proxies ignore them.
//!
//! The tests use an object with a random name. The fenced object must stay out of them: another worker may already be writing it,
//! and a store that ignores a condition would overwrite it.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Once};

use futures_util::future::try_join_all;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, UpdateVersion};

use super::ObjectResource;
use super::body::Body;
use crate::adapters::warning::warn_once;
use crate::error::FenceError;

/// The writes of a race must overlap. Large ones take longer, and later rounds find their connections open.
const RACERS: u64 = 4;
const ROUNDS: u64 = 3;
const RACE_BYTES: usize = 64 << 10;

const IGNORES_CONDITIONS: &str =
    "its store ignores the conditions of a write (If-Match, If-None-Match), or of concurrent writes";
const REJECTS_OWN_TAG: &str =
    "its store rejects the entity tag (ETag) that it has returned itself; some stores want it without quotes";

/// Fails with `Unfit` unless the store rejects a second creation, an update of a version that was replaced, and all but
/// one of several concurrent updates.
pub(super) async fn fully(object: &ObjectResource) -> Result<(), FenceError> {
    let probe = probe_beside(object);
    let flaw = find_flaw(&probe).await;
    // Without the right to delete, the object stays behind.
    let _ = probe.store.delete(&probe.path).await;
    flaw?.map_or(Ok(()), |reason| {
        Err(FenceError::Unfit { store: object.description(), reason: reason.to_owned() })
    })
}

/// Like `fully`, but only warns if the store denies access. A program may have permission to write only the fenced object.
pub(super) async fn if_allowed(object: &ObjectResource) -> Result<(), FenceError> {
    static WARNED: Once = Once::new();
    match fully(object).await {
        Err(FenceError::Storage { source, .. })
            if matches!(source.downcast_ref(), Some(Error::PermissionDenied { .. })) =>
        {
            let path = &object.path;
            let warning = format!(
                "could not test whether the store of {path} rejects stale writes; \
                 allow access to {path}.probe-*, and use ObjectResource::open_checked"
            );
            warn_once(&WARNED, &warning);
            Ok(())
        }
        result => result,
    }
}

fn probe_beside(object: &ObjectResource) -> ObjectResource {
    let name = format!("{}.probe-{:016x}", object.path, RandomState::new().hash_one(0));
    // `Path::from` would escape the path a second time.
    let path = Path::parse(&name).unwrap_or_else(|_| Path::from(name));
    ObjectResource::at(Arc::clone(&object.store), path)
}

async fn find_flaw(probe: &ObjectResource) -> Result<Option<&'static str>, FenceError> {
    let created = write(probe, 1, PutMode::Create).await?;
    let again = write(probe, 2, PutMode::Create).await?;
    let updated = write(probe, 3, PutMode::Update(created.version.clone())).await?;
    if created.is_stored && !again.is_stored && !updated.is_stored && !updated.is_confirmed {
        return Ok(Some(REJECTS_OWN_TAG));
    }
    let stale = write(probe, 4, PutMode::Update(created.version)).await?;
    let is_fit = created.is_stored
        && updated.is_stored
        && [again, stale].iter().all(|write| !write.is_stored && !write.is_confirmed)
        && has_one_winner(probe).await?;
    Ok((!is_fit).then_some(IGNORES_CONDITIONS))
}

/// Sends updates of the same version at once. A store that tests the condition before the upload confirms several of them.
async fn has_one_winner(probe: &ObjectResource) -> Result<bool, FenceError> {
    for round in 0..ROUNDS {
        let current = probe.get().await?;
        let body = |racer| Body {
            writes: current.body.writes + 1,
            write_id: round * RACERS + racer,
            data: vec![0; RACE_BYTES].into(),
            ..Body::default()
        };
        let bodies: Vec<Body> = (0..RACERS).map(body).collect();
        let mut writes = Vec::new();
        for body in &bodies {
            writes.push(probe.put(body, PutMode::Update(current.version.clone())));
        }
        let confirmations = try_join_all(writes).await?;
        if confirmations.into_iter().filter(|is_confirmed| *is_confirmed).count() > 1 {
            return Ok(false);
        }
    }
    Ok(true)
}

struct Written {
    is_confirmed: bool,
    /// This can be true without a confirmation, if the response was lost.
    is_stored: bool,
    /// The version that a read returns afterwards.
    version: UpdateVersion,
}

async fn write(probe: &ObjectResource, number: u64, mode: PutMode) -> Result<Written, FenceError> {
    let is_confirmed = probe.put(&Body { writes: number, ..Body::default() }, mode).await?;
    let stored = probe.get().await?;
    Ok(Written { is_confirmed, is_stored: stored.body.writes == number, version: stored.version })
}
