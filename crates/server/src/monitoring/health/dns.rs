//! Reports slow or failing DNS, and keeps it from being mistaken for a lost quorum.

use palisade_proto::v1::Problem;

use super::{Code, Member, Survey, join_words};

impl Survey {
    pub(super) fn dns_problems(&self) -> impl Iterator<Item = Problem> {
        self.reachable().filter(|member| !member.report.dns_problem.is_empty()).map(|member| {
            let text = format!("On {}, {}.", member.node.name, member.report.dns_problem);
            let fix = "Check its name servers and these DNS records. Meanwhile, it uses any addresses that it has found since it started.";
            Code::Dns.of_member(member, text, fix)
        })
    }

    /// Returns a problem if this node doesn't serve, but can't judge the cluster because it has no address for some voters.
    ///
    /// It has then just started, because a node never forgets an address.
    pub(super) fn waits_for_dns(&self) -> Option<Problem> {
        let unresolved = || self.unresolved_voters.iter();
        let is_down =
            |voter: &&Member| !voter.is_reachable() && unresolved().all(|name| *name != voter.node.name);
        let may_have_majority =
            self.voters.saturating_sub(self.voting().filter(is_down).count()) >= self.majority();
        // If a majority responds and none of them is ready, the outage is real.
        let is_in_doubt =
            self.is_local || self.lacks_majority() || self.reachable().any(|member| member.node.ready);
        if self.is_serving() || self.unresolved_voters.is_empty() || !may_have_majority || !is_in_doubt {
            return None;
        }
        let text = format!(
            "{} has no address for {} from DNS, so it can't tell whether the cluster is granting locks.",
            self.own_name,
            join_words(&unresolved().map(String::as_str).collect::<Vec<_>>())
        );
        let fix = "Ask another node, and check DNS. In Docker and Kubernetes, a stopped node has no DNS record, so start it.";
        Some(Code::Starting.of_cluster(text, fix))
    }
}
