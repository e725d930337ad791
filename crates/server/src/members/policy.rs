//! Decides which members are voters. These are pure functions: they take the leader's `View` of the members, and return the next
//! `Step`, which `voters.rs` carries out. Start with `next`.
//!
//! A node "has a vote" if it is a voter. A node that lost its disk returns as a learner, with a new ID and its old name. So a
//! learner can have the same name as a voter. A learner whose name is unique is a *spare*: it can replace any voter.
//!
//! Invariants: a cluster has 1, 3 or 5 voters, all with different names. Only a learner that has caught up gets a vote. Only
//! [`remove`], which an admin calls, lowers the number of voters.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use palisade_core::ids::NodeId;

const VOTERS_MAX: usize = 5;
/// A member is *steady* once it has kept up with the log for this time. The leader automatically promotes only steady learners. A
/// voter must also have been silent for at least this time before the leader replaces it.
pub(super) const STEADY_AFTER: Duration = Duration::from_secs(3);
/// A node that has been silent for this time counts as gone. For example, a new node may then join under its name.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(10);

/// The cluster as the leader sees it.
pub(super) struct View {
    pub(super) leader: NodeId,
    pub(super) members: Vec<Member>,
    /// True during Raft's joint consensus, when decisions need a majority of both the old and the new voters.
    pub(super) is_joint: bool,
    /// A spare replaces a voter that has been silent for this time.
    pub(super) replace_after: Duration,
}

pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// True for a voter. During joint consensus, it is true only for the new voters.
    pub(super) votes: bool,
    /// True if the member's removal has begun. A voter is removed in two steps: it first loses its vote, and is then dropped.
    pub(super) is_leaving: bool,
    /// The time since the member's last response. If it hasn't responded in this term, the time since this leader knows it.
    pub(super) silence: Duration,
    /// How long it has kept up with the log. `None` if it is behind or silent.
    pub(super) caught_up_for: Option<Duration>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Set the voters, and remove some nodes. All other nodes stay or become learners.
    Change { voters: BTreeSet<NodeId>, remove: BTreeSet<NodeId> },
    /// Transfer the leadership to one of these nodes.
    MoveLeader(BTreeSet<NodeId>),
}

/// Returns the step that the leader takes on its own, if any.
pub(super) fn next(view: &View) -> Option<Step> {
    // A leader that has lost its vote first transfers the leadership.
    if !view.voters().any(|voter| voter.id == view.leader) {
        let successors = ids(view.voters().filter(|voter| voter.has_caught_up()));
        return (!successors.is_empty()).then_some(Step::MoveLeader(successors));
    }
    finish_change(view)
        .or_else(|| replace_lost_disk(view))
        .or_else(|| grow(view))
        .or_else(|| replace_silent_voter(view))
        .or_else(|| drop_duplicate(view))
}

/// Finishes a change that this leader or an earlier one has begun.
fn finish_change(view: &View) -> Option<Step> {
    let remove = ids(view.members.iter().filter(|member| member.is_leaving));
    (view.is_joint || !remove.is_empty()).then(|| Step::Change { voters: ids(view.voters()), remove })
}

/// Replaces a silent voter by the learner with the same name, which is the same node after it lost its disk.
fn replace_lost_disk(view: &View) -> Option<Step> {
    view.voters().filter(|voter| voter.silence >= STEADY_AFTER).find_map(|old| {
        let new = view.learners().find(|learner| learner.name == old.name && learner.is_steady())?;
        Some(Step::Change { voters: view.exchange(old, new), remove: ids([old]) })
    })
}

/// Promotes two learners together, so that the number of voters stays odd.
fn grow(view: &View) -> Option<Step> {
    let pair: Vec<_> = view.spares().filter(|spare| spare.is_steady()).take(2).collect();
    let has_seats = view.voters().count() < VOTERS_MAX;
    (has_seats && pair.len() == 2)
        .then(|| Step::Change { voters: ids(view.voters().chain(pair)), remove: ids([]) })
}

/// Gives the vote of a node that has been silent for long to a learner. The silent node becomes a learner.
fn replace_silent_voter(view: &View) -> Option<Step> {
    // Skip a voter that shares its name with a learner. Either `replace_lost_disk` gives the vote to that learner, or
    // `drop_duplicate` removes the learner first.
    let old = view
        .voters()
        .find(|voter| voter.silence >= view.replace_after.max(STEADY_AFTER) && !view.shares_name(voter))?;
    let new = view.spares().find(|spare| spare.is_steady())?;
    Some(Step::Change { voters: view.exchange(old, new), remove: ids([]) })
}

