//! Decides whether an unfit leader hands over, and to which nodes. Each reason has its own limit and its own successors:
//!
//! - A leader that can't store or send its entries hands over once in a term, to voters that can be elected without it.
//! - A leader that is too far from a majority hands over once in a term, to voters that are near one.
//! - A leader whose log is full hands over once in a term, if a majority of the voters still has room.
//! - A leader that is often paused hands over to voters that respond *evenly*, that is, with nearly constant latency. Nodes that are
//!   equally slow respond unevenly, so they don't pass the leadership back and forth. Also, each node does this at most once within
//!   [`PAUSED_INTERVAL_MIN`].

use std::time::Duration;

use palisade_core::ids::Term;
use palisade_host::Moment;
use parking_lot::Mutex;

use super::successors;
use crate::node_state::NodeState;

/// The shortest time between two handovers of a node that is often paused. If the node is elected again during this time, it stays
/// the leader even if it is slow.
const PAUSED_INTERVAL_MIN: Duration = Duration::from_secs(300);
/// The transfer of the leadership is given up after this time.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

/// Why a leader should give up the leadership.
#[derive(Clone, Copy)]
pub(super) enum Unfit {
    /// Its entries aren't committed, or its own disk doesn't store them.
    Stuck { term: Term, waits_for_disk: bool },
    /// Its round trip to a majority is too long for the election timeouts.
    Distant { term: Term },
    /// Its log stays at the size limit, so it refuses new work.
    LogFull { term: Term },
    /// It has lost this share of its time, because it was suspended or got no CPU time.
    OftenPaused { lost_percent: u128 },
}

/// The earlier handovers of this node.
#[derive(Default)]
struct Record {
    stuck_in: Option<Term>,
    paused_at: Option<Moment>,
}

impl Record {
    fn allows(&self, reason: Unfit, now: Moment) -> bool {
        match reason {
            Unfit::Stuck { term, .. } | Unfit::Distant { term } | Unfit::LogFull { term } => {
                self.stuck_in != Some(term)
            }
            Unfit::OftenPaused { .. } => self.paused_at.is_none_or(|at| now.since(at) >= PAUSED_INTERVAL_MIN),
        }
    }

    fn add(&mut self, reason: Unfit, now: Moment) {
        match reason {
            Unfit::Stuck { term, .. } | Unfit::Distant { term } | Unfit::LogFull { term } => {
                self.stuck_in = Some(term)
            }
            Unfit::OftenPaused { .. } => self.paused_at = Some(now),
        }
    }
}

#[derive(Default)]
pub(super) struct Handovers(Mutex<Record>);

impl Handovers {
    /// Transfers the leadership, unless the limit for this reason is reached or no node could do better.
    pub(super) async fn hand_over(&self, state: &NodeState, reason: Unfit) {
        let clock = &state.host.clock;
        if !self.0.lock().allows(reason, clock.now()) {
            return;
        }
        let successors = match reason {
            Unfit::Stuck { .. } => successors::electable(state).await,
            Unfit::Distant { .. } => successors::near_a_majority(state).await,
            Unfit::LogFull { .. } => successors::with_room(state).await,
            Unfit::OftenPaused { .. } => successors::responsive(state).await,
        };
        if successors.is_empty() {
            // A stuck leader gets here four times a second, and `stall` has already warned.
            if let Unfit::OftenPaused { lost_percent } = reason {
                tracing::warn!(
                    lost_percent,
                    "this leader is often paused, but no other node is consistently responsive"
                );
            }
            return;
        }
        log_transfer(reason);
        self.0.lock().add(reason, clock.now());
        // If the successor lacks entries, it refuses. But this leader sends no more heartbeats, so an election follows.
        state.replica.transfer_leadership_to(successors, state.replica.stretch(TRANSFER_WAIT)).await;
    }
}

fn log_transfer(reason: Unfit) {
    match reason {
        Unfit::Stuck { waits_for_disk, .. } => tracing::warn!(
            waits_for_disk,
            "this leader can't store or send its entries; transferring the leadership"
        ),
        Unfit::Distant { .. } => tracing::warn!("this leader has slow links; transferring the leadership"),
        Unfit::LogFull { .. } => tracing::warn!("this leader's log is full; transferring the leadership"),
        Unfit::OftenPaused { lost_percent } => {
            tracing::warn!(lost_percent, "this leader is often paused; transferring the leadership")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSED: Unfit = Unfit::OftenPaused { lost_percent: 80 };

    fn stuck_in(term: u64) -> Unfit {
        Unfit::Stuck { term: Term(term), waits_for_disk: false }
    }

    #[test]
    fn a_node_waits_before_it_transfers_again() {
        let start = Moment::from_nanos(1);
        let mut record = Record::default();
        assert!(record.allows(PAUSED, start));
        record.add(PAUSED, start);
        assert!(!record.allows(PAUSED, start + Duration::from_secs(60)));
        assert!(record.allows(PAUSED, start + PAUSED_INTERVAL_MIN));
        assert!(record.allows(stuck_in(7), start), "a stuck leader must not wait for minutes");
    }

    #[test]
    fn a_stuck_leader_hands_over_once_in_each_term() {
        let start = Moment::from_nanos(1);
        let mut record = Record::default();
        record.add(stuck_in(7), start);
        assert!(!record.allows(stuck_in(7), start + PAUSED_INTERVAL_MIN));
        assert!(record.allows(stuck_in(8), start));
    }
}
