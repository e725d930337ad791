//! Tests `policy.rs`, which decides which members are voters. Read `view` first: it explains the notation of the cases.

use std::time::Duration;

use palisade_core::ids::NodeId;

use super::policy::{self, Member, STEADY_AFTER, Step, View};

/// Builds a view from a text of the form `VOTERS | LEARNERS`. The nodes get the IDs 1, 2, 3 and so on, and the first one leads.
/// For example, `a b c:3 | c` has three voters, of which `c` has been silent for 3 s, and a learner that is also named `c`.
///
/// A node has kept up with the log long enough to be promoted, unless a state follows its name:
///
/// - `new`: it has only just caught up
/// - `behind`: it responds, but hasn't caught up
/// - `leaving`: its removal has begun
/// - a number: it has been silent for so many seconds
fn view(text: &str) -> View {
    let (voters, learners) = text.split_once('|').unwrap_or((text, ""));
    let words = voters.split_whitespace().map(|word| (word, true));
    let words = words.chain(learners.split_whitespace().map(|word| (word, false)));
    let members = (1..).zip(words).map(|(id, (word, votes))| {
        let (name, state) = word.split_once(':').unwrap_or((word, ""));
        let caught_up_for = match state {
            "" | "leaving" => Some(STEADY_AFTER),
            "new" => Some(Duration::ZERO),
            _ => None,
        };
        let silence = Duration::from_secs(state.parse().unwrap_or(0));
        Member {
            id: NodeId(id),
            name: name.to_owned(),
            votes,
            is_leaving: state == "leaving",
            silence,
            caught_up_for,
        }
    });
    View {
        leader: NodeId(1),
        members: members.collect(),
        is_joint: false,
        replace_after: Duration::from_secs(600),
    }
}

/// Returns the step that sets these voters and removes these nodes, both given by their IDs.
fn change(voters: &[u64], remove: &[u64]) -> Step {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
    Step::Change { voters: ids(voters), remove: ids(remove) }
}

fn next(text: &str) -> Option<Step> {
    policy::next(&view(text))
}

fn remove(text: &str, names: &str) -> Result<Step, String> {
    policy::remove(&view(text), &names.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn a_new_leader_finishes_a_change() {
    assert_eq!(policy::next(&View { is_joint: true, ..view("a b d | c") }), Some(change(&[1, 2, 3], &[])));
    assert_eq!(next("a b d | c:leaving e"), Some(change(&[1, 2, 3], &[4])));
}

#[test]
fn a_leader_without_a_vote_moves_the_leadership_first() {
    let view = View { leader: NodeId(4), is_joint: true, ..view("a b:5 d | c:leaving") };
    assert_eq!(policy::next(&view), Some(Step::MoveLeader([NodeId(1), NodeId(3)].into())));
}

#[test]
fn a_learner_replaces_the_silent_voter_with_its_name() {
    assert_eq!(next("a b c:3 | c"), Some(change(&[1, 2, 4], &[3])));
    for unchanged in
        ["a b c | c:new", "a b c:2 | c", "a b c:3 | c:new", "a b c:3 | c:behind", "a b c:600 | c:behind d"]
    {
        assert_eq!(next(unchanged), None, "{unchanged}");
    }
    // The learner is removed if the voter with its name responds too, or if the learner has been silent for 10 s.
    assert_eq!(next("a b c | c"), Some(change(&[1, 2, 3], &[4])));
    assert_eq!(next("a b c | c:10"), Some(change(&[1, 2, 3], &[4])));
    assert_eq!(next("a b c:600 | c:10 d"), Some(change(&[1, 2, 3], &[4])), "the spare takes over");
    assert_eq!(next("a b c:600 | c:10"), None, "the only successor may just have a full disk");
}

#[test]
fn learners_are_promoted_in_pairs_up_to_five_voters() {
    assert_eq!(next("a | b c"), Some(change(&[1, 2, 3], &[])));
    assert_eq!(next("a b c | d e:behind f g"), Some(change(&[1, 2, 3, 4, 6], &[])));
    for unchanged in ["a | b", "a b c | d", "a b c | d e:new", "a b c:2 | c d", "a b c d e | f g"] {
        assert_eq!(next(unchanged), None, "{unchanged}");
    }
}

#[test]
fn a_spare_replaces_a_voter_after_a_long_silence() {
    // A spare is a learner whose name no other member has. The silent voter stays as a learner.
    assert_eq!(next("a b c:600 | d"), Some(change(&[1, 2, 4], &[])));
    for unchanged in ["a b c:599 | d", "a b c:600 | d:behind", "a b c:600", "a b c d:600 e:600"] {
        assert_eq!(next(unchanged), None, "{unchanged}");
    }
}

#[test]
fn a_removal_leaves_an_odd_number_of_voters() {
    assert_eq!(remove("a b c | d:600", "d"), Ok(change(&[1, 2, 3], &[4])));
    assert_eq!(remove("a b c:5 | d:new", "c"), Ok(change(&[1, 2, 4], &[3])));
    assert_eq!(remove("a b c d e", "d e"), Ok(change(&[1, 2, 3], &[4, 5])));
    assert_eq!(remove("a b:5 c d e", "e"), Ok(change(&[1, 3, 4], &[5])));
    assert_eq!(remove("a b c", "b c"), Ok(change(&[1], &[2, 3])));
}

#[test]
fn a_removal_that_endangers_the_quorum_is_refused() {
    for (members, names, reason) in [
        ("a b c:600", "c", "two voters"),
        ("a b c", "a b c", "no voter"),
        ("a b c d e | f:behind", "e", "f can't take a vote yet"),
        ("a b:5 c:5 d e", "d e", "first start b or c"),
    ] {
        assert!(remove(members, names).is_err_and(|why| why.contains(reason)), "{members} without {names}");
    }
}

#[test]
fn the_leadership_moves_before_the_leader_is_removed() {
    assert_eq!(remove("a b c:5 | d", "a"), Ok(Step::MoveLeader([NodeId(2)].into())));
    // No other voter can take over here, so the voters change first.
    assert_eq!(remove("a | b", "a"), Ok(change(&[2], &[1])));
}

#[test]
fn only_a_voter_that_has_caught_up_gets_the_leadership() {
    let view = view("a b c:behind | d");
    assert_eq!(policy::move_leader(&view, "b"), Ok(Step::MoveLeader([NodeId(2)].into())));
    assert!(["c", "d", "e"].iter().all(|name| policy::move_leader(&view, name).is_err()));
}
