//! Refuses to wait for a lock that a parent `palisade lock` process holds.
//!
//! That process releases its lock only after this one has ended, so the wait would never end.

use anyhow::anyhow;
use palisade_client::{Client, LockName, Mode};
use palisade_proto::convert::common::mode_from;

use super::LockPlan;
use crate::child::{InheritedLock, inherited_locks};
use crate::exit::Exit;
use crate::failure::Failure;

/// Fails if a parent process holds one of the requested locks, unless both holds are shared.
///
/// `palisade lock` lists its locks in the environment of its command. That list can be outdated, because a background process can
/// keep running after the lock was released. So this function also asks the cluster whether the hold is still current.
pub(super) async fn check(client: &Client, plan: &LockPlan<'_>) -> Result<(), Failure> {
    let requested = |lock: &str| plan.parts.iter().find(|(name, _)| name.as_str() == lock);
    for inherited in inherited_locks() {
        let Some((name, _)) = requested(&inherited.lock) else { continue };
        if current_mode(client, name, &inherited)
            .await
            .is_some_and(|mode| !(plan.shared && mode == Mode::Shared))
        {
            let error = anyhow!(
                "{name} is already held by the `palisade` command that started this one, so waiting for it would never end; remove the inner `palisade` command, or use another lock name"
            );
            return Err(Failure::new(Exit::FAILED, error));
        }
    }
    Ok(())
}

/// Returns the mode of a hold if it is current. Errors are ignored, because the acquire request that follows reports them.
async fn current_mode(client: &Client, name: &LockName, inherited: &InheritedLock) -> Option<Mode> {
    if inherited.sequencer.is_empty() {
        // A cluster without a cluster key can't sign sequencers, so look for the hold by its token.
        let mut holds = client.get_lock(name).await.ok()?.slots.into_iter().filter_map(|slot| slot.held);
        return mode_from(holds.find(|held| Some(held.token) == inherited.token())?.mode).ok();
    }
    Some(client.require_current(name, &inherited.sequencer).await.ok()?.mode)
}
