//! Makes a leader without a majority fall silent, so that the followers which it still reaches can vote for another one.
//!
//! Each heartbeat keeps a follower from voting. If the leader reaches one follower of a connected majority, that majority would
//! never elect. So the leader sends no heartbeats for as long as an election takes, then tries again, and so on.
//!
//! openraft's `quorum_loss_probe_interval` does the same as soon as the leader's lease ends. Then a pause of a third of a second, or
//! a slow link, would cost an election. This module waits until the leader refuses requests anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::quorum::quorum_age;
use crate::replica::Leadership;
use crate::state_machine::Raft;
use crate::timeouts::Timeouts;

pub(super) struct Silence {
    pub(super) raft: Raft,
    pub(super) timeouts: Timeouts,
    /// Tells `confirm_leadership` not to send heartbeats of its own.
    pub(super) is_silent: Arc<AtomicBool>,
    /// Pauses the backlog of lagging followers, from the first silence until a majority responds again. It stays set between two
    /// silences, because megabytes of entries can be in flight, and would keep arriving during the next one.
    pub(super) is_cut_off: watch::Sender<bool>,
}

impl Silence {
    /// Runs until the replica stops.
    pub(super) async fn run(self, mut leadership: watch::Receiver<Leadership>) {
        while leadership.wait_for(|now| now.leads).await.is_ok() {
            let term = leadership.borrow().term;
            tokio::select! {
                biased;
                _ = leadership.wait_for(|now| !now.leads || now.term != term) => {}
                () = self.while_leading() => {}
            }
            self.set_silent(false);
            self.is_cut_off.send_replace(false);
        }
    }

    async fn while_leading(&self) {
        let timeout = self.timeouts.election_max * 2;
        let mut wait = timeout;
        loop {
            sleep(wait).await;
            wait = timeout.saturating_sub(self.quorum_age());
            if !wait.is_zero() {
                self.is_cut_off.send_replace(false);
                continue;
            }
            // This process may only have been paused, so the followers get time to respond.
            sleep(self.timeouts.election_min).await;
            if self.quorum_age() >= timeout {
                self.is_cut_off.send_replace(true);
                self.set_silent(true);
                sleep(self.length()).await;
                self.set_silent(false);
                wait = timeout;
            }
        }
    }

    /// Returns how long a follower may need to leave this leader: its lease, its random wait, and a round trip each for the
    /// pre-votes and the votes. A round trip can take almost `election_min`, and a heartbeat during it would cancel the election.
    fn length(&self) -> Duration {
        (self.timeouts.election_max + self.timeouts.election_min) * 2
    }

    fn quorum_age(&self) -> Duration {
        quorum_age(&self.raft).unwrap_or(Duration::MAX)
    }

    fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
        self.raft.runtime_config().heartbeat(!is_silent);
    }
}
