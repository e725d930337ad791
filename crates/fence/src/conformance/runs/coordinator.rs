//! A model of the cluster for the randomized tests. It has one lock with a queue, and sessions whose leases expire in simulated
//! time. It has no lock-delay, so late writes of earlier holders are frequent.

use std::collections::{BTreeMap, VecDeque};

use palisade_core::token::Token;

/// The lease of every session, in ms.
pub(super) const TTL: u64 = 10_000;

#[derive(Default)]
pub(super) struct Coordinator {
    /// The last number that was used as a session ID or as a token. Both come from this counter, like log indexes in a real
    /// cluster.
    last_number: u64,
    /// The live sessions in queue order, each with the time of its last keepalive in ms. The first one holds the lock.
    queue: VecDeque<(u64, u64)>,
    /// The tokens of all grants, including those of ended sessions. Their holders may not know yet that the session has ended.
    granted: BTreeMap<u64, Token>,
}

impl Coordinator {
    /// Opens a session that waits for the lock, and returns its number.
    pub(super) fn open_session(&mut self, now: u64) -> u64 {
        self.last_number += 1;
        let session = self.last_number;
        self.queue.push_back((session, now));
        self.grant();
        session
    }

    /// Returns the token of a session, if it was granted the lock.
    pub(super) fn granted(&self, session: u64) -> Option<Token> {
        self.granted.get(&session).copied()
    }

    /// Renews the lease. Returns false if the session has ended.
    pub(super) fn keep_alive(&mut self, session: u64, now: u64) -> bool {
        let found = self.queue.iter_mut().find(|(alive, _)| *alive == session);
        found.map(|(_, last)| *last = now).is_some()
    }

    pub(super) fn close_session(&mut self, session: u64) {
        self.queue.retain(|(alive, _)| *alive != session);
        self.grant();
    }

    /// Ends the sessions whose lease has expired.
    pub(super) fn expire(&mut self, now: u64) {
        self.queue.retain(|(_, last)| now <= last + TTL);
        self.grant();
    }

    /// Grants the lock to the first session under a new token, if it doesn't have it yet.
    fn grant(&mut self) {
        if let Some((first, _)) = self.queue.front()
            && !self.granted.contains_key(first)
        {
            self.last_number += 1;
            self.granted.insert(*first, Token::new(self.last_number).expect("a number above 0 is a token"));
        }
    }
}
