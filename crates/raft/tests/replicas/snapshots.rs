//! Tests a follower that gets snapshots and log entries in quick succession, which can happen if it is far behind.
//!
//! openraft must not apply an entry that a snapshot has replaced while it still installs another one (openraft issue 2116).
//!
//! A `FakeLeader` sends the messages. Saving a snapshot is made slow, so that later messages arrive in the meantime.

use std::path::PathBuf;

use bytes::Bytes;
use palisade_raft::OpenError;
use palisade_raft::engine::{Done, LogPoint, Record, RecordKind, SavedVote};
use palisade_raft::snapshot_store::WriteSnapshot;
use palisade_raft::testing::FakeLeader;

use super::*;

/// Saving a snapshot takes this time.
const SAVE_TIME: Duration = Duration::from_millis(500);
/// The tests wait this long after a message, so that openraft gets the messages in order. They can't wait for the
/// response instead, because that comes only after the snapshot is saved.
const DELIVERY_TIME: Duration = Duration::from_millis(60);
/// The last log index of the first snapshot.
const FIRST_SNAPSHOT: u64 = 20;
/// The last of the entries that follow the first snapshot.
const LAST_ENTRY: u64 = 30;
/// The last log index of the second snapshot.
const SECOND_SNAPSHOT: u64 = 40;

/// A slow disk.
struct SlowSnapshots(MemorySnapshots);

impl SnapshotStore for SlowSnapshots {
    fn path(&self) -> PathBuf {
        self.0.path()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        self.0.newest()
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        self.0.read(index)
    }

    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError> {
        std::thread::sleep(SAVE_TIME);
        self.0.save(index, write)
    }

    fn blocks(&self) -> bool {
        true
    }
}

/// Starts node 2 with this log and these snapshots. The fake leader is node 1.
async fn start(memory: &MemoryEngine, snapshots: &MemorySnapshots) -> Replica {
    start_on(Arc::new(memory.clone()), snapshots).await
}

async fn start_on(engine: Arc<dyn Engine>, snapshots: &MemorySnapshots) -> Replica {
    if engine.identity().is_none() {
        save_identity(&engine, identity(NodeId(2))).await.expect("the identity is saved");
    }
    let snapshots = Arc::new(SlowSnapshots(snapshots.clone()));
    let observer = Box::new(Recorder::default());
    let replica = Replica::start(config(NodeId(2)), Host::system(), engine, snapshots, observer);
    replica.await.expect("the replica starts")
}

/// Sends a message without waiting for the response.
async fn send<T: Send + 'static>(message: impl Future<Output = T> + Send + 'static) {
    tokio::spawn(message);
    tokio::time::sleep(DELIVERY_TIME).await;
}

/// Sends the first snapshot, the entries after it, and heartbeats of the next term.
///
/// The heartbeats are necessary because openraft applies only entries that the current leader has confirmed. A heartbeat
/// confirms the entries up to the index that it names: the first heartbeat covers 5 entries, and the second one the rest.
async fn send_snapshot_and_entries(leader: &FakeLeader) {
    send(leader.snapshot(1, FIRST_SNAPSHOT)).await;
    send(leader.entries(FIRST_SNAPSHOT, LAST_ENTRY)).await;
    send(leader.heartbeat(2, FIRST_SNAPSHOT + 5)).await;
    send(leader.heartbeat(2, LAST_ENTRY)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_before_later_messages() {
    let replica = start(&MemoryEngine::new(Duration::ZERO), &MemorySnapshots::default()).await;
    let leader = FakeLeader { replica: replica.clone() };
    send_snapshot_and_entries(&leader).await;
    assert!(leader.snapshot(2, SECOND_SNAPSHOT).await, "the second snapshot was not installed");
    assert_eq!(replica.status().applied, RaftIndex(SECOND_SNAPSHOT));
    assert_eq!(*replica.failed().borrow(), None);
}

/// The node has crashed after it saved a snapshot, but before it removed the entries that this replaces (seed 64 of the simulation).
#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_a_snapshot_that_contradicts_its_log() {
    let (log, snapshots) = (MemoryEngine::new(Duration::ZERO), MemorySnapshots::default());
    let old = FakeLeader { replica: start(&log, &MemorySnapshots::default()).await };
    assert!(old.snapshot(1, FIRST_SNAPSHOT).await);
    old.entries(FIRST_SNAPSHOT, LAST_ENTRY).await;
    let new = FakeLeader { replica: start(&MemoryEngine::new(Duration::ZERO), &snapshots).await };
    assert!(new.snapshot(2, LAST_ENTRY - 5).await);

    let log = log.crash();
    assert_eq!(log.load().expect("the log is readable").log, Some((FIRST_SNAPSHOT + 1, LAST_ENTRY)));
    let status = start(&log, &snapshots).await.status();
    assert_eq!((status.applied, status.last_log), (RaftIndex(LAST_ENTRY - 5), RaftIndex(LAST_ENTRY - 5)));
}

/// Starts an operation of an engine, and waits until it is durable.
async fn durably(operation: impl FnOnce(Done)) {
    let (sender, result) = tokio::sync::oneshot::channel();
    operation(Box::new(move |written| drop(sender.send(written))));
    result.await.expect("the engine reports the result").expect("the operation is durable");
}

/// The leader of term 2 left uncommitted entries on this node, and the leader of term 3 sent a snapshot of a longer log from
/// term 1. The node has crashed after it saved the snapshot, but before it purged its log.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_replaces_a_shorter_log_with_a_higher_term() {
    let snapshots = MemorySnapshots::default();
    let leader = FakeLeader { replica: start(&MemoryEngine::new(Duration::ZERO), &snapshots).await };
    assert!(leader.snapshot(1, FIRST_SNAPSHOT).await);
    for kind in EngineKind::ALL {
        let dir = TempDir::new().expect("a temporary directory");
        let open = || kind.open(dir.path()).expect("the log opens");
        let engine = open();
        let records = [1, 1, 2, 2].map(|term| Record { term, kind: RecordKind::Blank, body: Bytes::new() });
        durably(|done| engine.append(0, records.into(), done)).await;
        durably(|done| engine.save_vote(SavedVote { term: 3, node: 1, granted: true }, done)).await;
        drop(engine);

        let replica = start_on(open(), &snapshots).await;
        assert_eq!(
            replica.status().last_log,
            RaftIndex(FIRST_SNAPSHOT),
            "{kind}: the next entry would leave a hole"
        );
        replica.shutdown().await;
        drop(replica);
        let stored = open().load().expect("the log is readable");
        assert_eq!(
            (stored.purged, stored.log),
            (Some(LogPoint { term: 1, index: FIRST_SNAPSHOT }), None),
            "{kind}"
        );
    }
}
