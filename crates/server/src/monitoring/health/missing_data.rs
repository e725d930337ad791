//! Reports the members that run on files which a restart wouldn't find, and says when such a node may be stopped.

use palisade_proto::v1::Problem;

use super::{Code, Member, Survey, join_names};

const SAVE_DATA: &str =
    "Make a backup first: palisade backup FILE. If the data directory was moved or unmounted, put it back.";

impl Survey {
    /// For a voter, this problem degrades the cluster.
    pub(super) fn missing_data(&self) -> impl Iterator<Item = Problem> {
        self.reachable().filter(|member| !member.report.missing_data.is_empty()).map(|member| {
            let (name, why) = (&member.node.name, &member.report.missing_data);
            let text = format!("{name}: its data is missing, and a restart would lose it ({why}).");
            Code::DataMissing.of_member(member, text, format!("{SAVE_DATA} {}", self.restart_advice(member)))
        })
    }

    /// A node that restarts without data needs a majority of the others to join. So it may only stop while all of them are ready.
    fn restart_advice(&self, member: &Member) -> String {
        let name = &member.node.name;
        if self.voters <= 1 && member.node.votes {
            return "Otherwise restore the backup into a new cluster: palisade help lost-quorum".to_owned();
        }
        if self.is_local {
            return format!("Otherwise ask palisade doctor before you stop {name}.");
        }
        let is_needed = |voter: &&Member| !voter.node.ready || voter.report.changing_voters;
        let awaited =
            join_names(self.voting().filter(|voter| voter.node.id != member.node.id).filter(is_needed));
        if !awaited.is_empty() {
            return format!(
                "Don't stop {name} now, or the cluster may be lost. First get {awaited} ready, and ask again."
            );
        }
        format!(
            "Otherwise restart {name} with an empty data directory. Stop no other node until this succeeds: \
             palisade status --local --wait-ready --timeout 5m --endpoints {}",
            member.node.client_address
        )
    }
}
