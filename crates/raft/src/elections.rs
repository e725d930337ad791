//! Lets an election finish, also if it takes longer than the timeout that starts the next one.
//!
//! Each election begins with pre-votes, except for a transfer of the leadership. So this module only holds pre-votes back, which
//! can delay an election, but never makes one unsafe. It has three rules:
//!
//! - A node that has just flushed a vote neither requests nor grants pre-votes. The winner needs another flush before it can
//!   tell the others, so with slow disks they would replace it again and again.
//! - If the requests of two nodes cross, only one of them is granted. Otherwise both would vote for themselves, which on a slow
//!   link happens in most rounds.
//! - A leader that hands over requests none for a while. Otherwise it could win again, although it is unfit or stops.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::timeouts::Timeouts;
use crate::types::{LogId, Types};

/// A leader that hands over leaves the others this many times `election_max` to elect one of themselves.
const HANDOVER_TIMEOUTS: u32 = 6;

/// Of two nodes, the one with the higher rank should lead: it has the longer log, or else the lower ID.
type Rank = (Option<LogId>, Reverse<u64>);

pub(crate) struct Elections {
    timeouts: Timeouts,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The end of the time after this node's latest vote.
    quiet_until: Option<Instant>,
    /// The term that this node has handed over, and when it may compete for the next one.
    handover: Option<(u64, Instant)>,
    /// This node's latest request to each node that hasn't answered it: when it was sent, and with which rank.
    unanswered: BTreeMap<u64, (Instant, Rank)>,
}

impl State {
    fn is_quiet(&self) -> bool {
        self.quiet_until.is_some_and(|until| Instant::now() < until)
    }
}

fn rank_of(request: &VoteRequest<Types>) -> Rank {
    (request.last_log_id, Reverse(request.vote.leader_id.voted_for))
}

impl Elections {
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        Self { timeouts, state: Mutex::default() }
    }

    /// Notes that this node has just stored a vote, which took the time `flush`.
    pub(crate) fn note_vote(&self, flush: Duration) {
        // With a fast disk, this ends before the shortest timeout. The limit is for a disk that has hung.
        let quiet = (flush * 2 + self.timeouts.election_min / 2).min(self.timeouts.stalled());
        self.state.lock().quiet_until = Some(Instant::now() + quiet);
    }

    /// Notes that this node begins to hand over the leadership of `term`.
    pub(crate) fn note_handover(&self, term: u64) {
        let until = Instant::now() + self.timeouts.election_max * HANDOVER_TIMEOUTS;
        self.state.lock().handover = Some((term, until));
    }

    /// Returns the time to pass to `end_request`, or `None` if this node must not ask for the pre-vote.
    pub(crate) fn begin_request(&self, to: u64, request: &VoteRequest<Types>) -> Option<Instant> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let hands_over = state
            .handover
            .is_some_and(|(term, until)| request.vote.leader_id.term == term + 1 && now < until);
        if hands_over || state.is_quiet() {
            return None;
        }
        state.unanswered.insert(to, (now, rank_of(request)));
        Some(now)
    }

    pub(crate) fn end_request(&self, to: u64, sent: Instant) {
        self.state.lock().unanswered.retain(|node, (at, _)| (*node, *at) != (to, sent));
    }

    /// Returns whether this node may grant a pre-vote that openraft would grant.
    pub(crate) fn may_grant(&self, request: &VoteRequest<Types>) -> bool {
        let state = self.state.lock();
        // An older request may be lost, and must not block the other node.
        let outranks = |(sent, rank): &(Instant, Rank)| {
            sent.elapsed() < self.timeouts.election_min && *rank > rank_of(request)
        };
        !state.is_quiet() && !state.unanswered.get(&request.vote.leader_id.voted_for).is_some_and(outranks)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::types::{Vote, log_id};

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn elections() -> Elections {
        Elections::new(Timeouts { election_min: ms(150), election_max: ms(300) })
    }

    /// Returns the request of a node for term 5.
    fn request(node: u64, last: u64) -> VoteRequest<Types> {
        VoteRequest::new(Vote::new(5, node), Some(log_id(4, last)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_vote_holds_pre_votes_back_for_a_limited_time() {
        for (flush, quiet) in [(2, 79), (400, 875), (60_000, 1_500)] {
            let elections = elections();
            elections.note_vote(ms(flush));
            advance(ms(quiet - 1)).await;
            assert!(!elections.may_grant(&request(1, 9)));
            assert_eq!(elections.begin_request(1, &request(2, 9)), None);
            advance(ms(1)).await;
            assert!(elections.may_grant(&request(1, 9)));
            assert!(elections.begin_request(1, &request(2, 9)).is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_crossing_requests_exactly_one_is_granted() {
        for (last_of_2, winner) in [(9, 1), (10, 2)] {
            let (first, second) = (elections(), elections());
            let sent = first.begin_request(2, &request(1, 9)).expect("nothing holds it back");
            second.begin_request(1, &request(2, last_of_2));
            assert_eq!(second.may_grant(&request(1, 9)), winner == 1);
            assert_eq!(first.may_grant(&request(2, last_of_2)), winner == 2);

            first.end_request(2, sent);
            assert!(first.may_grant(&request(2, last_of_2)), "its request has been answered");
            advance(ms(150)).await;
            assert!(second.may_grant(&request(1, 9)), "its request is lost");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_hands_over_competes_only_later() {
        let elections = elections();
        elections.note_handover(3);
        assert!(elections.begin_request(1, &request(2, 9)).is_some(), "another node has led since");
        elections.note_handover(4);
        assert_eq!(elections.begin_request(1, &request(2, 9)), None);
        assert!(elections.may_grant(&request(3, 9)));
        advance(ms(1_800)).await;
        assert!(elections.begin_request(1, &request(2, 9)).is_some());
    }
}
