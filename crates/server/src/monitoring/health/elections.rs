//! Finds what could keep the voters from continuing under a new leader, or from electing one.

use palisade_proto::v1::Problem;
use palisade_raft::LOG_IS_FULL;

use super::machines::{disk_space, log_damaged, snapshot_failed};
use super::{Code, Member, Survey};

impl Survey {
    pub(super) fn election_problems(&self) -> Vec<Problem> {
        if self.is_local {
            return Vec::new();
        }
        let links = self.voting().map(|voter| self.broken_links(voter));
        if !self.is_serving() {
            return links.flatten().collect();
        }
        let checks = |voter| [self.disk_too_slow(voter), self.runs_out_of_room(voter)];
        let problems = links.chain(self.voting().filter(|voter| voter.node.ready).flat_map(checks));
        problems.chain([self.slow_link()]).flatten().collect()
    }

    /// A single voter waits for no vote.
    fn disk_too_slow(&self, voter: &Member) -> Option<Problem> {
        (voter.report.is_disk_too_slow && self.voters > 1).then(|| {
            let text = format!(
                "{}: its disk is too slow for the election timeouts. If a voter fails, the cluster may stop.",
                voter.node.name
            );
            Code::SlowDisk.of_member(voter, text, self.slow_disk_advice())
        })
    }

    /// The files of the log are created in advance, so a voter with a full disk stays ready until they are used up. It can use a
    /// file again only after a snapshot.
    fn runs_out_of_room(&self, voter: &Member) -> Option<Problem> {
        // A single voter has no failover to lose, but it grants nothing with a full log.
        if self.voters <= 1 {
            return snapshot_failed(voter).filter(|_| voter.report.snapshot_problem.ends_with(LOG_IS_FULL));
        }
        let needed = voter.report.disk_free_bytes_min();
        let is_full = voter.report.disk_free_bytes.is_some_and(|free| free < needed);
        let mut problem = disk_space(voter)
            .filter(|_| is_full)
            .or_else(|| snapshot_failed(voter))
            .or_else(|| log_damaged(voter))?;
        problem.text.push_str(" If a voter fails, the cluster may stop.");
        Some(problem)
    }
}
