//! Opens the storage of a node: its data directory with the log and the snapshots, and its identity.

use std::fs::{self, File};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_core::table::LockTable;
use palisade_host::Host;
use palisade_raft::{
    Engine, EngineKind, FileSnapshots, Identity, MemoryEngine, MemorySnapshots, OpenError, SnapshotStore,
};

use super::error::NodeError;
use crate::config::{ServerConfig, Storage};
use crate::tasks::Failure;

/// The name of a marker file in the data directory. A node writes the error to it if its lock table differs from those of other
/// nodes (`tasks/state_check.rs`). The node refuses to start while the file exists.
const STATE_DIFFERS: &str = "state-differs";

/// The open storage of a node.
#[derive(Clone)]
pub struct NodeStorage {
    /// Stores the log, the vote and the identity.
    pub engine: Arc<dyn Engine>,
    pub snapshots: Arc<dyn SnapshotStore>,
}

impl NodeStorage {
    /// Opens the storage, and creates it at the first start.
    pub fn open(storage: &Storage) -> Result<Self, NodeError> {
        match storage {
            Storage::Memory => Ok(Self {
                // The argument is a simulated duration of an fsync, which only simulations need.
                engine: Arc::new(MemoryEngine::new(Duration::ZERO)),
                snapshots: Arc::new(MemorySnapshots::default()),
            }),
            Storage::Disk { directory, engine } => {
                check_no_foreign_files(directory)?;
                if let Ok(error) = fs::read_to_string(directory.join(STATE_DIFFERS)) {
                    return Err(NodeError::StateDiffered { path: directory.clone(), error });
                }
                make_directory(directory)?;
                let engine = open_log(directory, *engine)?;
                let snapshots = Arc::new(FileSnapshots::open(&directory.join("snapshots"))?);
                Ok(Self { engine, snapshots })
            }
        }
    }
}

/// Returns the lock table in the data directory of a stopped node, or `None` if it has no data of a cluster. This blocks.
///
/// Fails with [`OpenError::InUse`] if the node runs.
pub fn read_stopped_node(directory: &Path) -> Result<Option<LockTable>, OpenError> {
    let log = directory.join("log");
    let Some(kind) = EngineKind::of(&log)? else { return Ok(None) };
    // Open the engine first, because it locks the directory. Opening the snapshots deletes unfinished ones, which would harm a
    // running node.
    let engine = kind.open(&log)?;
    let table = FileSnapshots::open(&directory.join("snapshots"))
        .and_then(|snapshots| palisade_raft::replay(&*engine, &snapshots));
    engine.close();
    Ok(Some(table?).filter(|table| table.header().identity.is_some()))
}

/// Writes the marker file that keeps a node from starting again after its lock table has differed. Otherwise a supervisor would
/// restart the node, and it could send its wrong table to other nodes in a snapshot.
pub(crate) fn mark_as_different(storage: &Storage, failure: &Failure) {
    let Storage::Disk { directory, .. } = storage else { return };
    let written = fs::write(directory.join(STATE_DIFFERS), failure.to_string());
    if let Err(why) = written.and_then(|()| fs::File::open(directory)?.sync_all()) {
        tracing::error!(%why, "could not mark the data directory; don't start this node with it again");
    }
}

/// Opens the log of a data directory with the engine that wrote it, or creates one with the requested engine.
fn open_log(directory: &Path, requested: Option<EngineKind>) -> Result<Arc<dyn Engine>, NodeError> {
    let log = directory.join("log");
    let kind = match (EngineKind::of(&log)?, requested) {
        (Some(found), Some(asked)) if found != asked => {
            return Err(NodeError::OtherEngine { path: directory.to_owned(), found, asked });
        }
        (found, requested) => found.or(requested).unwrap_or_default(),
    };
    Ok(kind.open(&log)?)
}

