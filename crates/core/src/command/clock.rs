//! Commands for leases and deadlines, which the leader proposes.
//!
//! The lock table reads no clock. The leader measures the time, and proposes one of these commands when a time has
//! passed. The command can be outdated when it is applied: another leader may have taken over, or the client may have
//! sent a request in the meantime.
//!
//! So all commands except `RecordKeepalives` name the lease epoch (`epoch`), which identifies the leader that measured
//! the time. They also name the log entry that the leader's decision was based on. If either is outdated, the command
//! has no effect.

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, LogIndex, Millis, RequestNumber, SessionId};

/// A session whose lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub session: SessionId,
    /// The entry of the session's last command, as the leader knew it when the lease ended. If a later command of the
    /// session is applied before the expiry, it renews the lease, and the session doesn't expire.
    pub last_command: LogIndex,
    /// The time since the session's last renewal, for the history. `None` if this leader has received none.
    pub silence: Option<Millis>,
}

impl Expiry {
    /// Returns an expiry without the time of the last renewal.
    pub fn new(session: SessionId, last_command: LogIndex) -> Self {
        Self { session, last_command, silence: None }
    }
}

/// Expires a session like `ExpireSessions`, but frees some of its locks without a lock-delay: those whose grant was
/// never sent to the client. The client doesn't know that it holds them, so it can't have used them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireUnnotified {
    pub epoch: LogIndex,
    pub expiry: Expiry,
    /// The acquisitions whose grant was never sent to the client.
    pub unnotified: Vec<RequestNumber>,
}

/// Ends a hold that missed its own deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndOverdue {
    pub epoch: LogIndex,
    pub acquisition: AcquisitionId,
    /// The entry that granted the locks.
    pub grant: LogIndex,
    pub missed: MissedDeadline,
}

/// The deadline that was missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissedDeadline {
    /// The maximum hold time.
    HoldMax,
    /// The deadline for the next progress report. Each report must arrive within the progress timeout, if there is one.
    ///
    /// The first report must also arrive within the maximum hold time, counted from the grant. The `HoldMax` deadline
    /// starts only with that report, so a holder that never reports could otherwise keep its locks forever.
    Progress {
        /// The last progress report that the leader had applied, or `None` if there was none. If a later
        /// report exists, the hold continues.
        report: Option<LogIndex>,
    },
}

/// Records keepalives of sessions whose TTL is longer than a minute. Other keepalives don't go through the log.
///
/// A new leader starts short leases again in full. For a lease of 24 h, that would keep a dead holder's locks for too
/// long. So the table stores the number of `Tick` commands at the last keepalive. From the ticks since then, a new
/// leader knows how many minutes of the lease have passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordKeepalives {
    pub sessions: Vec<SessionId>,
}

/// Counts one minute of the leader's time. A new leader uses the count to find out how much of a long lease has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick {
    pub epoch: LogIndex,
    /// The entry of this leader's previous tick, or `None` for its first one. The command has no effect unless that is
    /// the last tick in the table, so a repeated command doesn't count twice.
    pub previous: Option<LogIndex>,
}
