//! `palisade admin upgrade`: raises the cluster version to the newest one that the nodes support.
//!
//! Without this command, the cluster does that itself after the delay of `palisade serve --upgrade-after`.

use anyhow::anyhow;
use palisade_proto::v1::{self, node::Role};
use serde_json::json;

use super::super::status;
use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

pub(super) const HELP: &str = "\
Afterward, you can't downgrade any node to a release that doesn't support the new version. If you don't run this command, \
the cluster raises its version automatically an hour after the last node is upgraded.

Exit codes: 0 raised or already the newest, 1 a node is unreachable or too old, 3 no response in time.";

pub(super) async fn run(globals: &Globals) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    let status = status::of_cluster(globals, &client).await?;
    let previous = status.cluster_version;
    let version = status.nodes.iter().map(|node| node.newest_version).fold(previous, u32::max);
    if let Some(obstacle) = obstacle(&status, version) {
        return Err(Failure::new(Exit::NO, anyhow!("did not raise the cluster version, because {obstacle}")));
    }
    let text = if version > previous {
        client
            .set_settings(v1::Settings { cluster_version: Some(version), ..v1::Settings::default() })
            .await?;
        format!("Raised the cluster version from {previous} to {version}.")
    } else {
        format!("The cluster already has version {version}, the newest one that its nodes support.")
    };
    Output::new(globals).report(
        "palisade.upgrade/1",
        |_| text,
        || json!({ "previous": previous, "cluster_version": version }),
    )?;
    Ok(Exit::OK)
}

/// Returns why the cluster version can't be raised to `version` now, or `None` if it can.
fn obstacle(status: &v1::GetStatusResponse, version: u32) -> Option<String> {
    if !status.serving {
        return Some("the cluster has no quorum; see palisade status".to_owned());
    }
    if version == status.cluster_version {
        return None;
    }
    let node = status.nodes.iter().find(|node| node.newest_version < version)?;
    Some(if node.role() == Role::Unreachable {
        format!("{} is unreachable; start it or remove it first", node.name)
    } else {
        format!(
            "{} runs {}, which doesn't support version {version}; upgrade it first",
            node.name, node.version
        )
    })
}
