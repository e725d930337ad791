//! The metrics of a node. [`Metrics`] declares each one; the table in `docs/reference/metrics.md` is generated from them.
//!
//! Every node applies every log entry, but only the leader that has proposed an entry counts its events, such as grants. So the sum
//! over all nodes counts each event once. A restarted node applies old entries again, but this process hasn't proposed them, so it
//! counts nothing twice.

mod groups;
mod jobs;
mod labeled;
mod observations;
pub(crate) mod process;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use palisade_core::ids::WallTime;
use palisade_core::rejections::Reason;
use palisade_core::rights::Rights;
use palisade_host::tls::HandshakeFault;
use palisade_proto::v1;
use palisade_raft::Replica;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};

use crate::monitoring::health::Code;

use self::groups::Groups;
use self::labeled::{Counters, Labeled};
use self::observations::{check_result, failure, hold_end};

/// `Content-Type` of the text that [`Metrics::render`] returns.
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Gauge = gauge::Gauge<u64, AtomicU64>;
type SecondsGauge = gauge::Gauge<f64, AtomicU64>;
type SecondsCounter = Counter<f64, AtomicU64>;

/// Declares the metrics: name, help text, field, type, and the initial value where it isn't the default. The first word names
/// the argument of `Metrics::new`, which the initial values can use.
macro_rules! metrics {
    ($operations:ident; $($name:literal, $help:literal => $field:ident: $type:ty $(= $initial:expr)?;)+) => {
        /// The metrics of one node.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            pub(crate) groups: Groups,
            $(pub(crate) $field: $type,)+
        }

        impl Metrics {
            /// Creates the metrics. The argument has the names of the API's operations.
            pub(crate) fn new($operations: &[&'static str]) -> Self {
                let mut registry = Registry::default();
                $(
                    let $field: $type = initial!($($initial)?);
                    register(&mut registry, $name, $help, $field.clone());
                )+
                let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
                register(&mut registry, "palisade_build_info", "Version of the running build", build);
                Self { registry, groups: Groups::default(), $($field,)+ }
            }
        }
    };
}

