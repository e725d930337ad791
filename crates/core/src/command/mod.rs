//! The commands of the replicated log.
//!
//! [`Envelope`] is one log entry, and [`Command`] lists all commands. The commands' structs are in `holder.rs` (lock
//! holders), `admin.rs` (admins), `clock.rs` (leases and deadlines), `access.rs` (principals), `restore.rs` (backups) and
//! this file. The *lease clock* is the part of the leader that measures leases and timeouts.
//!
//! The encoding identifies enum variants by their position, so new variants go to the end of their enum.
//! `LockTable::apply` reads neither a clock nor node settings. The node that proposes a command fills in all limits,
//! defaults and times (docs/internals/spec.md, section 3).

mod access;
mod admin;
mod clock;
mod holder;
mod restore;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::Caller;
use crate::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis,
    NodeId, NodeName, Principal, SessionId, Slot, Term, WallTime,
};
use crate::limits::Limits;
use crate::reports::ReportChanges;
use crate::token::TokenBase;

pub use self::access::{AccessChange, ChangeAccess, NewCredential, NewLimits};
pub use self::admin::{
    BreakLock, ConfirmFloor, EndSession, SetCapacity, SetDelayRule, SetLimits, SetVersion,
};
pub use self::clock::{EndOverdue, ExpireUnnotified, Expiry, MissedDeadline, RecordKeepalives, Tick};
pub use self::holder::{
    Acquire, AcquirePart, Cancel, HoldOptions, LockDelay, Release, ReportProgress, SetCheckpoint,
    SetMetadata, Wait,
};
pub use self::restore::{BackupItem, ItemName, ItemValue, JobPart, JobState, Restore};

/// One entry of the log. The codec writes a format version before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The wall clock time of the node that proposed the entry. Leases and lock-delays don't depend on it.
    pub wall: WallTime,
    /// The node that proposed the entry.
    pub node: NodeId,
    pub command: Command,
    /// The client that sent the command. `None` for the commands of the cluster itself, which need no right.
    pub caller: Option<Caller>,
}

/// A change of the lock table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates the cluster. It is the first command in the log, and a second one has no effect.
    Bootstrap(Bootstrap),
    /// The first command of each new leader. It starts a new lease epoch.
    LeaderReady(LeaderReady),
    /// Adds, changes or removes a principal. An admin command.
    ChangeAccess(ChangeAccess),
    /// Raises the cluster version.
    SetVersion(SetVersion),
    /// Opens a session, or returns the one that was opened with the same key.
    OpenSession(OpenSession),
    /// Ends a session and releases its locks, without a lock-delay.
    CloseSession(CloseSession),
    /// Closes the session that has this session key, and prevents the key from opening another one.
    RetireKey(RetireKey),
    /// Ends sessions whose leases have expired. Proposed by the lease clock.
    ExpireSessions(ExpireSessions),
    /// Records keepalives of sessions with long leases, so that a new leader needn't start these leases again in full.
    RecordKeepalives(RecordKeepalives),
    /// Records that another minute has passed. From this count, a new leader knows how much of a long lease is left.
    /// Proposed by the lease clock.
    Tick(Tick),
    /// Requests one or more locks.
    Acquire(Acquire),
    /// Releases locks of an acquisition.
    Release(Release),
    /// Ends an acquisition, whether it waits, holds, or hasn't arrived yet.
    Cancel(Cancel),
    /// Replaces the metadata of a holder, which others can read.
    SetMetadata(SetMetadata),
    /// Replaces the checkpoint of a slot, which the next holder gets.
    SetCheckpoint(SetCheckpoint),
    /// Reports that the holder's work is moving.
    ReportProgress(ReportProgress),
    /// Ends a wait whose timeout has passed. Proposed by the lease clock.
    EndWait(EndWait),
    /// Ends a hold that missed its own deadline. Proposed by the lease clock.
    EndOverdue(EndOverdue),
    /// Ends a lock-delay. Proposed by the lease clock.
    EndLockDelay(EndLockDelay),
    /// Confirms that a resource rejects old tokens, which can end a lock-delay early.
    ConfirmFloor(ConfirmFloor),
    /// Takes a slot away from its holders. An admin command.
    BreakLock(BreakLock),
    /// Ends a session. An admin command.
    EndSession(EndSession),
    /// Sets the capacity of a lock that is in use. An admin command.
    SetCapacity(SetCapacity),
    /// Limits the lock-delays that holders can choose for a prefix. An admin command.
    SetDelayRule(SetDelayRule),
    /// Replaces all limits. An admin command.
    SetLimits(SetLimits),
    /// Expires a session, without a lock-delay for the grants that were never sent to its client. Proposed by the lease
    /// clock.
    ExpireUnnotified(ExpireUnnotified),
    /// Restores items of a backup. An admin command.
    Restore(Restore),
    /// Stores the statistics of accepted and rejected writes that resources have reported. Proposed by the leader.
    RecordReports(RecordReports),
    /// Like `OpenSession`, but it also accepts a retired key. No node proposes it, but stored logs contain it. Needs
    /// [`ClusterVersion::REOPENS_SESSIONS`].
    ReopenSession(OpenSession),
    /// Moves the table's numbering forward to the current time. Proposed by each leader before it serves. This command and the
    /// next two need [`ClusterVersion::HAS_EPOCHS`].
    StartEpoch(StartEpoch),
    /// Like `Bootstrap`, but no session can open until `FinishRestore`.
    BootstrapClosed(Bootstrap),
    /// Opens a cluster that was created by `BootstrapClosed`. An admin command.
    FinishRestore,
}

