//! Runs openraft's storage tests with every engine, and pins the one place where the log departs from openraft's contract.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::storage::RaftLogReader;
use openraft::testing::log::{StoreBuilder, Suite};
use palisade_core::command::Envelope;
use palisade_core::ids::{ClusterName, NodeId, NodeName};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use tempfile::TempDir;

use crate::elections::Elections;
use crate::engine::{Engine, EngineKind, Identity, Record, RecordKind, TAIL_BYTES, result_of};
use crate::log_store::LogStore;
use crate::network::credentials::Credentials;
use crate::snapshot_store::{FileSnapshots, MemorySnapshots, SnapshotStore};
use crate::state_machine::StateMachine;
use crate::timeouts::Timeouts;
use crate::types::Types;
use crate::{MemoryEngine, Observer, ReplicaConfig};

struct NoObserver;

impl Observer for NoObserver {
    fn applied(&mut self, _: EntryMeta, _: &Envelope, _: &Applied, _: &LockTable) {}
    fn installed(&mut self, _: &LockTable) {}
}

async fn store(engine: Arc<dyn Engine>, snapshots: Arc<dyn SnapshotStore>) -> (LogStore, StateMachine) {
    let identity = Identity {
        node: NodeId(0),
        name: NodeName::new("a").expect("a valid name"),
        cluster: ClusterName::new("c").expect("a valid name"),
        cluster_id: None,
        token_base: None,
        has_joined: false,
    };
    let recovered = engine.load().expect("the log loads");
    let credentials = Arc::new(Credentials::new(identity, engine.clone(), None));
    let (machine, _) =
        StateMachine::open(snapshots, Box::new(NoObserver), credentials).await.expect("the storage opens");
    let elections = Arc::new(Elections::new(Timeouts::new(&ReplicaConfig::default())));
    (LogStore::new(engine, recovered, elections), machine)
}

/// Where the log is stored. Each type of builder would compile openraft's tests again, so all engines share this one.
enum Storage {
    OnDisk(EngineKind),
    /// The field is the duration of a simulated fsync.
    InMemory(Duration),
}

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Storage {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<Types>> {
        let dir = TempDir::new().expect("a temporary directory");
        let (log, machine) = match self {
            Self::OnDisk(kind) => {
                let engine = kind.open(&dir.path().join("log")).expect("the storage opens");
                let snapshots =
                    FileSnapshots::open(&dir.path().join("snapshots")).expect("the storage opens");
                store(engine, Arc::new(snapshots)).await
            }
            Self::InMemory(fsync) => {
                store(Arc::new(MemoryEngine::new(*fsync)), Arc::new(MemorySnapshots::default())).await
            }
        };
        Ok((dir, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_pass_the_storage_tests_of_openraft() {
    Suite::test_all(Storage::OnDisk(EngineKind::Segments)).await.expect("the storage conforms");
}

#[tokio::test(flavor = "multi_thread")]
async fn sled_passes_the_storage_tests_of_openraft() {
    Suite::test_all(Storage::OnDisk(EngineKind::Sled)).await.expect("the storage conforms");
}

#[tokio::test]
async fn memory_passes_the_storage_tests_of_openraft() {
    Suite::test_all(Storage::InMemory(Duration::ZERO)).await.expect("the storage conforms");
}

#[tokio::test(start_paused = true)]
async fn slow_memory_passes_the_storage_tests_of_openraft() {
    Suite::test_all(Storage::InMemory(Duration::from_millis(2))).await.expect("the storage conforms");
}

/// `tests/cluster/faults/damaged_log.rs` checks that openraft tolerates the empty result.
#[tokio::test]
async fn only_replication_reads_a_damaged_entry_as_nothing() {
    let dir = TempDir::new().expect("a temporary directory");
    let open = || EngineKind::Segments.open(dir.path()).expect("the log opens");
    // The first entry is too old to be kept in memory.
    let record = Record { term: 1, kind: RecordKind::Command, body: vec![1; TAIL_BYTES / 16].into() };
    let engine = open();
    result_of(|done| engine.append(0, vec![record; 20], done)).await.expect("the entries are durable");
    drop(engine);
    let (mut log, _machine) = store(open(), Arc::new(MemorySnapshots::default())).await;
    assert_eq!(log.limited_get_log_entries(0, 1).await.expect("the entry is intact").len(), 1);

    let file = File::options().write(true).open(dir.path().join("segment-000000")).expect("the file opens");
    file.write_all_at(b"?", 10_000).expect("the file is written");
    assert!(log.limited_get_log_entries(0, 1).await.expect("the node keeps running").is_empty());
    assert!(log.try_get_log_entries(0..1).await.is_err());
}
