//! Describes the cluster that a benchmark measures.

use std::collections::BTreeSet;

use palisade_proto::v1;
use palisade_proto::v1::node::Role;
use serde::Serialize;

use crate::args::Globals;
use crate::cluster::client;
use crate::exit::failure::Failure;

/// The cluster as it was before the benchmark.
#[derive(Serialize)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) nodes: usize,
    pub(super) unreachable_nodes: usize,
    pub(super) versions: BTreeSet<String>,
    pub(super) tls: bool,
    /// `None` if no leader has described itself.
    pub(super) in_memory: Option<bool>,
}

impl Target {
    pub(super) async fn read(globals: &Globals) -> Result<Self, Failure> {
        let client = client(globals)?;
        let status = client.status(false).await?;
        client.close().await;
        let with_role = |role| status.nodes.iter().filter(move |node| node.role() == role);
        Ok(Self {
            name: status.cluster_name.clone(),
            nodes: status.nodes.len(),
            unreachable_nodes: with_role(Role::Unreachable).count(),
            versions: status.nodes.iter().filter(|node| !node.version.is_empty()).map(version).collect(),
            tls: globals.context()?.context.authority.is_some(),
            // A leader with a disk has flushed at least the first entry of its term.
            in_memory: with_role(Role::Leader).next().map(|leader| leader.flush_p99_us == 0),
        })
    }
}

fn version(node: &v1::Node) -> String {
    if node.commit.is_empty() { node.version.clone() } else { format!("{} ({})", node.version, node.commit) }
}
