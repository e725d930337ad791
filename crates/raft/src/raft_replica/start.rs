//! Starts a replica: checks the identity of the node, reads the storage, checks that the log and the snapshot fit
//! together, and starts openraft.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use openraft::errors::{Fatal, RaftError};
use openraft::storage::RaftLogStorage;
use openraft::{Config, SnapshotPolicy};
use palisade_core::table::LockTable;
use palisade_host::Host;
use parking_lot::Mutex;

use super::admission::{Admission, SLOW_COMMIT};
use super::epochs::Epochs;
use super::silence::Silence;
use super::watch::watch;
use super::{Inner, Replica};
use crate::compaction::Compaction;
use crate::elections::Elections;
use crate::engine::{Engine, Identity, LogPoint, Recovered};
use crate::error::{OpenError, StartError};
use crate::log_store::LogStore;
use crate::network::client::Peers;
use crate::network::clocks::PeerClocks;
use crate::network::credentials::Credentials;
use crate::network::directory::Directory;
use crate::replay::contradicts_snapshot;
use crate::replica::{Introduction, Observer, ReplicaConfig};
use crate::snapshot_store::SnapshotStore;
use crate::state_machine::{Raft, StateMachine};
use crate::timeouts::Timeouts;
use crate::types::Types;

/// Maximum number of entries in one message to a follower. `APPEND_BYTES_MAX` limits the bytes of such a message.
const APPEND_ENTRIES_MAX: u64 = 4_096;
/// Entries are purged from the log in batches of this size.
const PURGE_BATCH: u64 = 4_096;

pub(super) async fn start(
    config: ReplicaConfig,
    host: Host,
    engine: Arc<dyn Engine>,
    snapshots: Arc<dyn SnapshotStore>,
    observer: Box<dyn Observer>,
) -> Result<Replica, StartError> {
    let raft_config = raft_config(&config)?;
    let identity = check_identity(&config, &*engine)?;
    let recovered = engine.load()?;
    let credentials = Arc::new(Credentials::new(identity.clone(), engine.clone(), config.keys.clone()));
    let paths = (engine.path(), snapshots.path());
    let (machine, shared) = StateMachine::open(snapshots, observer, credentials.clone()).await?;
    check_cluster(&identity, &shared.table.lock(), &paths.1)?;
    let snapshot = machine.applied().map(LogPoint::from);
    check_log_is_complete(&recovered, snapshot, paths)?;
    let is_stale = contradicts_snapshot(&*engine, &recovered, snapshot)?;
    let pristine = recovered.vote.is_none()
        && recovered.log.is_none()
        && recovered.purged.is_none()
        && snapshot.is_none();

    let timeouts = Timeouts::new(&config);
    let directory = Arc::new(Directory::new(host.net.clone(), credentials.clone(), timeouts));
    let elections = Arc::new(Elections::new(timeouts));
    let is_cut_off = tokio::sync::watch::Sender::new(false);
    let first_offered = tokio::sync::watch::Sender::new(0);
    let clocks = Arc::new(PeerClocks::new(host.clock.clone()));
    let peers = Peers {
        clocks: clocks.clone(),
        first_offered: first_offered.subscribe(),
        is_cut_off: is_cut_off.subscribe(),
        directory: directory.clone(),
        credentials: credentials.clone(),
        elections: elections.clone(),
        timeouts,
        node: config.node.0,
    };
    let purged = recovered.purged;
    let mut log = LogStore::new(engine.clone(), recovered, elections.clone());
    if is_stale {
        tracing::info!("removing the log's entries, because a snapshot from a leader has replaced them");
        log.truncate_after(purged.map(Into::into))
            .await
            .map_err(|source| OpenError::io(engine.path(), source))?;
    }
    let sizes = log.sizes.clone();
    let raft = Raft::new(config.node.0, Arc::new(raft_config), peers, log, machine).await;
    let not_started = |fatal: Fatal<Types>| match *shared.too_old.borrow() {
        Some(too_old) => OpenError::TooOld(too_old).into(),
        None => StartError::Raft(fatal.to_string()),
    };
    let raft = raft.map_err(|error| match error {
        RaftError::APIError(why) => StartError::Config(why.to_string()),
        RaftError::Fatal(fatal) => not_started(fatal),
    })?;
    directory.set_metrics(raft.metrics());
    // This empty request waits until openraft's metrics contain the stored members and the end of the log.
    // openraft publishes them before it handles its first request.
    raft.with_raft_state(|_| ()).await.map_err(not_started)?;
    let (leadership, failed, watcher) = watch(&raft, engine.failed(), shared.too_old.subscribe());
    let repair = tokio::spawn(shared.snapshots.clone().repair(raft.clone()));
    let compaction = Arc::new(Compaction {
        raft: raft.clone(),
        shared: shared.clone(),
        engine: engine.clone(),
        sizes,
        limit: config.size_limit,
        keep_log: config.keep_log,
        first_offered,
    });
    let compacting = tokio::spawn(compaction.clone().run());
    let is_silent = Arc::<AtomicBool>::default();
    let silence = Silence { raft: raft.clone(), timeouts, is_silent: is_silent.clone(), is_cut_off };
    let silence = tokio::spawn(silence.run(leadership.clone()));
    let inner = Inner {
        raft,
        shared,
        engine,
        credentials,
        directory,
        node: config.node,
        clock: host.clock,
        net: host.net,
        timeouts,
        elections,
        epochs: Epochs::new(clocks),
        admission: Admission::new(timeouts.stretch(SLOW_COMMIT)),
        compaction,
        leadership,
        failed,
        introduction: Mutex::new(Introduction::default()),
        leader_contact: Arc::default(),
        calls_from_own_id: AtomicU64::new(0),
        pristine: AtomicBool::new(pristine),
        may_vote: AtomicBool::new(true),
        is_silent,
        tasks: vec![watcher, repair, silence, compacting],
    };
    Ok(Replica { inner: Arc::new(inner) })
}

