//! Watches the token floors of locks, for resources that check tokens. A floor is the lowest token that can still be
//! valid.
//!
//! A resource (the storage or service that a lock protects) compares each token with the floor before it writes. So it rejects
//! a holder whose session has expired, even before the next holder writes. The comparison needs no call to the cluster, because
//! a background task (`reader.rs`) keeps a local copy of the floors (`state.rs`). That copy can lag behind the cluster, so the
//! resource must still compare each token with the highest one that it has accepted (the high-water mark).
//!
//! If the watch loses its connection, it returns the last floors as [`WatchedFloor::Lost`]. Tokens below them are still stale,
//! because floors only rise.

mod reader;
mod state;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::floors::Floors;
use palisade_core::ids::{LockName, LockPrefix, ResourceName, Slot};
use palisade_core::token::Token;
use palisade_host::SharedClock;
use palisade_proto::convert::watch::Filter;
use palisade_proto::v1;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use self::reader::Reader;
use self::state::State;
use crate::client::Client;
use crate::client::nodes::Nodes;
use crate::connection::connector::Node;
use crate::driver::ClientHandle;
use crate::error::CallError;

/// A node sends progress notifications to confirm that the floors are current. After this time without a confirmation, they
/// count as `WatchedFloor::Lost`. If a node sends no message at all for this time, the watch switches to another node.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// The floor of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchedFloor {
    /// The lowest token that can still be valid.
    Known(Token),
    /// The last known floor. No node has confirmed in the last 3 s that it is current, so the real floor may be higher. Still
    /// reject every lower token.
    Lost(Token),
    /// Nothing was received yet, or the lock isn't watched.
    Unknown,
}

/// A floor that resources have yet to confirm. By confirming, a resource promises to reject all lower tokens. Once all
/// resources that the previous holder named have confirmed, the lock-delay of the slot ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingFloor {
    /// The lock whose slot is in lock-delay.
    pub lock: LockName,
    /// The slot in lock-delay.
    pub slot: Slot,
    /// The lowest token that a resource may accept after its confirmation.
    pub floor: Token,
    /// Resources that have not confirmed the floor.
    pub resources: Vec<ResourceName>,
}

/// The floors of some locks. All clones share one watch, which ends when the last clone is dropped.
#[derive(Clone)]
pub struct FloorWatch {
    shared: Arc<Shared>,
    _task: Arc<Task>,
}

/// Aborts a background task when this value is dropped.
pub(crate) struct Task(pub(crate) AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The data that the background task and all clones of a `FloorWatch` share.
struct Shared {
    filter: Filter,
    clock: SharedClock,
    state: RwLock<State>,
    /// Notified after each message from the node, and when the nodes deny the watch.
    changed: watch::Sender<()>,
}

impl fmt::Debug for FloorWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FloorWatch").field("filter", &self.shared.filter).finish_non_exhaustive()
    }
}

impl Client {
    /// Watches the floors of all locks with this prefix. A resource compares tokens with them, in addition to its own
    /// high-water marks.
    pub fn watch_floors(&self, prefix: &LockPrefix) -> FloorWatch {
        FloorWatch::start(self.handle.clone(), Filter::Prefix(prefix.as_str().to_owned()))
    }

    /// Watches the floors of one lock.
    pub fn watch_floors_of(&self, lock: LockName) -> FloorWatch {
        FloorWatch::start(self.handle.clone(), Filter::Lock(lock))
    }

    /// Returns the floor of a slot, signed by the cluster. A resource can verify the floor and raise its high-water mark to it.
    ///
    /// Only a node that has applied the log up to `index` responds. `index` is a log index plus the token base, so you can pass
    /// a token. With 0, any node responds.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no endpoint responds in time, or if none has applied this entry.
    pub async fn signed_floor(
        &self,
        lock: &LockName,
        slot: Slot,
        index: u64,
    ) -> Result<v1::GetFloorResponse, CallError> {
        let request = v1::GetFloorRequest { lock: lock.as_str().to_owned(), slot: slot.0, index };
        self.unary(|mut node: Node| {
            let request = request.clone();
            async move { node.get_floor(request).await }
        })
        .await
    }
}

impl FloorWatch {
    pub(crate) fn start(handle: Arc<ClientHandle>, filter: Filter) -> Self {
        let shared = Arc::new(Shared {
            filter,
            clock: handle.host.clock.clone(),
            state: RwLock::default(),
            changed: watch::Sender::new(()),
        });
        let runtime = handle.runtime.clone();
        let reader =
            Reader { nodes: Nodes::new(handle), shared: shared.clone(), snapshot_so_far: Vec::new() };
        let task = runtime.spawn(reader.run());
        Self { shared, _task: Arc::new(Task(task.abort_handle())) }
    }

    /// Returns the floor of a slot. It never waits.
    pub fn floor(&self, lock: &LockName, slot: Slot) -> WatchedFloor {
        if !self.shared.filter.concerns(lock.as_str()) {
            return WatchedFloor::Unknown;
        }
        self.shared.state.read().floor(lock, slot, self.shared.clock.now())
    }

    /// Returns the log index (plus the token base) up to which the watch has received all changes. `None` until it has received
    /// its first snapshot of all watched floors.
    pub fn applied(&self) -> Option<u64> {
        self.shared.state.read().floors.as_ref().map(Floors::applied)
    }

    /// Waits until `applied` has reached `index`. With 0, it waits for the first snapshot.
    ///
    /// # Errors
    ///
    /// `Refused` if the nodes deny the watch, for example because this client lacks the right to it. The watch keeps trying in
    /// the background.
    pub async fn reached(&self, index: u64) -> Result<(), CallError> {
        self.wait_for(|floors| match floors.applied() {
            Some(applied) if applied >= index => Some(Ok(())),
            Some(_) | None => floors.shared.state.read().denial.clone().map(Err),
        })
        .await
    }

    /// Returns the lock-delays that wait for a confirmation from this resource.
    pub fn pending_for(&self, resource: &ResourceName) -> Vec<PendingFloor> {
        let state = self.shared.state.read();
        state.pending.values().filter(|pending| pending.resources.contains(resource)).cloned().collect()
    }

    /// Calls `find` now and after each message, until it returns `Some`.
    pub(crate) async fn wait_for<T>(&self, mut find: impl FnMut(&Self) -> Option<T>) -> T {
        let mut changed = self.shared.changed.subscribe();
        loop {
            changed.borrow_and_update();
            if let Some(found) = find(self) {
                return found;
            }
            // This can't fail, because `self` keeps the sender.
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
