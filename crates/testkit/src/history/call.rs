//! The calls of a history. Tests of real processes write them as JSON, with times in nanoseconds.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

/// A call of a client, including all its repetitions.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    pub client: String,
    /// A time before the client sent the call.
    #[serde(deserialize_with = "nanoseconds")]
    pub start: Duration,
    /// A time after the client received the reply, or gave up.
    #[serde(deserialize_with = "nanoseconds")]
    pub end: Duration,
    pub told: Told,
}

/// A slot of a lock, and the token of a holder. Shared holders whose holds overlap have the same one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Hold {
    pub lock: String,
    pub slot: u32,
    pub token: u64,
}

/// What a client was told.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Told {
    /// A new acquire request got this slot.
    Granted {
        hold: Hold,
        shared: bool,
        /// The checkpoint of the slot, which is empty if there is none. `None` if the client doesn't report it.
        checkpoint: Option<String>,
    },
    /// A request that doesn't wait was refused, because the lock was held, waited for, or in lock-delay.
    Busy {
        lock: String,
    },
    /// From `start` to `end`, the local lease allowed the client to work.
    Used {
        hold: Hold,
        shared: bool,
    },
    /// The cluster has confirmed this hold, and renewed its session.
    Renewed {
        hold: Hold,
        ttl_ms: u64,
    },
    Saved {
        hold: Hold,
        checkpoint: String,
    },
    Released {
        hold: Hold,
    },
    /// A read found these tokens in the slots of a lock, in the order of the slots.
    Holders {
        lock: String,
        tokens: Vec<u64>,
    },
    /// The result of the check of an exclusive hold.
    Checked {
        hold: Hold,
        is_current: bool,
    },
    /// A watch of all locks moved from the position `after` to `up_to`. Positions include the token base.
    Watched {
        after: u64,
        up_to: u64,
        events: Vec<WatchedEvent>,
    },
    /// A watch of all locks returned their state at this position.
    Snapshot {
        position: u64,
        holds: Vec<Hold>,
    },
    /// An admin asked to break this hold, or to end the session of one of its holders. If `is_confirmed` is false, the outcome
    /// is unknown.
    Revoked {
        hold: Hold,
        is_confirmed: bool,
    },
    /// A write to a resource that checks tokens.
    Wrote {
        hold: Hold,
        accepted: bool,
    },
    /// The call has failed or timed out. It may take effect at any later time, or never.
    Unknown {
        call: String,
    },
}

/// The start or the end of a hold.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct WatchedEvent {
    /// The log index plus the token base.
    pub position: u64,
    pub hold: Hold,
    pub is_grant: bool,
}

impl Told {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Granted { shared: true, .. } => "granted, shared",
            Self::Granted { checkpoint: Some(text), .. } if !text.is_empty() => "granted, with a checkpoint",
            Self::Granted { .. } => "granted",
            Self::Busy { .. } => "busy",
            Self::Used { .. } => "used",
            Self::Renewed { .. } => "renewed",
            Self::Saved { .. } => "saved",
            Self::Released { .. } => "released",
            Self::Holders { .. } => "holders",
            Self::Checked { is_current: true, .. } => "current",
            Self::Checked { is_current: false, .. } => "not current",
            Self::Watched { .. } => "watched",
            Self::Snapshot { .. } => "snapshot",
            Self::Revoked { .. } => "revoked",
            Self::Wrote { accepted: true, .. } => "write accepted",
            Self::Wrote { accepted: false, .. } => "write rejected",
            Self::Unknown { .. } => "unknown",
        }
    }
}

fn nanoseconds<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    u64::deserialize(from).map(Duration::from_nanos)
}
