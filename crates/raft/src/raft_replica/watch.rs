//! Publishes changes of the leader, and the failure of the replica.
//!
//! One task watches openraft and the storage, and feeds the channels that `Replica::leadership` and `Replica::failed`
//! return.

use openraft::errors::Fatal;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use palisade_core::ids::{NodeId, Term};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::error::ReplicaFailure;
use crate::replica::Leadership;
use crate::state_machine::Raft;
use crate::version::TooOld;

/// The channel with the leader, the channel with the failure, and the task that feeds both.
type Watched = (watch::Receiver<Leadership>, watch::Receiver<Option<ReplicaFailure>>, JoinHandle<()>);

/// Starts the task that watches openraft and the storage. It stops watching when openraft stops or the replica fails.
///
/// `storage` gets the first error of the storage engine. `too_old` gets a value when this program meets data of a
/// cluster version that it doesn't support.
pub(super) fn watch(
    raft: &Raft,
    mut storage: watch::Receiver<Option<String>>,
    mut too_old: watch::Receiver<Option<TooOld>>,
) -> Watched {
    let (leader, leadership) = watch::channel(Leadership::default());
    let (failure, failed) = watch::channel(None);
    let mut server_metrics = raft.server_metrics();
    let all_metrics = raft.metrics();
    let task = tokio::spawn(async move {
        loop {
            let current = {
                let metrics = server_metrics.borrow_watched();
                Leadership {
                    term: Term(metrics.vote.leader_id().term),
                    leader: metrics.current_leader.map(NodeId),
                    leads: metrics.state.is_leader(),
                }
            };
            leader.send_if_modified(|known| std::mem::replace(known, current) != current);
            let storage_failed = storage.borrow_and_update().clone();
            if let Some(why) = storage_failed {
                failure.send_replace(Some(ReplicaFailure::Storage(why)));
                break;
            }
            tokio::select! {
                changed = server_metrics.changed() => if changed.is_err() { break },
                // The storage was closed without a failure, so openraft stops as well.
                changed = storage.changed() => if changed.is_err() { break },
                _ = too_old.changed() => break,
            }
        }
        // The replica has stopped or failed. Publish that it knows no leader, and then the reason for a failure.
        leader.send_modify(|known| *known = Leadership { leads: false, leader: None, ..*known });
        if let Some(too_old) = *too_old.borrow() {
            failure.send_replace(Some(ReplicaFailure::TooOld(too_old)));
        }
        let running = all_metrics.borrow_watched().running_state.clone();
        if failure.borrow().is_none() {
            failure.send_replace(match running {
                Err(Fatal::Stopped) => None,
                // openraft records why it stops in `running_state`. If that still says `Ok`, its task ended in a panic.
                Ok(()) | Err(Fatal::Panicked) => Some(ReplicaFailure::Panicked),
                Err(fatal @ Fatal::StorageError(_)) => {
                    Some(ReplicaFailure::Storage(format!("openraft failed: {fatal}")))
                }
            });
        }
        // Keep the channel open as long as somebody may wait for a failure.
        failure.closed().await;
    });
    (leadership, failed, task)
}