macro_rules! initial {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

fn register(registry: &mut Registry, name: &str, help: &str, metric: impl Metric) {
    // The registry appends `_total` or `_info` itself, so remove the suffix here.
    let stem = name.strip_suffix("_total").or_else(|| name.strip_suffix("_info")).unwrap_or(name);
    registry.register(stem, help, metric);
}

metrics! {
    operations;
    "palisade_late_writes_accepted_total", "Reports of an accepted late write that arrived while this node was the leader"
        => late_writes: Counter;
    "palisade_late_write_accepted_timestamp_seconds", "Time of the last late write that a resource accepted; 0 if none is known, and on followers"
        => late_write_at: Gauge;
    "palisade_grants_total", "Acquisitions granted while this node was the leader"
        => grants: Counters = Labeled::new("reason", ["immediate", "waited"]);
    "palisade_grant_latency_seconds", "Time from an acquire request's arrival at the leader until it was granted or queued, or failed to commit"
        => grant_latency: Histogram = latency_histogram();
    "palisade_lock_wait_seconds", "Time that queued acquisitions waited, recorded by the leader when a wait ends"
        => lock_wait: Labeled<Histogram> = Labeled::with("result", ["granted", "gave_up", "other"], span_histogram);
    "palisade_lock_hold_seconds", "Time that slots were held, recorded by the leader when a hold ends"
        => lock_hold: Histogram = span_histogram();
    "palisade_releases_total", "Releases applied while this node was the leader"
        => releases: Counters = Labeled::new("result", ["released", "repeated", "not_held"]);
    "palisade_holds_ended_total", "Holds (counted per slot) that ended while this node was the leader"
        => holds_ended: Counters = Labeled::new("reason", hold_end::VALUES.iter().copied());
    "palisade_deadlocks_total", "Deadlocks prevented while this node was the leader"
        => deadlocks: Counters = Labeled::new("detected_by", ["acquire", "waiter"]);
    "palisade_deadlock_searches_aborted_total", "Deadlock searches that reached deadlock_search_max while this node was the leader"
        => deadlock_searches_aborted: Counter;
    "palisade_session_expirations_total", "Sessions that expired while this node was the leader"
        => session_expirations: Counter;
    "palisade_session_expirations_with_locks_total", "Expired sessions that held locks, according to the client's last health report"
        => session_expirations_with_locks: Counter;
    "palisade_unknown_session_keys_total", "Requests with an unknown session key; a high rate suggests that someone is guessing keys"
        => unknown_session_keys: Counter;
    "palisade_holder_pause_seconds", "Longest holder process pause between keepalives, for pauses of 10 ms or more"
        => holder_pause: Histogram = pause_histogram();
    "palisade_holder_pause_ttl_ratio", "Longest pause between keepalives, as a fraction of the session's TTL"
        => holder_pause_ratio: Histogram = Histogram::new(TTL_RATIOS.into_iter().chain([1.5, 2.0, 4.0, 8.0]));
    "palisade_holder_pause_losses_total", "Sessions that lost their locks to a pause, which the holder reported after waking up"
        => holder_pause_losses: Counter;
    "palisade_holder_lease_remaining_ratio", "Time left on a holder's local lease at each keepalive, as a fraction of the TTL; about 0.6 is normal"
        => holder_lease_remaining_ratio: Histogram = Histogram::new(TTL_RATIOS);
    "palisade_holder_throttled_seconds_total", "Time that holders were throttled by CPU quotas, counted once per process"
        => holder_throttled: SecondsCounter;
    "palisade_holder_stolen_seconds_total", "CPU steal time on holders' machines"
        => holder_stolen: SecondsCounter;
    "palisade_sessions", "Live sessions"
        => sessions: Gauge;
    "palisade_slots_held", "Slots currently held"
        => slots_held: Gauge;
    "palisade_waiters", "Waiting acquisitions"
        => waiters: Gauge;
    "palisade_slots_in_lock_delay", "Slots that are unavailable because of a lock-delay"
        => slots_in_lock_delay: Gauge;
    "palisade_shards_without_owner", "Shards that no member holds, across all groups"
        => shards_without_owner: Gauge;
    "palisade_jobs", "Jobs that have run with a job key, including those restored from a backup"
        => jobs: Gauge;
    "palisade_jobs_failed", "Jobs whose last run failed, lost its lock, or was cut short"
        => jobs_failed: Gauge;
    "palisade_jobs_late", "Scheduled jobs whose next run hasn't started within the grace period, according to this node's clock"
        => jobs_late: Gauge;
    "palisade_job_runs_repeated_total", "Runs for a job key whose previous run had lost its lock or failed, counted by the leader when they end"
        => runs_repeated: Counters = Labeled::new("previous", ["lost", "failed"]);
    "palisade_checkpoint_bytes", "Total size of all checkpoints; new ones are rejected at checkpoint_bytes_max"
        => checkpoint_bytes: Gauge;
    "palisade_checkpoints", "Number of checkpoints; new ones are rejected at slot_memories_max"
        => checkpoints: Gauge;
    "palisade_leadership_check_seconds", "Time the leader took to confirm its leadership with a quorum"
        // 0.5 ms to 8 s
        => leadership_check: Histogram = Histogram::new(exponential_buckets(0.000_5, 2.0, 15));
    "palisade_leader_pause_seconds", "Pauses of this process lasting 100 ms or more; slow fsyncs don't count"
        => leader_pause: Histogram = pause_histogram();
    "palisade_lease_extension_seconds_total", "Time by which the leader extended leases after its own pauses"
        => lease_extension: SecondsCounter;
    "palisade_problems", "Cluster problems, as seen by this node"
        => problems: Labeled<Gauge> = Labeled::new("code", Code::NAMES.iter().copied());
    "palisade_raft_term", "Raft term"
        => term: Gauge;
    "palisade_raft_is_leader", "1 if this node is the leader and has a quorum, otherwise 0; the sum over all nodes should be 1"
        => is_leader: Gauge;
    "palisade_raft_committed_index", "Index of the last log entry known to be committed"
        => committed: Gauge;
    "palisade_raft_applied_index", "Index of the last applied log entry"
        => applied_index: Gauge;
    "palisade_proposals_pending_bytes", "Memory used by this node's uncommitted proposals"
        => pending_bytes: Gauge;
    "palisade_raft_leader_changes_total", "Leader changes seen by this node, excluding the first leader"
        => leader_changes: Counter;
    "palisade_snapshots_installed_total", "Snapshots received because the leader no longer had the missing log entries"
        => snapshots_installed: Counter;
    "palisade_log_restarts_total", "In-process node restarts after a panic in the Raft log"
        => log_restarts: Counter;
    "palisade_log_repairs_total", "Damaged Raft log files that this node has repaired"
        => log_repairs: Counter;
    "palisade_log_size_bytes", "Size of the entries in this node's Raft log"
        => log_size: Gauge;
    "palisade_snapshot_size_bytes", "Size of this node's newest snapshot; 0 if it has none"
        => snapshot_size: Gauge;
    "palisade_log_fsync_seconds", "Raft log fsync latency over the last 1024 fsyncs"
        => log_fsync: Labeled<SecondsGauge> = Labeled::new("quantile", ["0.5", "0.99"]);
    "palisade_proposals_failed_total", "Proposals from this node that failed to commit or whose outcome is unknown"
        => proposals_failed: Counters = Labeled::new("reason", failure::VALUES.iter().copied());
    "palisade_sequencer_checks_total", "Sequencers and fencing tokens checked by this node"
        => sequencer_checks: Counters = Labeled::new("result", check_result::VALUES.iter().copied());
    "palisade_resource_rejections_total", "Rejected writes that resources reported while this node was the leader"
        => rejections: Counters = Labeled::new("reason", rejection_reasons());
    "palisade_resource_rejection_gap_entries", "Distance in log entries from a rejected token to the lowest accepted token"
        // 1 to 1,000,000
        => rejection_gap: Histogram = Histogram::new(exponential_buckets(1.0, 10.0, 7));
    "palisade_rejection_storms_active", "Stale holders that keep retrying rejected writes"
        => storms_active: Gauge;
    "palisade_rejection_storms_total", "Rejection storms that began while this node was the leader"
        => storms: Counter;
    "palisade_streams", "Open session streams"
        => streams: Gauge;
    "palisade_watch_streams", "Open watches, including token floor watches"
        => watch_streams: Gauge;
    "palisade_watch_streams_dropped_total", "Watches closed because the client wasn't reading their events"
        => watch_streams_dropped: Counter;
    "palisade_watch_resyncs_total", "Times a watch missed events and received the current state instead"
        => watch_resyncs: Counter;
    "palisade_authentication_failures_total", "Requests without a valid access token or client certificate"
        => authentication_failures: Counters = Labeled::new("reason", ["missing", "invalid", "revoked"]);
    "palisade_tls_handshake_failures_total", "Failed TLS handshakes at this node's client and peer ports"
        => handshake_failures: Counters = Labeled::new("reason", HandshakeFault::ALL.iter().map(|fault| fault.name()));
    "palisade_permission_denials_total", "Requests denied because the caller lacked a permission"
        => permission_denials: Counter;
    "palisade_requests_total", "Requests received"
        => requests: Counters = Labeled::new("op", operations.iter().copied());
}

/// Buckets for waits and holds, from 1 ms to a day.
fn span_histogram() -> Histogram {
    let below_a_minute = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];
    let minutes = [1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 120.0, 240.0, 480.0, 1_440.0];
    Histogram::new(below_a_minute.into_iter().chain(minutes.map(|count| count * 60.0)))
}

