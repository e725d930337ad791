//! The process of one simulated node: its names, its settings, its storage, and what it reports to the history.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::Envelope;
use palisade_core::ids::{ClusterName, NodeName};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_host::{Host, SharedDisk};
use palisade_raft::engine::open_segments_on;
use palisade_raft::{FileSnapshots, Observer};
use palisade_server::{InitialMember, Node, NodeStorage, ServerConfig};

use super::machine::now;
use super::scenario::{Scenario, Script};
use super::world::World;

/// The port for clients on each node.
const CLIENT_PORT: u16 = 7_170;
/// The port for other nodes on each node.
const PEER_PORT: u16 = 7_171;
/// The files of the log are so small that a run fills and reuses several.
const SEGMENT_BYTES: u64 = 16 << 10;
/// The lock tables of the nodes are compared whenever the log index is a multiple of this number.
const COMPARE_EVERY: u64 = 64;

/// Returns the host name of a node.
pub(crate) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// Returns the node with this host name, or `None` for a client.
pub(crate) fn number(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the address of a node for clients.
pub(crate) fn client_address(node: usize) -> String {
    format!("{}:{CLIENT_PORT}", name(node))
}

fn peer_address(node: usize) -> String {
    format!("{}:{PEER_PORT}", name(node))
}

/// Starts a node with the data on `disk`. It joins the cluster through the nodes in `join`, if there are any.
pub(crate) async fn start(
    world: &World,
    node: usize,
    join: &[usize],
    host: Host,
    disk: SharedDisk,
) -> Result<Node, Box<dyn Error>> {
    let mut config = config(node, world.scenario)?;
    config.join = join.iter().copied().map(peer_address).collect();
    let storage = NodeStorage {
        engine: open_segments_on(disk.clone(), Path::new("/log"), SEGMENT_BYTES)?,
        snapshots: Arc::new(FileSnapshots::open_on(disk, Path::new("/snapshots"))?),
    };
    let recorder = Recorder { node: name(node), world: world.clone(), has_applied: false };
    Ok(Node::start_tapped(config, host, storage, Box::new(recorder)).await?)
}

fn config(node: usize, scenario: Scenario) -> Result<ServerConfig, Box<dyn Error>> {
    let count = if scenario.grows { 1 } else { scenario.nodes };
    let members = (0..count).map(|member| {
        Ok(InitialMember { name: NodeName::new(&name(member))?, peer_address: peer_address(member) })
    });
    let members = members.collect::<Result<Vec<_>, palisade_core::ids::NameError>>()?;
    let mut config = ServerConfig::new(NodeName::new(&name(node))?, ClusterName::new("sim")?, members);
    config.listen = format!("0.0.0.0:{CLIENT_PORT}");
    config.advertise = Some(client_address(node));
    config.peer_listen = format!("0.0.0.0:{PEER_PORT}");
    config.peer_advertise = Some(peer_address(node));
    config.insecure = true;
    config.timing = scenario.timing;
    // Each run has nodes that behave as with I/O threads, and nodes that don't.
    config.uses_intake = (scenario.seed + node as u64).is_multiple_of(2);
    if scenario.script == Some(Script::Lagging) {
        // The follower must catch up from the log instead of a snapshot.
        return Ok(config);
    }
    // Small values, so that there are snapshots, comparisons of hashes and automatic replacements during a run.
    config.snapshot_every = 100;
    config.keep_log = 30;
    config.compare_every = COMPARE_EVERY;
    config.replace_after = Duration::from_secs(4);
    Ok(config)
}

/// Reports all entries to the history, and sometimes the whole lock table.
struct Recorder {
    node: String,
    world: World,
    has_applied: bool,
}

impl Observer for Recorder {
    fn applied(&mut self, at: EntryMeta, envelope: &Envelope, applied: &Applied, table: &LockTable) {
        self.has_applied = true;
        // A rollback erases committed entries, so there is no single log that the history could replay.
        if self.world.scenario.script == Some(Script::Rollback) {
            return;
        }
        let mut history = self.world.history.lock();
        history.applied(&self.node, now(), at.index, envelope, applied);
        if at.index.0.is_multiple_of(COMPARE_EVERY) {
            history.state(&self.node, table);
        }
    }

    fn installed(&mut self, table: &LockTable) {
        self.world.count(if self.has_applied {
            "node: got a snapshot"
        } else {
            "node: began with a snapshot"
        });
        self.world.history.lock().state(&self.node, table);
    }
}
