//! Decides whether the cluster version can rise, and reports how far an upgrade has come.

use std::time::Duration;

use palisade_core::command::ClusterVersion;
use palisade_proto::v1::Problem;

use super::{Code, Member, Survey, format_seconds, join_names};

/// A newer cluster version that all members support.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Upgrade {
    pub(crate) version: u32,
    /// The time until the leader raises the version. That happens when every member has been running for `--upgrade-after` (the
    /// longest one, if they differ). The uptime counts because a member may have run an older release before its last start.
    pub(crate) due_in: Duration,
}

impl Survey {
    /// Returns the newest version that all members support, or 0 if one is unreachable. Learners count, because they apply the log.
    fn supported_version(&self) -> u32 {
        self.members.iter().map(|member| member.node.newest_version).min().unwrap_or(0)
    }

    /// Returns `None` if a member is unreachable or supports no newer version.
    pub(crate) fn upgrade(&self) -> Option<Upgrade> {
        let version = self.supported_version();
        let wait = self.members.iter().map(|member| member.report.upgrade_after_s).max()?;
        let uptime = self.members.iter().map(|member| member.node.uptime_s).min()?;
        // Version 6 forgets month keys, so a cluster below it waits until all members support a later one.
        (version > self.version && version != u32::from(ClusterVersion::HAS_JOB_DETAILS.0))
            .then_some(Upgrade { version, due_in: Duration::from_secs(wait.saturating_sub(uptime)) })
    }

    pub(super) fn version_problem(&self) -> Option<Problem> {
        if self.is_local || !self.is_serving() {
            return None;
        }
        let (current, first) = (self.version, &self.reachable().next()?.node);
        let is_uniform = self.reachable().all(|Member { node, .. }| {
            node.version == first.version && node.newest_version == first.newest_version
        });
        let releases = if is_uniform {
            format!("All nodes run {}.", first.version)
        } else {
            let each = self.reachable().map(|member| format!("{} {}", member.node.name, member.node.version));
            format!("The nodes run different releases: {}.", each.collect::<Vec<_>>().join(", "))
        };
        if let Some(Upgrade { version, due_in }) = self.upgrade() {
            let left = format_seconds(due_in.as_secs());
            let text = format!(
                "{releases} Cluster version {current} becomes {version} in {left}; after that no node can return to the older release."
            );
            return Some(Code::UpgradePending.of_cluster(text, "To do it now: palisade admin upgrade"));
        }
        if !is_uniform {
            return Some(Code::VersionsDiffer.of_cluster(
                releases,
                "Upgrade the older nodes one at a time, while the cluster is healthy.",
            ));
        }
        (first.newest_version > current).then(|| {
            let missing = join_names(self.members.iter().filter(|member| !member.is_reachable()));
            Code::UpgradeBlocked.of_cluster(
                format!("The cluster version stays {current}, because {missing} could not be reached."),
                format!("Start {missing} with {}, or use palisade admin remove-node.", first.version),
            )
        })
    }
}
