//! Finds members that are missing or behind, and says what this means for the quorum.

use palisade_proto::v1::Problem;
use palisade_raft::IdentifyError;

use super::links::CHECK_LINKS;
use super::{Code, Member, Survey, format_seconds, join_names};

const CATCH_UP_ADVICE: &str = "If this lasts, check its log, its disk and its connection to the leader.";

impl Survey {
    pub(super) fn member_problems(&self) -> Vec<Problem> {
        if !self.is_serving() || self.voters == 0 {
            return vec![self.outage()];
        }
        let failed = self.voting().filter(|voter| !voter.node.ready);
        let mut problems: Vec<_> = failed.map(|voter| self.voter_problem(voter)).collect();
        if let Some(first) = problems.first_mut().filter(|_| !self.is_local) {
            first.text = format!("{} {}", first.text, self.failure_tolerance());
        }
        if self.voting().any(|voter| voter.report.changing_voters) {
            // Don't report learners now. A voter that is being removed already counts as a learner, and nobody should be
            // advised to start it.
            problems.push(
                Code::ChangingVoters.of_cluster("The voters are changing.", "Wait before you stop a node."),
            );
        } else {
            let learners = self.members.iter().filter(|member| !member.node.votes && !member.node.ready);
            // A learner with the name of a voter is about to replace this voter. The advice for the voter mentions it.
            problems.extend(
                learners
                    .filter(|learner| !self.has_name_of_voter(learner))
                    .map(|learner| self.learner_problem(learner)),
            );
        }
        problems
    }

    /// Returns the reason why the cluster doesn't serve.
    fn outage(&self) -> Problem {
        let own = &self.own_name;
        if self.voters == 0 {
            return self.not_a_member();
        }
        if let Some(obstacle) = &self.standstill {
            let code = if obstacle.is_mistake { Code::SeparateCluster } else { Code::Starting };
            return code.of_cluster(format!("{own} is {}.", obstacle.wait), obstacle.fix);
        }
        if let Some(problem) = self.waits_for_dns() {
            return problem;
        }
        let seconds = self.since_quorum.map(|time| time.as_secs()).filter(|seconds| *seconds > 0);
        let since = seconds
            .map(|seconds| format!(" The last quorum was {} ago.", format_seconds(seconds)))
            .unwrap_or_default();
        if self.lacks_disks() {
            return self.waiting_disks();
        }
        if let Some(leader) = self.stalled_leader() {
            let text = format!("{} {}. Nothing is committed.", leader.node.name, leader.report.not_ready);
            let fix = "Start the voters that are down. Check the disks, and that large packets pass between the peer ports (MTU).";
            return Code::NoLeader.of_member(leader, text, fix);
        }
        if let Some(slow_link) = self.slow_link().filter(|_| !self.lacks_majority()) {
            return slow_link;
        }
        if !self.lacks_majority() {
            let fix = "An election takes about a second. If this lasts, check that the nodes run and reach each other's peer ports.";
            let doubt = self.other_opinion().unwrap_or_default();
            return Code::NoLeader
                .of_cluster(format!("{own} reaches no leader with a majority.{since}{doubt}"), fix);
        }
        if let Some(obstacle) = self.obstacle.as_ref().filter(|obstacle| obstacle.is_mistake) {
            return Code::NoQuorum.of_cluster(format!("{own} is {}.{since}", obstacle.wait), obstacle.fix);
        }
        let missing = join_names(self.voting().filter(|voter| !voter.is_reachable()));
        Code::NoQuorum.of_cluster(
            format!("{own} could not reach {missing}, and {} of {} voters are needed.{since}", self.majority(), self.voters),
            "If these nodes run, check the network. Otherwise start them with their old disks: nothing is lost, and holders that \
             return in time keep their locks. If the disks are gone for good: palisade help lost-quorum",
        )
    }

    fn waiting_disks(&self) -> Problem {
        let waiting = self.voting().filter(|voter| voter.waits_for_disk());
        let reasons: String =
            waiting.map(|voter| format!("{} {}. ", voter.node.name, voter.report.not_ready)).collect();
        let text = format!("{reasons}No majority can store a grant.");
        let fix = "Check these disks, and start the voters that are down. The nodes resume automatically.";
        Code::NoQuorum.of_cluster(text, fix)
    }

