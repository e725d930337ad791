//! The recorded events of `palisade demo`, from which the text, the picture and the JSON output are made.
//!
//! In the demo, worker A is frozen until it loses the lock to worker B, and then writes to a file once more. A `Round` is one run
//! of this scenario, with or without a token check. A `Recording` has all rounds. Whether a round counts as corrupt depends only
//! on the final content of the file.

use std::time::Duration;

/// The settings of the demo, and the events of all its rounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Recording {
    pub(super) lock: String,
    /// The name of the node that is the Raft leader.
    pub(super) leader: String,
    pub(super) term: u64,
    pub(super) ttl: Duration,
    /// Minimum time for which worker A was frozen.
    pub(super) pause: Duration,
    pub(super) rounds: Vec<Round>,
}

/// Whether the file checks tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fencing {
    Unfenced,
    Fenced,
}

/// The events of one round, and the file that they led to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) fencing: Fencing,
    pub(super) events: Vec<Event>,
    /// The content of the file at the end.
    pub(super) lines: Vec<Line>,
}

/// Returns the last digits of a token, which are enough to tell the tokens of the demo apart.
pub(super) fn short(token: u64) -> String {
    format!("…{}", token % 100_000)
}

/// A line of the file, with the token under which it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) token: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    /// Time since worker A requested the lock.
    pub(super) at: Duration,
    pub(super) who: Actor,
    pub(super) what: EventKind,
}

/// The participant that caused an event. `Server` is the Palisade cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Actor {
    A,
    B,
    Server,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    Acquired {
        token: u64,
    },
    /// The worker waits for the lock.
    Queued,
    /// SIGSTOP stopped the worker.
    Stopped,
    /// SIGCONT was sent.
    Continued,
    /// The cluster ended the session of the worker, which lost the lock.
    Expired {
        token: u64,
    },
    /// The worker raised the resource's high-water mark, so that it can read without missing a late write.
    Claimed {
        /// The new high-water mark.
        lowest_accepted: u64,
    },
    /// The worker skipped the claim, because the file doesn't check tokens and so has no high-water mark.
    NothingToClaim,
    Wrote {
        text: String,
        token: u64,
        /// The resource's high-water mark afterwards. `None` if the resource doesn't check tokens.
        lowest_accepted: Option<u64>,
        /// Whether the cluster had granted a newer token before.
        stale: bool,
    },
    /// The resource rejected the write.
    Refused {
        text: String,
        token: u64,
        /// The resource's high-water mark, which is above `token`.
        lowest_accepted: u64,
    },
    /// The worker tried to release a lock that it had lost.
    ReleaseRefused {
        reason: String,
        /// The token of the holder that has the lock now, if it is known.
        superseded_by: Option<u64>,
    },
    /// The holder of the lock at the end.
    StillHeld {
        by: Actor,
        token: u64,
    },
}

impl Fencing {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Unfenced => "unfenced",
            Self::Fenced => "fenced",
        }
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Unfenced => "the file doesn't check tokens",
            Self::Fenced => "the file checks tokens",
        }
    }
}

impl Actor {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::B => "B",
            Self::Server => "lock server",
        }
    }
}

impl Line {
    /// Returns the line as it is in the file, without the line break.
    pub(super) fn encode(text: &str, token: u64) -> String {
        format!("{text} token={token}")
    }

    /// Returns `None` for a line with another format.
    pub(super) fn decode(line: &str) -> Option<Self> {
        let (text, token) = line.split_once(" token=")?;
        Some(Self { text: text.to_owned(), token: token.parse().ok()? })
    }
}

impl Round {
    /// Returns whether an older token follows a newer one in the file. Fencing prevents that (docs/internals/spec.md, section 15,
    /// invariant 9).
    pub(super) fn is_corrupt(&self) -> bool {
        self.lines.windows(2).any(|pair| pair[1].token < pair[0].token)
    }

    pub(super) fn grants(&self) -> usize {
        self.count(|what| matches!(what, EventKind::Acquired { .. }))
    }

    /// Returns the number of leases that expired.
    pub(super) fn expiries(&self) -> usize {
        self.count(|what| matches!(what, EventKind::Expired { .. }))
    }

    pub(super) fn stale_refused(&self) -> bool {
        self.count(|what| matches!(what, EventKind::Refused { .. })) > 0
    }

    /// Returns the time of the first event of this kind.
    pub(super) fn when(&self, which: impl Fn(&EventKind) -> bool) -> Option<Duration> {
        self.events.iter().find(|event| which(&event.what)).map(|event| event.at)
    }

    /// Returns when this worker got the lock, and its token.
    pub(super) fn granted(&self, who: Actor) -> Option<(Duration, u64)> {
        let granted = self.events.iter().filter(|event| event.who == who);
        granted
            .filter_map(|event| match event.what {
                EventKind::Acquired { token } => Some((event.at, token)),
                _ => None,
            })
            .next()
    }

    fn count(&self, which: impl Fn(&EventKind) -> bool) -> usize {
        self.events.iter().filter(|event| which(&event.what)).count()
    }

    /// Returns an error unless the round had the expected result. Without a token check, the late write must corrupt the
    /// file. With the check, the write must be rejected.
    pub(super) fn check(&self) -> Result<(), String> {
        match (self.fencing, self.stale_refused(), self.is_corrupt()) {
            (Fencing::Fenced, true, false) | (Fencing::Unfenced, false, true) => Ok(()),
            (Fencing::Fenced, _, true) => {
                Err("the file accepted a stale write although it checks tokens".to_owned())
            }
            (Fencing::Fenced, false, false) => {
                Err("the late write never reached the file that checks tokens".to_owned())
            }
            (Fencing::Unfenced, _, _) => {
                Err("the late write didn't corrupt the file that doesn't check tokens".to_owned())
            }
        }
    }
}

impl Recording {
    /// Returns the error of the first round that didn't have the expected result.
    pub(super) fn check(&self) -> Result<(), String> {
        self.rounds.iter().try_for_each(Round::check)
    }
}

#[cfg(test)]
pub(super) mod tests;
