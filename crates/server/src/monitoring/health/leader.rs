//! Decides which member leads. A node that is cut off, or whose disk hangs, can believe for hours that it still does.

use palisade_proto::v1;
use palisade_proto::v1::node::Role;

use super::{Member, Survey};

const REPLACED: &str = "has not learned yet that another node leads";

impl Survey {
    /// Leaves only the leader of the highest term. The others become followers that aren't ready.
    pub(crate) fn depose_former_leaders(&mut self) {
        let mut leaders: Vec<_> =
            self.members.iter_mut().filter(|member| member.node.role() == Role::Leader).collect();
        leaders.sort_by_key(|leader| leader.report.term);
        leaders.pop();
        for former in leaders {
            (former.node.role, former.node.ready) = (Role::Follower.into(), false);
            if former.report.not_ready.is_empty() {
                REPLACED.clone_into(&mut former.report.not_ready);
            }
        }
    }

    /// Returns the name of the leader with a majority, which is empty if none is known, and the latest term.
    ///
    /// `routed` is the leader to which this node sends its requests. It counts if no member that has responded knows better.
    pub(crate) fn leader_and_term(&self, routed: &v1::Leader) -> (String, u64) {
        let term = self.members.iter().map(|member| member.report.term).max().unwrap_or_default();
        let has_responded = self.reachable().any(|member| member.node.id == routed.node);
        match self.leader().filter(|leader| leader.report.term >= routed.term) {
            Some(leader) if leader.lacks_quorum() => (String::new(), term),
            Some(leader) => (leader.node.name.clone(), leader.report.term),
            None if self.reaches_leader && !has_responded && routed.term >= term => {
                (routed.name.clone(), routed.term)
            }
            None => (String::new(), term),
        }
    }

    /// Returns the members for the status, in which only the node with this name is the leader.
    pub(crate) fn into_nodes(self, leader: &str) -> Vec<v1::Node> {
        let shown = |Member { mut node, .. }| {
            if node.role() == Role::Leader && node.name != leader {
                node.set_role(Role::Follower);
            }
            node
        };
        self.members.into_iter().map(shown).collect()
    }
}