    /// Returns a sentence if other members reach a leader that this node can't ask. Only that one knows whether it has a majority.
    fn other_opinion(&self) -> Option<String> {
        let names = join_names(self.reachable().filter(|member| member.node.ready));
        (self.leader().is_none() && !names.is_empty())
            .then(|| format!(" A leader is still reached by {names}, so other nodes may be granting locks."))
    }

    fn not_a_member(&self) -> Problem {
        let text = format!("{} is not a member of a cluster yet.", self.own_name);
        match &self.obstacle {
            Some(obstacle) => {
                Code::Starting.of_cluster(format!("{text} It is {}.", obstacle.wait), obstacle.fix)
            }
            None => Code::Starting.of_cluster(text, "Wait a few seconds."),
        }
    }

    /// Returns a sentence that says how many more voters may fail.
    fn failure_tolerance(&self) -> String {
        match self.voting().filter(|voter| voter.node.ready).count().saturating_sub(self.majority()) {
            0 => "If one more voter fails, the cluster stops.".to_owned(),
            spare => format!("The cluster survives the loss of {spare} more."),
        }
    }

    fn voter_problem(&self, voter: &Member) -> Problem {
        let name = &voter.node.name;
        if voter.is_reachable() {
            return Code::VoterBehind.of_member(
                voter,
                format!("{name} {}.", voter.report.not_ready),
                CATCH_UP_ADVICE,
            );
        }
        if self.is_only_cut_off(voter) {
            let text = format!("{name} runs, but {} doesn't reach it.", self.own_name);
            return Code::VoterUnreachable.of_member(voter, text, CHECK_LINKS);
        }
        let text = match self.silence(voter) {
            None | Some(0) => format!("{name} is unreachable."),
            Some(seconds) => format!("{name} has been unreachable for {}.", format_seconds(seconds)),
        };
        Code::VoterUnreachable.of_member(
            voter,
            text,
            self.mismatch(voter).unwrap_or_else(|| self.replacement_advice(voter)),
        )
    }

    /// Returns the advice for an unreachable voter: how and when it gets replaced.
    fn replacement_advice(&self, voter: &Member) -> String {
        let name = &voter.node.name;
        let learners = || self.reachable().filter(|member| !member.node.votes);
        let has_successor = |voter: &Member| learners().any(|learner| learner.node.name == voter.node.name);
        if has_successor(voter) {
            return format!("A new {name} has joined, and replaces it as soon as it has caught up.");
        }
        // Each learner replaces only one voter, so pair the unreachable voters with the ready learners in order.
        let missing = self.voting().filter(|other| !other.is_reachable() && !has_successor(other));
        let mut pairs = missing.zip(learners().filter(|learner| learner.node.ready));
        let Some((_, learner)) = pairs.find(|(other, _)| other.node.id == voter.node.id) else {
            return format!(
                "Start {name} again. If it is already running, palisade doctor shows its broken links. If its data is lost, start it with an empty data directory."
            );
        };
        let when = match self.leader().zip(self.silence(voter)) {
            Some((leader, silence)) => {
                format!("in {}", format_seconds(leader.report.replace_after_s.saturating_sub(silence)))
            }
            None => "later".to_owned(),
        };
        format!(
            "{} is a learner and replaces {name} {when}. To do it now: palisade admin remove-node {name}",
            learner.node.name
        )
    }

    /// Returns the seconds for which the leader hasn't heard from a member.
    fn silence(&self, member: &Member) -> Option<u64> {
        let silences = &self.leader()?.report.silences;
        silences.iter().find(|silence| silence.node == member.node.id).map(|silence| silence.seconds)
    }

    fn has_name_of_voter(&self, learner: &Member) -> bool {
        self.voting().any(|voter| voter.node.name == learner.node.name)
    }

    /// Returns a sentence if something else than this member has responded at its address.
    fn mismatch(&self, member: &Member) -> Option<String> {
        let Some(IdentifyError::Mismatch { address, why }) = &member.failure else { return None };
        Some(format!("{} called {} at {address}, but {why}.", self.own_name, member.node.name))
    }

    fn learner_problem(&self, learner: &Member) -> Problem {
        let name = &learner.node.name;
        if learner.is_reachable() {
            return Code::LearnerBehind.of_member(
                learner,
                format!("The learner {name} {}.", learner.report.not_ready),
                CATCH_UP_ADVICE,
            );
        }
        let fix = self
            .mismatch(learner)
            .unwrap_or_else(|| format!("Start it, or remove it: palisade admin remove-node {name}"));
        Code::LearnerUnreachable.of_member(learner, format!("The learner {name} is unreachable."), fix)
    }
}
