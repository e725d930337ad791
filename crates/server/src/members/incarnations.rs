//! Decides which side stops if nodes of two incarnations of a cluster meet (docs/internals/spec.md, section 11).
//!
//! A later incarnation is either a recovery, and then the nodes of the earlier one must stop. Or it is the mistake of one node that
//! has lost its data, and then the earlier one has the only good data.

use palisade_core::ids::WallTime;
use palisade_proto::raft::v1::IdentifyResponse;

use super::error::JoinError;

/// Fails if this node must stop because of `other`, which has another token base. `has_quorum` says
/// whether this node is in contact with a leader that has a majority, and `is_member` whether `other` has the address of a member.
pub(super) fn check(
    own: &IdentifyResponse,
    has_quorum: bool,
    is_member: bool,
    other: &IdentifyResponse,
) -> Result<(), JoinError> {
    if own.cluster_id != other.cluster_id {
        return Ok(());
    }
    let (peer, ours, theirs) =
        (other.node_name.clone(), WallTime(own.token_base), WallTime(other.token_base));
    if theirs < ours {
        let is_mistake =
            own.voters.len() == 1 && other.has_majority && other.voters.contains(&own.peer_address);
        return if is_mistake { Err(JoinError::SecondCluster { peer }) } else { Ok(()) };
    }
    let voters = &other.voters;
    let has_taken_majority =
        own.voters.iter().filter(|voter| voters.contains(voter)).count() * 2 > own.voters.len();
    // A machine that was removed from the cluster may have bootstrapped a new one by mistake, so only members count.
    if is_member && (has_taken_majority || (!has_quorum && voters.len() != 1)) {
        return Err(JoinError::OldIncarnation { peer, ours, theirs });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter of `voters` is an address.
    fn node(address: &str, token_base: u64, voters: &str) -> IdentifyResponse {
        let voters = voters.chars().map(String::from).collect();
        IdentifyResponse {
            peer_address: address.to_owned(),
            token_base,
            voters,
            ..IdentifyResponse::default()
        }
    }

    #[test]
    fn a_minority_does_not_stop_the_earlier_cluster() {
        let stops = |has_quorum, voters| {
            check(&node("b", 1, "abc"), has_quorum, true, &node("a", 2, voters)).is_err()
        };
        assert!(!stops(true, "a") && !stops(true, "axy"));
        assert!(!stops(false, "a"), "a voter that restarts has no quorum yet");
        assert!(stops(false, "axy") && stops(true, "abc"), "the cluster was recovered");
    }

    #[test]
    fn a_lone_node_gives_way_only_to_a_working_cluster_that_misses_it() {
        let stops = |own, has_majority, voters| {
            check(&node("a", 2, own), true, false, &IdentifyResponse { has_majority, ..node("b", 1, voters) })
                .is_err()
        };
        assert!(stops("a", true, "abc"));
        assert!(!stops("a", false, "abc") && !stops("a", true, "bcd") && !stops("axy", true, "abc"));
    }
}
