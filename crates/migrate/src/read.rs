//! Reads the old data directories, and returns the lock table that the next leader of the old cluster would have had.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use earlier::codec;
use earlier::codec::log::decode_command;
use earlier::engine::{Engine, EngineKind, Identity, LogPoint, RecordKind, Recovered};
use earlier::ids::LogIndex;
use earlier::snapshot_store::{FileSnapshots, SnapshotStore};
use earlier::table::LockTable;

/// The log is read in pieces of this many bytes.
const READ_BYTES: usize = 1 << 20;

/// The name, the peer address and the client address of each node, by its ID.
type Members = BTreeMap<u64, (String, String, String)>;
/// The stored form of the members: the sets of voters, and the nodes.
type Membership = (Vec<BTreeSet<u64>>, Members);

pub(crate) struct Cluster {
    pub(crate) table: LockTable,
    pub(crate) members: Members,
    /// The engine of each node whose directory was read.
    pub(crate) engines: BTreeMap<u64, EngineKind>,
    /// The highest term that a node knows.
    pub(crate) term: u64,
}

/// The copy of a data directory.
struct Node {
    original: PathBuf,
    identity: Identity,
    kind: EngineKind,
    engine: Arc<dyn Engine>,
    stored: Recovered,
    snapshot: Option<Snapshot>,
    /// The last entry of the log or of the snapshot.
    last: Option<LogPoint>,
}

struct Snapshot {
    last: Option<LogPoint>,
    members: Members,
    /// The encoded lock table, with its version.
    table: Vec<u8>,
}

/// Fails if the node runs. While the returned files are open, it can't start.
pub(crate) fn lock(directory: &Path) -> Result<Vec<File>> {
    let (log, shown) = (log_of(directory), directory.display());
    ensure!(log.is_dir(), "{shown} is not a data directory, because it has no `log` subdirectory");
    // One engine locks the folder, and the other one this file.
    let paths = [log.join("db"), log].into_iter().filter(|path| path.exists());
    let locked = paths.map(|path| {
        let file = File::open(&path).with_context(|| format!("could not open {}", path.display()))?;
        match file.try_lock_shared() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => bail!("{shown} is in use; stop all nodes first"),
            Err(TryLockError::Error(why)) => Err(why).with_context(|| format!("could not lock {shown}")),
        }
    });
    locked.collect()
}

/// A change of the engine may have been interrupted between its two renames.
fn log_of(directory: &Path) -> PathBuf {
    let (log, before) = (directory.join("log"), directory.join("log.old"));
    if !log.exists() && before.exists() { before } else { log }
}

/// Works on copies in the folder `copies`, because the engines write to a log when they open it.
pub(crate) fn cluster(directories: &[PathBuf], copies: &Path) -> Result<Cluster> {
    let mut nodes = Vec::new();
    for (number, directory) in directories.iter().enumerate() {
        eprintln!("reading {}", directory.display());
        let node = Node::open(directory, &copies.join(number.to_string())).with_context(|| {
            let shown = directory.display();
            format!("could not read {shown} as data of the release 6f68d71 (if it is damaged, name only the other nodes)")
        });
        nodes.push(node?);
    }
    let result = combine(&nodes);
    nodes.iter().for_each(|node| node.engine.close());
    result
}

