//! Confirms token floors for a resource, so that lock-delays end early. A floor is the lowest token that can still be valid.
//! Once the protected storage (the resource) rejects all lower tokens, the next holder needn't wait.
//!
//! A floor watch says which lock-delays wait for a confirmation. For each, a background task lets the resource store the floor,
//! and then confirms the floor to the cluster. After a failure, it tries again as long as the lock-delay lasts. If a resource
//! can't confirm, the lock-delay has its normal length.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{LockName, ResourceName, Slot};
use palisade_core::token::Token;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use crate::resource::floor_watch::{FloorWatch, PendingFloor, Task};

/// Time until the next attempt, if the floor is still pending.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Maximum number of floors that are stored at the same time.
const PARALLEL_MAX: usize = 16;

/// A floor that the resource has to store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FloorToRaise {
    /// The lock whose slot is in lock-delay.
    pub lock: LockName,
    /// The slot in lock-delay.
    pub slot: Slot,
    /// The floor that the lock-delay waits for.
    pub floor: Token,
    /// The same floor or a higher one, signed by the cluster, for `Verifier::floor` of `palisade-fence`.
    pub signed: String,
}

/// Confirms floors for one resource, until it is dropped.
pub struct EarlyFencing {
    _task: Task,
}

impl fmt::Debug for EarlyFencing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EarlyFencing").finish_non_exhaustive()
    }
}

impl Client {
    /// Starts to confirm token floors for `resource`, so that lock-delays end early. `resource` is the name that holders pass
    /// to `fenced_by` when they acquire a lock. Only the locks that `floors` watches are handled.
    ///
    /// `raise` stores a floor durably. After it returned `Ok`, the resource must reject every lower token, also after a
    /// restart. Together, the resources in `fenced_by` must cover *everything* that the lock protects.
    pub fn early_fencing<F, R, E>(
        &self,
        resource: ResourceName,
        floors: &FloorWatch,
        raise: F,
    ) -> EarlyFencing
    where
        F: Fn(FloorToRaise) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let confirmer = Arc::new(Confirmer { client: self.clone(), resource, raise });
        let task = self.handle.runtime.spawn(confirmer.run(floors.clone()));
        EarlyFencing { _task: Task(task.abort_handle()) }
    }
}

struct Confirmer<F> {
    client: Client,
    resource: ResourceName,
    raise: F,
}

impl<F, R, E> Confirmer<F>
where
    F: Fn(FloorToRaise) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    async fn run(self: Arc<Self>, floors: FloorWatch) {
        let pending = |floors: &FloorWatch| floors.pending_for(&self.resource);
        loop {
            let all = floors.wait_for(|floors| Some(pending(floors)).filter(|all| !all.is_empty())).await;
            let mut running = JoinSet::new();
            for floor in all.clone() {
                if running.len() >= PARALLEL_MAX {
                    running.join_next().await;
                }
                running.spawn(self.clone().confirm_and_log(floor));
            }
            while running.join_next().await.is_some() {}
            // A confirmed floor soon disappears from the list. One that failed stays, and is tried again.
            let changed = floors.wait_for(|floors| (pending(floors) != all).then_some(()));
            let _ = timeout(RETRY_AFTER, changed).await;
        }
    }

    async fn confirm_and_log(self: Arc<Self>, pending: PendingFloor) {
        let (lock, slot, floor) = (pending.lock.clone(), pending.slot.0, pending.floor.get());
        match self.confirm(pending).await {
            Ok(()) => tracing::info!(resource = %self.resource, %lock, slot, floor, "confirmed a floor"),
            Err(why) => {
                tracing::warn!(resource = %self.resource, %lock, slot, floor, why, "could not confirm a floor");
            }
        }
    }

    async fn confirm(&self, PendingFloor { lock, slot, floor, .. }: PendingFloor) -> Result<(), String> {
        // A node that is behind would return an older floor. So the last argument names a log index that the node must have
        // applied before it responds. The floor can serve as that index: a token is a log index plus the token base, and the
        // API expects log indexes in the same form.
        let signed =
            self.client.signed_floor(&lock, slot, floor.get()).await.map_err(|why| why.to_string())?;
        if signed.floor < floor.get() {
            return Err(format!("a node returned the lower floor {}", signed.floor));
        }
        let raise = FloorToRaise { lock: lock.clone(), slot, floor, signed: signed.signed_floor };
        (self.raise)(raise).await.map_err(|why| why.to_string())?;
        self.client.confirm_floor(&self.resource, &lock, slot, floor).await.map_err(|why| why.to_string())
    }
}