/// Creates the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Taken from the cluster key. Without a key, it is chosen at random.
    pub cluster: ClusterId,
    pub name: ClusterName,
    pub incarnation: Incarnation,
    /// The limits that `apply` enforces.
    pub limits: Limits,
    /// Added to a log index to get a token.
    pub token_base: TokenBase,
    pub version: ClusterVersion,
    pub members: Vec<Member>,
}

/// An initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Chosen at random by the node.
    pub node: NodeId,
    pub name: NodeName,
}

/// The version of the replicated state and of the `apply` function. All nodes change both at the same entry,
/// [`SetVersion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// The newest version that this build supports. It supports all earlier ones as well.
    pub const CURRENT: Self = Self(8);
    /// No cluster may have this version. The release 6f68d71 used its number for another format.
    pub const UNUSED: Self = Self(2);
    /// From this version on, a checkpoint stays until a holder deletes it, and the resources of a lock-delay rule count for a
    /// principal's limit of bytes.
    pub const KEEPS_CHECKPOINTS: Self = Self(3);
    /// From this version on, all nodes know [`Command::ReopenSession`].
    pub const REOPENS_SESSIONS: Self = Self(3);
    /// From this version on, the table remembers the runs of jobs (`runs.rs`).
    pub const REMEMBERS_RUNS: Self = Self(4);
    /// From this version on, the table remembers the last results and the older keys of jobs (`jobs.rs`).
    pub const REMEMBERS_JOBS: Self = Self(5);
    /// From this version on, the history keeps the last holds of quiet locks, and the next holder of each incident (`history.rs`).
    pub const HAS_LASTING_HISTORY: Self = Self(6);
    /// From this version on, the table keeps the schedules and options of jobs (`job_details.rs`).
    pub const HAS_JOB_DETAILS: Self = Self(6);
    /// From this version on, jobs keep their month keys and have a timeline (`job_timeline.rs`), and backups contain whole jobs.
    pub const HAS_JOB_TIMELINES: Self = Self(7);
    /// From this version on, each leader starts an epoch (`table/start_epoch.rs`), a new cluster can stay closed until its backups
    /// are restored, and a restore merges the keys of jobs.
    pub const HAS_EPOCHS: Self = Self(8);
}

/// Starts a new lease epoch at the index of this entry. A repeated command with the same fields has no
/// effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderReady {
    /// The term in which the node is the leader.
    pub term: Term,
    pub node: NodeId,
    /// Chosen at random when the leader's process started. It distinguishes the process from an earlier one of the
    /// same node, whose timers are gone.
    pub nonce: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartEpoch {
    /// A time that the clocks of a majority of the voters have reached. The envelope's time won't do, because a single clock that
    /// is years ahead would then move all tokens there for good.
    pub time: WallTime,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// Hash of the session key, a random secret that the client chose. If a session with this key exists, the command returns it.
    pub key: KeyHash,
    pub principal: Principal,
    /// The client's name, which is shown to people.
    pub client: ClientName,
    pub ttl: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseSession {
    pub session: SessionId,
    /// If true, the command closes only an unused session. It has no effect if the session waits for a lock, or has
    /// ever held one.
    pub if_unused: bool,
}

/// Closes the session that has this session key, and prevents the key from opening another one. Otherwise a delayed copy
/// of an old request could open a new session, and acquire a lock for a client that has finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireKey {
    pub key: KeyHash,
    pub principal: Principal,
}

