//! Names the links that are cut between voters that run, and the addresses that others can't use.

use palisade_proto::v1::Problem;

use super::{Code, Member, Survey, join_names};

/// The others may not have tested their links to a node yet that has run for fewer seconds.
const UPTIME_MIN_S: u64 = 3;

pub(super) const CHECK_LINKS: &str =
    "Check the firewall, the MTU and the bandwidth between their peer ports.";

pub(crate) const LISTEN_BEYOND_LOOPBACK: &str = "Unless a proxy forwards to that port, other machines cannot reach this node. \
    Set --peer-listen to this machine's IP address or to 0.0.0.0:PORT. A host name can resolve to loopback through /etc/hosts.";

pub(crate) const ADVERTISE_REACHABLE: &str = "Set --listen to this machine's IP address, or set --advertise to the address at which \
    clients reach this node.";

impl Survey {
    pub(super) fn client_address_problems(&self) -> impl Iterator<Item = Problem> {
        let affected = self.reachable().filter(|member| !member.report.client_address_problem.is_empty());
        affected.map(|member| {
            Code::ClientAddress.of_member(
                member,
                member.report.client_address_problem.clone(),
                ADVERTISE_REACHABLE,
            )
        })
    }

    /// Reports a peer port on loopback only if this node shows signs of being unreachable, because a proxy may forward to it.
    pub(super) fn loopback_problem(&self) -> Option<Problem> {
        let text = self.loopback.clone()?;
        let own = self.reachable().find(|member| member.node.name == self.own_name)?;
        let is_reached = self.voting().any(|voter| voter.report.reached.contains(&own.node.id));
        let is_missed = self.voting().any(|voter| voter.report.unreached.contains(&own.node.id));
        (!is_reached && (is_missed || !own.node.ready))
            .then(|| Code::PeerLoopback.of_member(own, text, LISTEN_BEYOND_LOOPBACK))
    }

    /// A voter that is down has its own problem, so the links to it aren't reported.
    pub(super) fn broken_links(&self, from: &Member) -> Option<Problem> {
        let runs = |to: &Member| to.node.uptime_s >= UPTIME_MIN_S || self.is_only_cut_off(to);
        let is_broken = |to: &&Member| from.report.unreached.contains(&to.node.id) && runs(to);
        let names = join_names(self.voting().filter(is_broken));
        (!names.is_empty()).then(|| {
            let risk = if self.is_serving() { " If a voter fails, the cluster may stop." } else { "" };
            let text = format!(
                "{} gets no response from {names} to its test messages of 10 kB.{risk}",
                from.node.name
            );
            let fix = match from.report.dns_problem.as_str() {
                "" => CHECK_LINKS.to_owned(),
                trouble => format!("Check DNS first, because {trouble}."),
            };
            Code::LinkBroken.of_member(from, text, fix)
        })
    }

    /// Returns whether a member hasn't responded to this node for seconds, but does respond to another one.
    ///
    /// A node that has just ended still counts as reached for a moment. But by the time one voter has given up on it, all have.
    pub(super) fn is_only_cut_off(&self, member: &Member) -> bool {
        let id = &member.node.id;
        !member.is_reachable()
            && self.voting().any(|voter| voter.report.reached.contains(id))
            && self.voting().any(|voter| voter.report.unreached.contains(id))
    }
}
