//! Holds the latest measurements of this node's log, disk and links. The modules in `tasks` and `members` write them.
//! Requests, the readiness check and the status read them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use palisade_core::ids::RaftIndex;
use palisade_host::Moment;
use palisade_proto::v1;
use palisade_proto::v1::init_response::State as InitState;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;

#[derive(Default)]
pub(crate) struct Vitals {
    /// This node leads and a majority responds, but its entries aren't committed.
    pub(crate) is_stalled: Flag,
    /// This node follows, and lacks an entry that was committed seconds ago.
    pub(crate) is_behind: Flag,
    /// The time of the latest flush, if for seconds each one has been too slow for the election timeouts.
    pub(crate) slow_flush: Mutex<Option<Duration>>,
    pub(crate) links: Mutex<Links>,
    pub(crate) storage: Mutex<StorageChecks>,
    /// What this node waits for before it can join or create its cluster.
    pub(crate) obstacle: Mutex<Option<Obstacle>>,
    /// Set while this node serves nobody, because most of its `--members` may be another cluster (`members/separation.rs`).
    pub(crate) separation: watch::Sender<Option<Obstacle>>,
    /// Describes the peer port if it listens on loopback while other members don't (`tasks/loopback.rs`).
    pub(crate) loopback: Mutex<Option<String>>,
    /// Says why clients can't use the address that this node gives them (`tasks/loopback.rs`).
    pub(crate) client_address: Mutex<Option<String>>,
    /// The limits that were near when the status last read a large table.
    pub(crate) table_problems: tokio::sync::Mutex<Option<(Moment, Vec<v1::Problem>)>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Obstacle {
    /// Continues the sentence "this node is …".
    pub(crate) wait: String,
    /// Says in whole sentences what the admin can do.
    pub(crate) fix: &'static str,
    /// Whether the cause is a known mistake, so that waiting won't help.
    pub(crate) is_mistake: bool,
    /// What this means for `palisade init`. `Waiting` says that the node has found no cluster, and needs that command.
    pub(crate) init: InitState,
}

impl Obstacle {
    pub(crate) fn new(wait: impl Into<String>, fix: &'static str) -> Self {
        Self { wait: wait.into(), fix, is_mistake: false, init: InitState::Unspecified }
    }

    pub(crate) fn mistake(wait: impl Into<String>, fix: &'static str) -> Self {
        Self { is_mistake: true, ..Self::new(wait, fix) }
    }

    pub(crate) fn for_init(self, init: InitState) -> Self {
        Self { init, ..self }
    }
}

/// The latest results of `storage_checks`.
#[derive(Clone, Default)]
pub(crate) struct StorageChecks {
    /// Names a file that a restart wouldn't find, and says why.
    pub(crate) missing_file: Option<String>,
    /// `None` if the node keeps its data in memory.
    pub(crate) free_bytes: Option<Result<u64, String>>,
    pub(crate) running: Option<RunningCheck>,
}

#[derive(Clone, Copy)]
pub(crate) struct RunningCheck {
    pub(crate) began: Instant,
    /// The end of the log, if the check flushes it because the node was idle.
    pub(crate) idle_log_end: Option<RaftIndex>,
}

impl StorageChecks {
    /// Returns why the data directory can't be relied on.
    pub(crate) fn problem(&self) -> Option<String> {
        self.missing_file.clone().or_else(|| self.free_bytes.clone()?.err())
    }

    /// Returns how long the running check has taken so far, or zero if none runs.
    pub(crate) fn running_for(&self) -> Duration {
        self.running.map_or(Duration::ZERO, |check| check.began.elapsed())
    }

    /// Returns whether a running flush is only that of a check, so that no entry waits for it.
    pub(crate) fn is_only_probing(&self, log_end: RaftIndex) -> bool {
        self.running.is_some_and(|check| check.idle_log_end == Some(log_end))
    }
}

#[derive(Default)]
pub(crate) struct Flag(AtomicBool);

impl Flag {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the earlier value.
    pub(crate) fn set(&self, value: bool) -> bool {
        self.0.swap(value, Ordering::Relaxed)
    }
}

/// The result of the latest tests of the links to the other voters.
#[derive(Clone, Default)]
pub(crate) struct Links {
    /// The IDs of the voters that have passed their latest test.
    pub(crate) reached: Vec<u64>,
    /// The IDs of the voters whose link is broken.
    pub(crate) unreached: Vec<u64>,
    /// The IDs of the voters that have passed any test.
    pub(crate) proven: Vec<u64>,
    /// The IDs of the voters whose round trip is below `election_min`.
    pub(crate) near: Vec<u64>,
    /// The round trips to the voters that have passed their latest test, the shortest first.
    pub(crate) round_trips: Vec<Duration>,
    /// The IDs of the voters that have passed too few tests for a round trip.
    pub(crate) unmeasured: Vec<u64>,
    /// The connections of these tests, by the ID of the voter.
    pub(crate) channels: BTreeMap<u64, Channel>,
}

impl Links {
    /// Returns zero if no link has been measured.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.round_trips.last().copied().unwrap_or_default()
    }
}