/// Removes a learner that has a voter's name, if the voter has returned. For example, a node starts while its disk isn't mounted,
/// and joins as a new learner. Later it restarts with its disk, as the old voter.
///
/// If both are silent, the learner stays unless a spare is due to replace the voter. It may only have a full disk or a broken link,
/// and a node that was removed exits for good.
fn drop_duplicate(view: &View) -> Option<Step> {
    view.learners().find_map(|learner| {
        let voter = view.voters().find(|voter| voter.name == learner.name)?;
        let has_successor = voter.silence >= view.replace_after && view.spares().any(Member::is_steady);
        let is_gone = learner.silence >= GONE_AFTER && (voter.has_caught_up() || has_successor);
        let is_useless = is_gone || (learner.is_steady() && voter.is_steady());
        is_useless.then(|| Step::Change { voters: ids(view.voters()), remove: ids([learner]) })
    })
}

/// Returns the next step that removes the nodes with these names, or the reason why they must stay.
pub(super) fn remove(view: &View, names: &[String]) -> Result<Step, String> {
    let stays = |member: &&Member| !names.contains(&member.name);
    let remove = ids(view.members.iter().filter(|member| !stays(member)));
    let voters_before = view.voters().count();
    let mut voters: Vec<_> = view.voters().filter(stays).collect();
    let successors = ids(voters.iter().copied().filter(|voter| voter.has_caught_up()));
    // Spares that have caught up replace the removed voters. If one is still needed but is catching up, wait for it.
    let (ready, behind): (Vec<_>, Vec<_>) =
        view.spares().filter(stays).partition(|spare| spare.has_caught_up());
    voters.extend(ready.into_iter().take(voters_before - voters.len()));
    if voters.len() < voters_before
        && let Some(learner) = behind.iter().find(|learner| learner.silence < GONE_AFTER)
    {
        return Err(format!(
            "{} can't take a vote yet, because it hasn't caught up; try again later",
            learner.name
        ));
    }
    match voters.len() {
        0 => return Err("no voter would remain; start a new node first".to_owned()),
        2 => {
            return Err(
                "two voters would remain, and the cluster would stop if either fails; start a new node first"
                    .to_owned(),
            );
        }
        4 => {
            // Four voters survive only one failure, like three. So one becomes a learner: preferably one that is behind, and
            // never the leader.
            voters.sort_by_key(|voter| Reverse((voter.id == view.leader, voter.has_caught_up())));
            voters.pop();
        }
        _ => {}
    }
    let missing: Vec<_> =
        voters.iter().filter(|voter| !voter.has_caught_up()).map(|voter| voter.name.as_str()).collect();
    if missing.len() * 2 > voters.len() {
        return Err(format!(
            "the remaining voters would have no quorum; first start {}",
            missing.join(" or ")
        ));
    }
    // To remove the leader, first transfer the leadership to a remaining voter that has caught up. If there is none, change the
    // voters first; `next` then transfers the leadership to one of the new voters.
    if remove.contains(&view.leader) && !successors.is_empty() {
        return Ok(Step::MoveLeader(successors));
    }
    Ok(Step::Change { voters: ids(voters), remove })
}

/// Returns the step that makes a node the leader, or the reason why it can't lead.
pub(super) fn move_leader(view: &View, name: &str) -> Result<Step, String> {
    match view.voters().find(|voter| voter.name == name) {
        Some(voter) if voter.has_caught_up() => Ok(Step::MoveLeader(ids([voter]))),
        Some(_) => Err(format!("{name} is unreachable or hasn't caught up; choose another voter")),
        None => Err(format!("{name} is not a voter; choose one of {}", view.voter_names().join(", "))),
    }
}

fn ids<'a>(members: impl IntoIterator<Item = &'a Member>) -> BTreeSet<NodeId> {
    members.into_iter().map(|member| member.id).collect()
}

impl View {
    /// Returns whether a change has begun that [`next`] must finish first.
    pub(super) fn is_changing(&self) -> bool {
        finish_change(self).is_some()
    }

    pub(super) fn voter_names(&self) -> Vec<String> {
        self.voters().map(|voter| voter.name.clone()).collect()
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.votes)
    }

    fn learners(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.votes)
    }

    /// Returns the learners that may take the place of any voter.
    fn spares(&self) -> impl Iterator<Item = &Member> {
        self.learners().filter(|learner| !self.shares_name(learner))
    }

    fn shares_name(&self, member: &Member) -> bool {
        self.members.iter().any(|other| other.name == member.name && other.id != member.id)
    }

    /// Returns the voters with `new` in the place of `old`.
    fn exchange(&self, old: &Member, new: &Member) -> BTreeSet<NodeId> {
        ids(self.voters().filter(|voter| voter.id != old.id).chain([new]))
    }
}

impl Member {
    fn has_caught_up(&self) -> bool {
        self.caught_up_for.is_some()
    }

    fn is_steady(&self) -> bool {
        self.caught_up_for >= Some(STEADY_AFTER)
    }
}
