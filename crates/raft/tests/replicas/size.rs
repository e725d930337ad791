//! Tests that neither a slow follower nor a slow snapshot lets the log grow beyond its limit in bytes.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use palisade_raft::snapshot_store::WriteSnapshot;
use palisade_raft::{LoadLevel, OpenError, SizeLimit};

use super::*;

const BASE_BYTES: u64 = 64 << 10;

/// Saves no snapshot while `is_held` is set.
#[derive(Clone, Default)]
pub(super) struct HeldSnapshots {
    store: MemorySnapshots,
    is_held: Arc<AtomicBool>,
}

impl SnapshotStore for HeldSnapshots {
    fn path(&self) -> PathBuf {
        self.store.path()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        self.store.newest()
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        self.store.read(index)
    }

    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError> {
        while self.blocks() {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.store.save(index, write)
    }

    fn blocks(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }
}

fn small_log(id: NodeId) -> ReplicaConfig {
    ReplicaConfig { size_limit: SizeLimit { base_bytes: BASE_BYTES, ..SizeLimit::default() }, ..config(id) }
}

/// Adds about 8 KiB to the log, but nothing to the table.
async fn write(leader: &Replica) {
    let (sinks, outcomes): (Vec<_>, Vec<_>) = (0..50).map(|_| Sink::oneshot()).unzip();
    let proposals = sinks.into_iter().map(|sink| Proposal { command: open_session(1), caller: None, sink });
    leader.submit(proposals.collect()).await.expect("the replica runs");
    for outcome in outcomes {
        outcome.await.expect("each proposal has an outcome");
    }
}

async fn write_until(leader: &Replica, what: &str, condition: impl Fn() -> bool) {
    let writing = async {
        while !condition() {
            write(leader).await;
        }
    };
    tokio::time::timeout(TIMEOUT, writing).await.unwrap_or_else(|_| panic!("timed out before {what}"));
}

/// Returns the first and the last durable entry.
fn log_of(node: &Node) -> (u64, u64) {
    node.memory.load().expect("the log is readable").log.unwrap_or_default()
}

#[tokio::test]
async fn a_slow_follower_does_not_hold_back_the_purge() {
    // With these timeouts, the leader waits 10 s for a response.
    let patient = |id| ReplicaConfig { election_max: Duration::from_secs(2), ..small_log(id) };
    let nodes = start_three_nodes(patient).await;
    let at = leader(&nodes).await;
    let (leader, slow) = (&nodes[at], &nodes[(at + 1) % 3]);
    slow.memory.set_delay(Duration::from_secs(3));
    write_until(leader.replica(), "the purge passes the follower", || log_of(leader).0 > log_of(slow).1 + 1)
        .await;
    slow.memory.set_delay(Duration::ZERO);
    until("the follower has caught up", || slow.replica().view() == leader.replica().view()).await;
}

#[tokio::test]
async fn a_leader_refuses_work_until_its_snapshot_is_saved() {
    let nodes = start_three_nodes(small_log).await;
    let leader = &nodes[leader(&nodes).await];
    let replica = leader.replica();
    leader.snapshots.is_held.store(true, Ordering::Relaxed);
    for level in [LoadLevel::NoNewWork, LoadLevel::LeasesOnly] {
        write_until(replica, "the load level rises", || replica.load_level() == level).await;
    }
    until("the leader reports its full log", || replica.snapshot_problem().is_some()).await;
    leader.snapshots.is_held.store(false, Ordering::Relaxed);
    until("the log accepts everything", || replica.load_level() == LoadLevel::Normal).await;
    until("the problem ends", || replica.snapshot_problem().is_none()).await;
}

#[tokio::test]
async fn a_follower_slows_down_until_its_snapshot_is_saved() {
    let mut nodes = start_three_nodes(small_log).await;
    let at = leader(&nodes).await;
    nodes[(at + 2) % 3].kill();
    let (leader, held) = (nodes[at].replica(), &nodes[(at + 1) % 3]);
    held.snapshots.is_held.store(true, Ordering::Relaxed);
    // Each commit needs this follower. Without the limit, it would store megabytes in this time.
    let writing = write_until(leader, "the test stops writing", || false);
    assert!(tokio::time::timeout(Duration::from_secs(4), writing).await.is_err());
    let tail = held.memory.load().expect("the log is readable").tail;
    assert!(tail.iter().map(|record| record.body.len() as u64).sum::<u64>() < 4 * BASE_BYTES);
    held.snapshots.is_held.store(false, Ordering::Relaxed);
    write_until(leader, "the follower purges", || log_of(held).0 > 1).await;
}