/// Ends sessions whose leases have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireSessions {
    /// The lease epoch of the leader that measured the leases. If another leader has taken over since then, the
    /// command has no effect.
    pub epoch: LogIndex,
    pub sessions: Vec<Expiry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndLockDelay {
    /// The lease epoch of the leader that measured the delay, as in `ExpireSessions`.
    pub epoch: LogIndex,
    pub lock: LockName,
    pub slot: Slot,
    /// The entry that started the delay.
    pub began: LogIndex,
}

/// Ends a wait whose timeout has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndWait {
    /// The lease epoch of the leader that measured the wait, as in `ExpireSessions`.
    pub epoch: LogIndex,
    pub acquisition: AcquisitionId,
}

/// Copies statistics to the lock table: the writes that resources have accepted and rejected, as the leader has added
/// them up (`reports.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordReports {
    /// The lease epoch of the leader that added up the reports, as in `ExpireSessions`.
    pub epoch: LogIndex,
    pub changes: ReportChanges,
}

impl Command {
    /// Returns the session that sent the command, or `None` for commands that no session sends.
    pub fn session(&self) -> Option<SessionId> {
        match self {
            Self::CloseSession(close) => Some(close.session),
            Self::Acquire(acquire) => Some(acquire.session),
            Self::Release(release) => Some(release.acquisition.session),
            Self::Cancel(cancel) => Some(cancel.acquisition.session),
            Self::SetMetadata(set) => Some(set.acquisition.session),
            Self::SetCheckpoint(set) => Some(set.acquisition.session),
            Self::ReportProgress(report) => Some(report.acquisition.session),
            Self::Bootstrap(_)
            | Self::BootstrapClosed(_)
            | Self::FinishRestore
            | Self::StartEpoch(_)
            | Self::LeaderReady(_)
            | Self::OpenSession(_)
            | Self::ReopenSession(_)
            | Self::RetireKey(_)
            | Self::ExpireSessions(_)
            | Self::ExpireUnnotified(_)
            | Self::EndLockDelay(_)
            | Self::EndWait(_)
            | Self::ChangeAccess(_)
            | Self::EndOverdue(_)
            | Self::RecordKeepalives(_)
            | Self::Tick(_)
            | Self::BreakLock(_)
            | Self::EndSession(_)
            | Self::SetCapacity(_)
            | Self::SetDelayRule(_)
            | Self::SetLimits(_)
            | Self::Restore(_)
            | Self::RecordReports(_)
            | Self::ConfirmFloor(_)
            | Self::SetVersion(_) => None,
        }
    }

    /// Returns the settings of the new cluster, if this command creates one.
    pub fn as_bootstrap(&self) -> Option<&Bootstrap> {
        if let Self::Bootstrap(bootstrap) | Self::BootstrapClosed(bootstrap) = self {
            Some(bootstrap)
        } else {
            None
        }
    }

    /// Returns the name of the command, as used in logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Bootstrap(_) | Self::BootstrapClosed(_) => "bootstrap",
            Self::FinishRestore => "finish_restore",
            Self::StartEpoch(_) => "start_epoch",
            Self::LeaderReady(_) => "leader_ready",
            Self::OpenSession(_) | Self::ReopenSession(_) => "open_session",
            Self::CloseSession(_) => "close_session",
            Self::RetireKey(_) => "retire_key",
            Self::ExpireSessions(_) => "expire_sessions",
            Self::ExpireUnnotified(_) => "expire_unnotified",
            Self::Acquire(_) => "acquire",
            Self::Release(_) => "release",
            Self::Cancel(_) => "cancel",
            Self::EndLockDelay(_) => "end_lock_delay",
            Self::EndWait(_) => "end_wait",
            Self::ChangeAccess(_) => "change_access",
            Self::SetMetadata(_) => "set_metadata",
            Self::SetCheckpoint(_) => "set_checkpoint",
            Self::ReportProgress(_) => "report_progress",
            Self::EndOverdue(_) => "end_overdue",
            Self::RecordKeepalives(_) => "record_keepalives",
            Self::Tick(_) => "tick",
            Self::BreakLock(_) => "break_lock",
            Self::EndSession(_) => "end_session",
            Self::SetCapacity(_) => "set_capacity",
            Self::SetDelayRule(_) => "set_delay_rule",
            Self::SetLimits(_) => "set_limits",
            Self::Restore(_) => "restore",
            Self::RecordReports(_) => "record_reports",
            Self::ConfirmFloor(_) => "confirm_floor",
            Self::SetVersion(_) => "set_version",
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
