//! Events: what changed when an entry was applied.
//!
//! Waiters, watches, timers, metrics and the audit log get all events in log order.

use crate::command::{ClusterVersion, Wait};
use crate::ids::{
    AcquisitionId, ClientName, LockName, LogIndex, Millis, NodeId, Principal, ResourceName, SessionId, Slot,
    Term,
};
use crate::payload::Payload;
use crate::reply::{Deadlock, EndReason, Grant, Refusal};
use crate::token::Token;

/// One change made by a log entry.
///
/// The variants are groups, so that a consumer can skip a group that it doesn't need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Lock(LockEvent),
    Session(SessionEvent),
    Cluster(ClusterEvent),
}

/// A change of a lock, its holders or its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    /// An acquisition joined its queues.
    Queued { acquisition: AcquisitionId, locks: Vec<LockName>, wait: Wait },
    /// An acquisition got all its locks.
    Granted {
        grant: Grant,
        /// True if the acquisition had waited in the queue.
        waited: bool,
    },
    /// A hold of one slot ended.
    HoldEnded { acquisition: AcquisitionId, lock: LockName, slot: Slot, token: Token, ended: EndReason },
    /// An acquisition stopped waiting without a grant.
    WaitEnded {
        acquisition: AcquisitionId,
        locks: Vec<LockName>,
        ended: EndReason,
        /// The deadlock that its wait completed, if it ended for that reason.
        deadlock: Option<Box<Deadlock>>,
    },
    /// A slot entered lock-delay. `began` is the index of this entry.
    DelayStarted { lock: LockName, slot: Slot, began: LogIndex, delay: Millis },
    /// The lock-delay of a slot ended. `began` is the entry that started it.
    DelayEnded { lock: LockName, slot: Slot, began: LogIndex },
    /// A holder replaced its metadata.
    MetadataSet { acquisition: AcquisitionId, locks: Vec<LockName>, metadata: Payload },
    /// An admin broke a lock. A `HoldEnded` event for each of its holders follows.
    Broken { lock: LockName, slot: Slot, token: Token, by: Principal },
    /// The capacity of a lock in use changed.
    CapacitySet { lock: LockName, capacity: u32 },
    /// A resource confirmed a token floor. If all named resources have now done so, `DelayEnded` follows.
    FloorConfirmed { lock: LockName, slot: Slot, resource: ResourceName },
}

/// Something that concerns one session only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// A session began.
    Opened { session: SessionId, ttl: Millis, client: ClientName },
    /// A session ended. The events for its holds and waits come first.
    Ended { session: SessionId, ended: EndReason },
    /// A request is waiting for a lock that this acquisition holds. The request can be from the same session.
    Contended { holder: AcquisitionId, lock: LockName },
    /// A new, valid acquire request was refused, and the session remembers the refusal. Invalid and repeated requests
    /// cause no event.
    Refused { session: SessionId, refusal: Refusal },
    /// A holder reported progress.
    ProgressReported { acquisition: AcquisitionId },
    /// A keepalive of a session with a TTL above 1 min went through the log.
    KeepaliveRecorded { session: SessionId },
    /// The search for a deadlock reached its limit, so a deadlock can remain undetected.
    DeadlockSearchAborted { acquisition: AcquisitionId },
}

/// A change of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEvent {
    Bootstrapped,
    /// A new leader is ready, and measures all leases and timeouts from now on.
    LeaderReady {
        node: NodeId,
        term: Term,
        nonce: u64,
        epoch: LogIndex,
    },
    /// The credentials, rights or limits of a principal may have changed.
    AccessChanged,
    /// A `Tick` command recorded that another minute has passed. From this count, a new leader knows how much of a long
    /// lease is left.
    Ticked,
    /// The cluster version changed.
    VersionSet {
        version: ClusterVersion,
    },
}
