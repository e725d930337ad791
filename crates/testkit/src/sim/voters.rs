//! Checks each Raft configuration (the voters and learners) that a leader writes during a simulation against the rules
//! for voters (`docs/internals/spec.md`, section 11).

use std::collections::BTreeSet;

use palisade_core::ids::{NodeId, RaftIndex, Term};
use palisade_raft::{Members, Replica};

/// The configurations of a run, and what the admin has asked for.
#[derive(Default)]
pub(crate) struct Voters {
    /// All configurations that were checked so far. Each is in this list up to twice: before and after its commit.
    seen: Vec<Members>,
    /// The terms whose leaders were observed so far.
    terms: BTreeSet<Term>,
    /// The newest committed configuration, and the commit index of the leader that had it.
    committed: (Members, RaftIndex),
    /// All nodes that the admin has asked to remove.
    removed: BTreeSet<String>,
    /// The current change includes a removal, so the number of voters may fall.
    is_removing: bool,
    pub(crate) violations: Vec<String>,
}

impl Voters {
    pub(crate) fn begin_removal(&mut self, names: &[String]) {
        self.removed.extend(names.iter().cloned());
        self.is_removing = true;
    }

    pub(crate) fn complete_change(&mut self) {
        self.is_removing = false;
    }

    pub(crate) fn was_removed(&self, name: &str) -> bool {
        self.removed.contains(name)
    }

    pub(crate) fn is_voter(&self, name: &str) -> bool {
        names(&self.committed.0, true).contains(&name)
    }

    /// Returns whether exactly these nodes are members, all of them vote, and no change is under way.
    pub(crate) fn are_exactly(&self, ids: &BTreeSet<NodeId>) -> bool {
        let members = &self.committed.0;
        !members.is_joint && members.voters == *ids && members.nodes.keys().eq(ids)
    }

    /// Checks the configuration of a leader. Returns its description if it is new. Returns `None` for a configuration
    /// that was seen before, and for the initial members of the cluster.
    pub(crate) fn observe(&mut self, leader: &Replica) -> Option<String> {
        let members = leader.membership();
        // A new leader can have a configuration from its predecessor, which crashed before it was observed.
        let is_inherited = self.terms.insert(leader.leadership().borrow().term);
        if self.seen.iter().rev().any(|seen| *seen == members) {
            return None;
        }
        let description = describe(&members);
        if let Err(rule) = self.check(&members, (!is_inherited).then_some(leader)) {
            self.violations.push(format!("{rule}: {description}"));
        }
        let (is_bootstrapped, index) = (!self.committed.0.voters.is_empty(), leader.status().committed);
        if members.is_committed && index >= self.committed.1 {
            self.committed = (members.clone(), index);
        }
        self.seen.push(members);
        is_bootstrapped.then_some(description)
    }

    /// `author` is the leader that has chosen these members, if it is known.
    fn check(&self, members: &Members, author: Option<&Replica>) -> Result<(), &'static str> {
        let (voters, before) = (&members.voters, &self.committed.0.voters);
        if ![3, 5].contains(&voters.len()) {
            return Err("the number of voters must be 3 or 5");
        }
        if BTreeSet::from_iter(names(members, true)).len() < voters.len() {
            return Err("each voter must have its own name");
        }
        // The remaining rules apply when a leader chooses new voters. So skip them for the initial members. Also skip
        // them if the configuration isn't joint and its voters were checked before. For example, the configuration that
        // completes a change has the same voters as the joint one before it.
        if before.is_empty() || self.seen.iter().any(|seen| seen.voters == *voters && !members.is_joint) {
            return Ok(());
        }
        if !members.is_joint {
            return Err("voters must change through a joint configuration");
        }
        if voters.len() < before.len() && !self.is_removing {
            return Err("only an admin may lower the number of voters");
        }
        let followers = author.map(Replica::followers).unwrap_or_default();
        let has_no_log = |id| followers.get(id).is_some_and(|follower| follower.matched.is_none());
        if !members.is_committed && voters.difference(before).any(has_no_log) {
            return Err("a learner must confirm at least one log entry before it becomes a voter");
        }
        Ok(())
    }
}

/// Returns the sorted names of the voters if `votes` is true, and otherwise those of the learners.
fn names(members: &Members, votes: bool) -> Vec<&str> {
    let nodes = members.nodes.iter().filter(|(id, _)| members.voters.contains(id) == votes);
    let mut names: Vec<_> = nodes.map(|(_, node)| node.name.as_str()).collect();
    names.sort_unstable();
    names
}

fn describe(members: &Members) -> String {
    format!(
        "{} {}voters [{}], learners [{}]",
        if members.is_committed { "committed" } else { "appended" },
        if members.is_joint { "joint " } else { "" },
        names(members, true).join(" "),
        names(members, false).join(" "),
    )
}
