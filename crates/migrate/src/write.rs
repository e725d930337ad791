//! Writes the cluster key, and a data directory for each node.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use earlier::table::KeyState;
use palisade_core::ids::{KeyId, NodeId, NodeName, Term};
use palisade_core::table::LockTable;
use palisade_host::Host;
use palisade_raft::{EngineKind, Identity, PeerNode, Seed};
use palisade_server::{ClusterKey, NodeStorage, Storage, read_stopped_node};

use crate::read::Cluster;

const KEY_FILE: &str = "cluster.key";

/// What the admin needs to know after a migration.
pub(crate) struct Summary {
    headline: String,
    /// The folder and the name of each node.
    nodes: Vec<(String, String)>,
}

pub(crate) fn cluster(folder: &Path, old: &Cluster, table: LockTable) -> Result<Summary> {
    let header = table.header().clone();
    let cluster = header.identity.context("the lock table belongs to no cluster")?;
    let mut key = ClusterKey::generate_for(cluster.cluster, &Host::system());
    for (id, signing) in old.table.keys().iter().filter(|(_, signing)| signing.state != KeyState::Dropped) {
        key.import_public_keys([(KeyId::new(id.as_str())?, signing.public)]);
    }
    key.create(&folder.join(KEY_FILE))?;

    let mut voters = BTreeMap::new();
    for (id, (name, peer_address, client_address)) in old.members.clone() {
        let name = crate::convert::visible(&name, NodeName::new)?.to_string();
        voters.insert(NodeId(id), PeerNode { name, peer_address, client_address, ..PeerNode::default() });
    }
    let headline = format!(
        "Migrated the cluster {} with the ID {}: {} sessions, {} held slots, {} waiters and {} checkpoints. New tokens are above {}.",
        cluster.name,
        cluster.cluster,
        table.session_count(),
        table.counts().held,
        table.counts().waiting,
        table.checkpoints(),
        header.token_base.at(header.applied),
    );
    let (seed, mut nodes) = (Seed { table, term: Term(old.term + 1), voters }, Vec::new());
    for (id, PeerNode { name, .. }) in &seed.voters {
        // A name can be any text, such as `../n1`.
        let is_plain = name != KEY_FILE && !name.starts_with('.') && !name.contains('/');
        let own_folder = if is_plain { name.clone() } else { format!("node-{id}") };
        eprintln!("writing the directory of {name}");
        let identity = Identity {
            cluster_id: Some(cluster.cluster),
            token_base: Some(header.token_base),
            has_joined: true,
            ..Identity::new(*id, NodeName::new(name)?, cluster.name.clone())
        };
        let engine =
            old.engines.get(&id.0).or(old.engines.values().next()).context("no directory was read")?;
        let engine = engine.as_str().parse().map_err(|why| anyhow!("{why}"))?;
        node(&folder.join(&own_folder), engine, identity, &seed)
            .with_context(|| format!("could not write the data of {name}"))?;
        nodes.push((own_folder, name.clone()));
    }
    nodes.sort();
    Ok(Summary { headline, nodes })
}

fn node(directory: &Path, engine: EngineKind, identity: Identity, seed: &Seed) -> Result<()> {
    let storage =
        NodeStorage::open(&Storage::Disk { directory: directory.to_owned(), engine: Some(engine) })?;
    let written = seed.write(identity, &*storage.engine, &*storage.snapshots);
    storage.engine.close();
    drop(storage);
    written?;
    ensure!(
        read_stopped_node(directory)?.as_ref() == Some(&seed.table),
        "the directory reads as another lock table"
    );
    Ok(())
}

impl Summary {
    pub(crate) fn text(&self, out: &Path) -> String {
        let key = out.join(KEY_FILE);
        let lines = self.nodes.iter().map(|(folder, name)| {
            format!("  {name}: --data-dir {} --key {}\n", out.join(folder).display(), key.display())
        });
        format!(
            "{}\nStart each node with its earlier name and addresses, and with these options:\n{}\
             Add --insecure if your applications don't use TLS or access tokens. Never start the old nodes again.",
            self.headline,
            lines.collect::<String>()
        )
    }
}