/// Buckets for pauses, from 10 ms to 82 s.
fn pause_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.01, 2.0, 14))
}

/// Buckets for fractions of a TTL. A client sends a keepalive after each third of the TTL, and holders stop shortly before its
/// end.
const TTL_RATIOS: [f64; 8] = [0.05, 0.1, 0.25, 0.5, 0.65, 0.8, 0.9, 1.0];

/// Buckets for requests. `PalisadeGrantsSlow` needs the bound of 1 s.
fn latency_histogram() -> Histogram {
    Histogram::new([
        0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
    ])
}

/// Returns the label values for rejected writes. The first three are for stale tokens. A resource's report lists only a limited
/// number of stale holders, and `unnamed` counts the rejections of all further ones.
fn rejection_reasons() -> impl Iterator<Item = &'static str> {
    ["high_water_mark", "floor", "unnamed"].into_iter().chain(Reason::ALL.into_iter().map(Reason::word))
}

impl Metrics {
    pub(crate) fn authentication_failed(&self, reason: &str) {
        if let Some(counter) = self.authentication_failures.get(reason) {
            counter.inc();
        }
    }

    pub(crate) fn handshake_failed(&self, fault: HandshakeFault) {
        self.handshake_failures.add(fault.name(), 1);
    }

    pub(crate) fn set_problems(&self, problems: &[v1::Problem]) {
        for code in Code::NAMES {
            if let Some(gauge) = self.problems.get(code) {
                gauge.set(problems.iter().filter(|problem| problem.code == *code).count() as u64);
            }
        }
    }

    /// Updates the gauges and returns all metrics in the text format of OpenMetrics. `rights` are those of the caller.
    pub(crate) fn render(
        &self,
        replica: &Replica,
        rights: Option<&Rights>,
        now: WallTime,
        streams: usize,
        watch_streams: usize,
    ) -> String {
        let (status, flush) = (replica.status(), replica.flush_times());
        self.pending_bytes.set(replica.pending_bytes() as u64);
        self.log_repairs.inner().fetch_max(replica.log_repairs(), Ordering::Relaxed);
        self.log_size.set(replica.log_bytes());
        self.snapshot_size.set(replica.snapshot_bytes());
        self.is_leader.set(replica.leads_majority().into());
        self.term.set(status.term.0);
        self.committed.set(status.committed.0);
        self.applied_index.set(status.applied.0);
        for (quantile, micros) in [("0.5", flush.p50_micros), ("0.99", flush.p99_micros)] {
            if let Some(gauge) = self.log_fsync.get(quantile) {
                gauge.set(Duration::from_micros(micros).as_secs_f64());
            }
        }
        let named = replica.read(|table| {
            let counts = table.counts();
            self.sessions.set(table.session_count() as u64);
            self.slots_held.set(counts.held);
            self.waiters.set(counts.waiting);
            self.slots_in_lock_delay.set(counts.delayed);
            self.shards_without_owner.set(self.groups.shards_without_owner(table, now));
            self.checkpoint_bytes.set(table.checkpoint_bytes());
            self.checkpoints.set(table.checkpoints() as u64);
            self.count_jobs(table, rights, now)
        });
        self.streams.set(streams as u64);
        self.watch_streams.set(watch_streams as u64);
        named + &self.text()
    }

    /// Returns all metrics in the text format of OpenMetrics, with the gauges as they were last set.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string can't fail.
        let _ = encode(&mut text, &self.registry);
        text
    }
}

#[cfg(test)]
mod tests;