/// Returns the node ID of the data directory. At the first start, it chooses a random one and flushes it to the disk.
pub(crate) async fn identity(
    config: &ServerConfig,
    host: &Host,
    storage: &NodeStorage,
) -> Result<NodeId, NodeError> {
    if let Some(recorded) = storage.engine.identity() {
        if recorded.name == config.name && recorded.cluster == config.cluster {
            return Ok(recorded.node);
        }
        let path = match &config.storage {
            Storage::Disk { directory, .. } => directory.clone(),
            Storage::Memory => PathBuf::from("(memory)"),
        };
        let cluster = recorded.cluster.as_str().to_owned();
        return Err(NodeError::OtherNode { path, recorded: recorded.name.as_str().to_owned(), cluster });
    }
    // Keep 53 bits, because JSON parsers such as JavaScript's round larger numbers. Avoid 0, which means "no node".
    let node = NodeId((host.entropy.number() >> 11).max(1));
    let identity = Identity::new(node, config.name.clone(), config.cluster.clone());
    palisade_raft::save_identity(&storage.engine, identity)
        .await
        .map_err(|source| NodeError::Io { path: PathBuf::from("identity"), source })?;
    Ok(node)
}

/// Fails if the directory seems to belong to another program. `make_directory` would set the mode 0700, which could lock that
/// program out. A directory that already has a log is this node's, so it may contain other files.
fn check_no_foreign_files(directory: &Path) -> Result<(), NodeError> {
    // `make_directory` creates a missing directory, and reports why it can't use an existing one.
    let Ok(entries) = fs::read_dir(directory) else { return Ok(()) };
    let has_log = matches!(EngineKind::of(&directory.join("log")), Ok(Some(_)));
    for entry in entries {
        let entry = entry.map_err(|source| NodeError::Io { path: directory.to_owned(), source })?;
        let is_expected = match entry.file_name().to_str() {
            // Refuse symbolic links, with which an attacker could make the node write to another directory.
            Some("log" | "snapshots") => entry.file_type().is_ok_and(|kind| kind.is_dir()),
            Some("lost+found" | "cluster.key") => true,
            Some(_) | None => has_log,
        };
        if !is_expected {
            return Err(NodeError::ForeignDirectory { path: directory.to_owned(), found: entry.file_name() });
        }
    }
    Ok(())
}

fn make_directory(directory: &Path) -> Result<(), NodeError> {
    let io = |source| NodeError::Io { path: directory.to_owned(), source };
    let is_new = !directory.join("log").exists();
    fs::create_dir_all(directory).map_err(io)?;
    // Flush the names of all directories on the path. If one were lost in a power failure, the node would get a new ID under its old
    // name. An earlier start may have created some of them, and was killed before it could flush them.
    let whole = fs::canonicalize(directory).map_err(io)?;
    for (depth, parent) in whole.ancestors().skip(1).take(if is_new { usize::MAX } else { 1 }).enumerate() {
        match File::open(parent).and_then(|parent| parent.sync_all()) {
            // No node has created a directory that it may not read, or one on a file system that can't flush.
            Err(why)
                if depth > 0
                    && matches!(why.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem) =>
            {
                break;
            }
            flushed => flushed.map_err(io)?,
        }
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        fs::set_permissions(directory, fs::Permissions::from_mode(0o700)).map_err(io)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn a_log_opens_only_with_its_own_engine() {
        for (first, other) in
            [(EngineKind::Segments, EngineKind::Sled), (EngineKind::Sled, EngineKind::Segments)]
        {
            let directory = TempDir::new().unwrap();
            drop(open_log(directory.path(), Some(first)).unwrap());
            drop(open_log(directory.path(), None).unwrap());
            assert_eq!(EngineKind::of(&directory.path().join("log")).unwrap(), Some(first));
            let error = open_log(directory.path(), Some(other)).err().unwrap();
            assert!(matches!(error, NodeError::OtherEngine { .. }), "{error}");
        }
    }

    #[test]
    fn new_node_refuses_a_directory_with_foreign_files() {
        let folder = TempDir::new().unwrap();
        let path = |name: &str| folder.path().join(name);
        let open = || NodeStorage::open(&Storage::Disk { directory: path(""), engine: None }).map(drop);
        fs::create_dir(path("lost+found")).unwrap();
        fs::write(path("service.conf"), "").unwrap();
        assert!(matches!(open(), Err(NodeError::ForeignDirectory { .. })));
        fs::rename(path("service.conf"), path("cluster.key")).unwrap();
        std::os::unix::fs::symlink(path("lost+found"), path("log")).unwrap();
        assert!(matches!(open(), Err(NodeError::ForeignDirectory { .. })));
        fs::remove_file(path("log")).unwrap();
        open().unwrap();
        fs::write(path("notes.txt"), "").unwrap();
        check_no_foreign_files(folder.path()).unwrap();
    }
}