fn raft_config(config: &ReplicaConfig) -> Result<Config, StartError> {
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let raft = Config {
        cluster_name: config.cluster.to_string(),
        heartbeat_interval: millis(config.heartbeat),
        // A follower that has just confirmed entries needs no heartbeat. Under load, this saves most of them.
        heartbeat_min_interval: Some(millis(config.heartbeat / 2)),
        election_timeout_min: millis(config.election_min),
        election_timeout_max: millis(config.election_max),
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every.max(1)),
        max_in_snapshot_log_to_keep: config.keep_log,
        // openraft purges only when a whole batch can go. With a batch larger than `snapshot_every`, entries would stay
        // in the log for several snapshots.
        purge_batch_size: PURGE_BATCH.min(config.snapshot_every.max(1)),
        // Retry an unreachable follower soon. When it is back, it must get a message before it starts an election.
        backoff: Some("20ms 40ms ...200ms".to_owned()),
        // By default, openraft lets a restarted leader start an election at once. But a node must first learn whether
        // its disk is an old copy (`pause_voting`).
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        ..Config::default()
    };
    raft.validate().map_err(|why| StartError::Config(why.to_string()))
}

fn check_identity(config: &ReplicaConfig, engine: &dyn Engine) -> Result<Identity, StartError> {
    let identity = engine.identity().ok_or(StartError::NoIdentity)?;
    if identity.node != config.node || identity.cluster != config.cluster {
        return Err(StartError::OtherIdentity {
            recorded: identity.node,
            cluster: identity.cluster.to_string(),
        });
    }
    Ok(identity)
}

/// Checks that the log and the snapshot belong to the same incarnation of the same cluster.
fn check_cluster(identity: &Identity, snapshot: &LockTable, path: &Path) -> Result<(), OpenError> {
    let header = snapshot.header();
    let of_snapshot = header.identity.as_ref().map(|found| (found.cluster, header.token_base));
    match (identity.cluster_id.zip(identity.token_base), of_snapshot) {
        (Some(log), Some(snapshot)) if log != snapshot => {
            Err(OpenError::damaged(path, "the newest snapshot belongs to another cluster than the log"))
        }
        _ => Ok(()),
    }
}

/// Checks that the stored log is complete: it contains all committed entries, and follows the newest snapshot without a
/// gap.
fn check_log_is_complete(
    recovered: &Recovered,
    snapshot: Option<LogPoint>,
    (log, snapshots): (PathBuf, PathBuf),
) -> Result<(), StartError> {
    let index = |point: Option<LogPoint>| point.map_or(0, |point| point.index);
    let last = recovered.log.map_or(0, |(_, last)| last);
    let end = last.max(index(recovered.purged)).max(index(snapshot));
    if index(recovered.committed) > end {
        let why =
            format!("entries up to {} are committed, but the log ends at {end}", index(recovered.committed));
        return Err(OpenError::damaged(log, why).into());
    }
    if index(recovered.purged) > index(snapshot) {
        let why = format!(
            "the log begins at entry {}, but the newest snapshot covers only entries up to {}",
            index(recovered.purged) + 1,
            index(snapshot)
        );
        return Err(OpenError::damaged(snapshots, why).into());
    }
    Ok(())
}