fn combine(nodes: &[Node]) -> Result<Cluster> {
    // Raft's rule for elections: of a majority, the node with the newest last entry has all committed entries.
    let newest = nodes.iter().max_by_key(|node| node.last).context("there is no data directory")?;
    let shown = newest.original.display();
    eprintln!("applying the log of {shown}");
    let (table, members) = newest.replay().with_context(|| format!("could not apply the log of {shown}"))?;
    let founding = table
        .header()
        .founding
        .as_ref()
        .context("these nodes never formed a cluster, so they have no data")?;

    let mut engines = BTreeMap::new();
    for Node { original, identity, kind, .. } in nodes {
        let is_member = members.contains_key(&identity.node.0)
            && identity.cluster_id.is_none_or(|id| id == founding.cluster)
            && identity.incarnation.is_none_or(|incarnation| incarnation == founding.incarnation);
        ensure!(is_member, "{} and {shown} belong to different clusters", original.display());
        let is_new = engines.insert(identity.node.0, *kind).is_none();
        ensure!(is_new, "two of the directories belong to the node {}", identity.name);
    }
    ensure!(
        engines.len() * 2 > members.len(),
        "the cluster has {} nodes, but only {} of their directories were named; without a majority, acknowledged grants could be lost",
        members.len(),
        engines.len()
    );
    let terms = nodes
        .iter()
        .flat_map(|node| [node.stored.vote.map(|vote| vote.term), node.last.map(|last| last.term)]);
    Ok(Cluster { term: terms.flatten().max().unwrap_or_default(), table, members, engines })
}

impl Node {
    fn open(original: &Path, copy: &Path) -> Result<Self> {
        let (log, snapshots) = (copy.join("log"), copy.join("snapshots"));
        copy_folder(&log_of(original), &log)?;
        if original.join("snapshots").exists() {
            copy_folder(&original.join("snapshots"), &snapshots)?;
        }
        let kind = EngineKind::of(&log)?.context("its log is empty")?;
        let engine = kind.open(&log)?;
        let identity = engine.identity().context("its node has never started")?;
        let stored = engine.load()?;
        let snapshot =
            FileSnapshots::open(&snapshots)?.newest()?.map(|bytes| Snapshot::decode(&bytes)).transpose()?;
        let covered = snapshot.as_ref().and_then(|snapshot| snapshot.last);
        let index = |point: Option<LogPoint>| point.map(|point| point.index);
        ensure!(index(stored.purged) <= index(covered), "the snapshot that precedes its log is missing");

        let mut last = covered;
        if let Some((_, index)) = stored.log {
            let records = engine.read(index..index + 1, READ_BYTES)?;
            last = last.max(records.first().map(|record| LogPoint { term: record.term, index }));
        }
        ensure!(index(stored.committed) <= index(last), "its log has lost committed entries");
        Ok(Self { original: original.to_owned(), identity, kind, engine, stored, snapshot, last })
    }

    /// Also applies the entries that this node doesn't know to be committed, because a client may have got their results.
    fn replay(&self) -> Result<(LockTable, Members)> {
        let (mut table, mut members, mut next) = match &self.snapshot {
            Some(Snapshot { last, members, table }) => {
                (codec::decode_table(table)?, members.clone(), last.map_or(0, |last| last.index + 1))
            }
            None => (LockTable::new(), Members::new(), self.stored.log.map_or(0, |(first, _)| first)),
        };
        let end = self.last.map_or(0, |last| last.index + 1);
        while next < end {
            for record in self.engine.read(next..end, READ_BYTES)? {
                match record.kind {
                    RecordKind::Command => drop(table.apply(LogIndex(next), &decode_command(&record.body)?)),
                    RecordKind::Membership => {
                        members =
                            codec::decode::<Membership>(&record.body, "a membership", record.body.len())?.1;
                    }
                    RecordKind::Blank => {}
                }
                next += 1;
            }
        }
        Ok((table, members))
    }
}

impl Snapshot {
    /// Reads `[version][length of the metadata u32][metadata][lock table]`.
    fn decode(bytes: &[u8]) -> Result<Self> {
        let parts = bytes.split_first_chunk::<5>().and_then(|([version, length @ ..], rest)| {
            Some((*version, rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?))
        });
        let (version, (metadata, table)) = parts.context("its snapshot ends early")?;
        let (last, _, (_, members)): (_, Option<LogPoint>, Membership) =
            codec::body_of(metadata, "a snapshot")?;
        Ok(Self { last, members, table: [&[version], table].concat() })
    }
}

/// The copies are writable, even if the originals aren't.
fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_folder(&from, &to)?;
        } else {
            io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
        }
    }
    Ok(())
}
