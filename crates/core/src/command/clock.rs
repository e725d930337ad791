//! Commands for leases and deadlines, which the leader proposes.
//!
//! All except `RecordKeepalives` name the lease epoch and the entry that they are based on. If either is outdated, the
//! command has no effect. The lease epoch identifies the leader that measured the time.

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, LogIndex, Millis, RequestNumber, SessionId};

/// A session whose lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub session: SessionId,
    /// The session's last command that the leader had applied. After a later command, the session doesn't expire.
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

/// Expires a session like `ExpireSessions`, but its locks that were granted without the client's knowledge are free
/// immediately. Nobody can have used them, so they need no lock-delay.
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
    /// The time for the next progress report, which is the progress timeout. The first report must also arrive within
    /// the maximum hold time.
    Progress {
        /// The last progress report that the leader had applied, or `None` if there was none. If a later
        /// report exists, the hold continues.
        report: Option<LogIndex>,
    },
}

/// Records keepalives of sessions whose TTL is longer than a minute.
///
/// A new leader then knows how much of these long leases has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordKeepalives {
    pub sessions: Vec<SessionId>,
}

/// Counts one minute of the leader's time. A new leader uses the count to find out how much of a long lease has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick {
    pub epoch: LogIndex,
    /// The previous tick of this leader, or `None` for its first one. So a repeated command
    /// doesn't count twice.
    pub previous: Option<LogIndex>,
}
