//! The options of `palisade serve`, and the node's configuration that follows from them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use palisade_core::ids::{ClusterName, NodeName};
use palisade_core::limits::TOKEN_BASE_MAX;
use palisade_host::input::list_items;
use palisade_server::{
    ApiLimits, EngineKind, InitialMember, KeySource, RejectionLimits, ServerConfig, Storage, Timing,
    WatchLimits,
};

use crate::args::files;
use crate::args::values::{Count, CountParser, boolean, bytes, count, duration, without_names};
use crate::output::json_log::{self, LogFormat};

const EXIT_CODES: &str = "Exit codes: 0 stopped by a signal, 1 data or disk error, 2 invalid settings or rejected by the cluster, 3 address in use.";
const FIRST_START: &str = "Start all nodes with the same --members, and then run `palisade init` once to create the cluster. You need \
                           --join only to add a node later.";

/// Arguments of `palisade serve`.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES, after_long_help = format!("{FIRST_START}\n\n{EXIT_CODES}"))]
pub(crate) struct ServeArgs {
    /// Name of this node; to replace a dead node, reuse its name with an empty --data-dir
    #[arg(long, env = "PALISADE_NAME", value_parser = NodeName::new)]
    pub(crate) name: NodeName,
    /// Name of the cluster; must be the same on all nodes
    #[arg(long, env = "PALISADE_CLUSTER", default_value = "palisade", value_parser = ClusterName::new, hide_short_help = true)]
    pub(crate) cluster: ClusterName,
    /// Initial members and their peer addresses, as comma-separated name=host:port; must be the same on all nodes
    #[arg(long, env = "PALISADE_MEMBERS", required_unless_present = "join", value_parser = members)]
    pub(crate) members: Vec<Members>,
    /// Add this node to a running cluster through these comma-separated peer addresses
    #[arg(long, env = "PALISADE_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// Address to listen on for clients (gRPC and HTTP)
    #[arg(long, env = "PALISADE_LISTEN", default_value = "127.0.0.1:7170")]
    pub(crate) listen: String,
    /// Address to advertise to clients; required behind NAT or when listening on 0.0.0.0 [default: --listen]
    #[arg(long, env = "PALISADE_ADVERTISE", hide_short_help = true)]
    pub(crate) advertise: Option<String>,
    /// Address to listen on for peers; keep it unreachable for clients
    #[arg(long, env = "PALISADE_PEER_LISTEN", default_value = "127.0.0.1:7171")]
    pub(crate) peer_listen: String,
    /// Address to advertise to other nodes [default: this node's address in --members, or else --peer-listen]
    #[arg(long, env = "PALISADE_PEER_ADVERTISE", hide_short_help = true)]
    pub(crate) peer_advertise: Option<String>,
    /// Promote a learner to replace a voter that has been unreachable for this long (at least 3s)
    #[arg(long, env = "PALISADE_REPLACE_AFTER", value_parser = duration, default_value = "10m", hide_short_help = true, help_heading = "Timing")]
    pub(crate) replace_after: Duration,
    /// Start a new cluster's fencing tokens above this value; needed only if an earlier cluster's clock was ahead [default: the
    /// Unix time in microseconds]
    #[arg(long, env = "PALISADE_TOKENS_ABOVE", value_name = "TOKEN", value_parser = crate::args::values::count_in::<u64>(0..=TOKEN_BASE_MAX - 1), hide_short_help = true)]
    pub(crate) tokens_above: Option<u64>,
    /// Additional address for metrics and health checks
    #[arg(long, env = "PALISADE_METRICS_LISTEN", hide_short_help = true)]
    pub(crate) metrics_listen: Option<String>,
    /// Directory for the Raft log and snapshots, on a local disk
    #[arg(long, env = "PALISADE_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// Path of the cluster key from `palisade key new`, the same on all nodes; required without --insecure
    #[arg(long, env = "PALISADE_KEY", value_name = "FILE", value_parser = OsStringValueParser::new().try_map(files::lasting))]
    pub(crate) key: Option<PathBuf>,
    /// Disable TLS and access tokens; anyone who can reach this node controls the cluster
    #[arg(long, env = "PALISADE_INSECURE", value_parser = boolean, hide_short_help = true)]
    pub(crate) insecure: bool,
    /// Additional comma-separated DNS names and IP addresses for the client port's certificate
    #[arg(
        long,
        env = "PALISADE_TLS_NAMES",
        value_delimiter = ',',
        conflicts_with = "tls",
        hide_short_help = true,
        help_heading = "Certificates"
    )]
    pub(crate) tls_names: Vec<String>,
    /// Directory containing tls.crt, tls.key and ca.crt for the client port [default: derived from --key]
    #[arg(
        long,
        env = "PALISADE_TLS",
        value_name = "DIR",
        hide_short_help = true,
        help_heading = "Certificates"
    )]
    pub(crate) tls: Option<PathBuf>,
    /// Directory containing tls.crt, tls.key and ca.crt for the peer port [default: derived from --key]
    #[arg(
        long,
        env = "PALISADE_PEER_TLS",
        value_name = "DIR",
        hide_short_help = true,
        help_heading = "Certificates"
    )]
    pub(crate) peer_tls: Option<PathBuf>,
    /// Log each change and each refused request to stderr as a line of JSON
    #[arg(long, env = "PALISADE_AUDIT", value_parser = boolean, hide_short_help = true)]
    pub(crate) audit: bool,
    /// Format of the log on stderr: text, or json for one object per line
    #[arg(long, env = "PALISADE_LOG_FORMAT", value_name = "FORMAT", value_parser = json_log::format, default_value = "text", hide_short_help = true)]
    log_format: LogFormat,
    /// Interval between leader heartbeats (at most 1s)
    #[arg(long, env = "PALISADE_HEARTBEAT", value_parser = duration, default_value = "75ms", hide_short_help = true, help_heading = "Timing")]
    pub(crate) heartbeat: Duration,
    /// Minimum random wait before an election, counted from the end of an unresponsive leader's lease
    #[arg(long, env = "PALISADE_ELECTION_MIN", value_parser = duration, default_value = "150ms", hide_short_help = true, help_heading = "Timing")]
    pub(crate) election_min: Duration,
    /// Maximum random wait before an election, and the length of the leader's lease (at most 10s); failover completes within
    /// about twice this time
    #[arg(long, env = "PALISADE_ELECTION_MAX", value_parser = duration, default_value = "300ms", hide_short_help = true, help_heading = "Timing")]
    pub(crate) election_max: Duration,
    /// Raise the cluster version once all nodes have supported a newer one for this long
    #[arg(long, env = "PALISADE_UPGRADE_AFTER", value_parser = duration, default_value = "1h", hide_short_help = true, help_heading = "Timing")]
    pub(crate) upgrade_after: Duration,
    /// Storage engine for the Raft log, segments or sled; can be chosen only for a new data directory [default: segments]
    #[arg(long, env = "PALISADE_STORAGE", hide_short_help = true, help_heading = "Storage")]
    pub(crate) storage: Option<EngineKind>,
    /// Number of log entries between snapshots; the default is lowered for large entries, but an explicit value isn't
    #[arg(long, env = "PALISADE_SNAPSHOT_COUNT", default_value = "500000", value_parser = CountParser, hide_short_help = true, help_heading = "Storage")]
    pub(crate) snapshot_count: Count,
    /// Number of log entries to keep from before the latest snapshot, so that slow followers can catch up; the default is lowered for
    /// large entries, but an explicit value isn't
    #[arg(long, env = "PALISADE_SNAPSHOT_CATCHUP_ENTRIES", default_value = "200000", value_parser = CountParser, hide_short_help = true, help_heading = "Storage")]
    pub(crate) snapshot_catchup_entries: Count,
    /// Maximum number of watches, including token floor watches; additional ones fail with LIMIT_REACHED
    #[arg(long, env = "PALISADE_WATCHES_MAX", default_value_t = WatchLimits::default().streams_max, value_parser = count::<usize>, hide_short_help = true, help_heading = "Watching")]
    pub(crate) watches_max: usize,
    /// Number of events (about 300 bytes each) to keep for watchers that reconnect; a watcher that is further behind receives a
    /// snapshot
    #[arg(long, env = "PALISADE_WATCH_HISTORY", default_value_t = WatchLimits::default().history_max, value_parser = count::<usize>, hide_short_help = true, help_heading = "Watching")]
    pub(crate) watch_history: usize,
    /// Maximum number of undelivered events per watcher; exceeding it ends the watch with WATCH_TOO_SLOW
    #[arg(long, env = "PALISADE_WATCH_BUFFER", default_value_t = WatchLimits::default().buffer_max, value_parser = count::<usize>, hide_short_help = true, help_heading = "Watching")]
    pub(crate) watch_buffer: usize,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
}

/// Limits for clients. A client that reaches a limit gets an error, and can't harm the leases of other clients.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitArgs {
    /// Number of extra threads that serve client connections, from 0 to 128 [default: the available cores minus 2, at most 4]
    #[arg(long, env = "PALISADE_IO_THREADS", value_name = "COUNT", value_parser = crate::args::values::count_in::<u32>(0..=128), hide_short_help = true)]
    io_threads: Option<u32>,
    /// Maximum number of client connections; reduced if the open file limit is too low
    #[arg(long, env = "PALISADE_CONNECTIONS_MAX", default_value_t = ApiLimits::default().connections_max, value_parser = count::<usize>, hide_short_help = true)]
    connections_max: usize,
    /// Maximum number of session streams (the gRPC streams that carry client requests), counting in-flight unary calls;
    /// additional ones fail with RESOURCE_EXHAUSTED
    #[arg(long, env = "PALISADE_STREAMS_MAX", default_value_t = ApiLimits::default().streams_max, value_parser = count::<usize>, hide_short_help = true)]
    streams_max: usize,
    /// Maximum number of in-flight unary gRPC and HTTP calls, including calls waiting for a lock; additional ones fail with
    /// OVERLOADED
    #[arg(long, env = "PALISADE_CALLS_MAX", default_value_t = ApiLimits::default().calls_max, value_parser = count::<usize>, hide_short_help = true)]
    calls_max: usize,
    /// Maximum number of in-flight requests per stream, excluding requests waiting for a lock; exceeding it closes the stream
    #[arg(long, env = "PALISADE_STREAM_REQUESTS_MAX", default_value_t = ApiLimits::default().stream_requests_max, value_parser = count::<u32>, hide_short_help = true)]
    stream_requests_max: u32,
    /// Maximum number of requests per frame (one message on a session stream); exceeding it closes the stream
    #[arg(long, env = "PALISADE_FRAME_REQUESTS_MAX", default_value_t = ApiLimits::default().frame_requests_max, value_parser = count::<usize>, hide_short_help = true)]
    frame_requests_max: usize,
    /// Maximum size in bytes of a client's gRPC message; larger ones fail with OUT_OF_RANGE
    #[arg(long, env = "PALISADE_MESSAGE_BYTES_MAX", default_value_t = ApiLimits::default().message_bytes_max, value_parser = bytes::<usize>, hide_short_help = true)]
    message_bytes_max: usize,
    /// Maximum size in bytes of an HTTP body, excluding the releases in a batch; larger ones fail with TOO_LARGE
    #[arg(long, env = "PALISADE_BODY_BYTES_MAX", default_value_t = ApiLimits::default().body_bytes_max, value_parser = bytes::<usize>, hide_short_help = true)]
    body_bytes_max: usize,
    /// Maximum number of sequencers per check request; larger requests fail with BAD_ARGUMENT
    #[arg(long, env = "PALISADE_CHECK_ITEMS_MAX", default_value_t = ApiLimits::default().check_items_max, value_parser = count::<usize>, hide_short_help = true)]
    check_items_max: usize,
    /// Maximum number of concurrent check requests with uncached sequencers; additional ones fail with OVERLOADED [default:
    /// 64, or more while they contain fewer than 4,096 sequencers]
    #[arg(long, env = "PALISADE_VERIFICATIONS_MAX", value_parser = count::<usize>, hide_short_help = true)]
    verifications_max: Option<usize>,
    /// Rate limit for each client address in requests per second, or 0 for no limit; additional requests fail with RATE_LIMITED
    ///
    /// Each request in a batch counts, but keepalives on streams don't. Polls have a separate budget, as do releases that exceed
    /// the limit.
    #[arg(long, env = "PALISADE_CLIENT_REQUESTS_PER_SECOND", default_value_t = ApiLimits::default().client_requests_per_second, value_parser = count::<u32>, hide_short_help = true)]
    client_requests_per_second: u32,
    /// Rate limit for each client address in rejection reports per second, or 0 for no limit; additional reports fail with
    /// RATE_LIMITED
    #[arg(long, env = "PALISADE_REPORTS_PER_SECOND", default_value_t = ApiLimits::default().reports_per_second, value_parser = count::<u32>, hide_short_help = true)]
    reports_per_second: u32,
    /// Report a rejection storm when one resource rejects the same stale holder this many times within 10 s
    #[arg(long, env = "PALISADE_STORM_REJECTIONS", default_value_t = RejectionLimits::default().storm_rejections, value_parser = count::<u64>, hide_short_help = true)]
    storm_rejections: u64,
}

/// Leaves one core for the request thread, and one for the log and the kernel. Four I/O threads saturate the request thread. The
/// standard library's count respects the CPU affinity and a container's CPU limit.
fn default_io_threads() -> usize {
    std::thread::available_parallelism().map_or(0, |cores| cores.get().saturating_sub(2).min(4))
}

impl LimitArgs {
    fn api_limits(&self) -> ApiLimits {
        ApiLimits {
            stream_requests_max: self.stream_requests_max,
            streams_max: self.streams_max,
            calls_max: self.calls_max,
            message_bytes_max: self.message_bytes_max,
            frame_requests_max: self.frame_requests_max,
            check_items_max: self.check_items_max,
            verifications_max: self.verifications_max,
            body_bytes_max: self.body_bytes_max,
            connections_max: self.connections_max,
            client_requests_per_second: self.client_requests_per_second,
            reports_per_second: self.reports_per_second,
        }
    }

    fn rejections(&self) -> RejectionLimits {
        RejectionLimits { storm_rejections: self.storm_rejections }
    }
}

impl ServeArgs {
    pub(super) fn config(&self) -> ServerConfig {
        let mut config = ServerConfig::new(self.name.clone(), self.cluster.clone(), self.members.concat());
        config.commit = env!("BUILD_COMMIT");
        config.join = without_names(&self.join);
        config.peer_advertise = self.peer_advertise.clone();
        config.replace_after = self.replace_after;
        config.tokens_above = self.tokens_above.unwrap_or(0);
        config.listen = self.listen.clone();
        config.advertise = self.advertise.clone();
        config.peer_listen = self.peer_listen.clone();
        config.metrics_listen = self.metrics_listen.clone();
        config.storage = Storage::Disk { directory: self.data_dir.clone(), engine: self.storage };
        config.insecure = self.insecure;
        config.key = self.key.clone().map(KeySource::File);
        config.tls = self.tls.clone();
        config.peer_tls = self.peer_tls.clone();
        config.tls_names =
            self.tls_names.iter().flat_map(|text| list_items(text)).map(str::to_owned).collect();
        config.timing = Timing {
            heartbeat: self.heartbeat,
            election_min: self.election_min,
            election_max: self.election_max,
        };
        config.io_threads = self.limits.io_threads.map_or_else(default_io_threads, |count| count as usize);
        config.snapshot_every = self.snapshot_count.number;
        config.keep_log = self.snapshot_catchup_entries.number;
        config.size_limit.takes_snapshots = self.snapshot_count.is_default;
        config.size_limit.keeps_fewer = self.snapshot_catchup_entries.is_default;
        config.upgrade_after = self.upgrade_after;
        config.watch.streams_max = self.watches_max;
        config.watch.history_max = self.watch_history;
        config.watch.buffer_max = self.watch_buffer;
        config.api_limits = self.limits.api_limits();
        config.rejections = self.limits.rejections();
        config
    }
}

/// One value of `--members`.
type Members = Vec<InitialMember>;

fn members(text: &str) -> Result<Members, String> {
    let member = |text: &str| {
        let (name, address) = text.split_once('=').ok_or("a member must have the form name=host:port")?;
        let name = NodeName::new(name.trim()).map_err(|bad| bad.to_string())?;
        Ok(InitialMember { name, peer_address: address.trim().to_owned() })
    };
    // A name can contain blanks, so they separate members only in a part that has several.
    let parts = text.split(',').filter(|part| !part.trim().is_empty());
    parts
        .flat_map(|part| if part.matches('=').count() > 1 { list_items(part).collect() } else { vec![part] })
        .map(member)
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn every_option_has_the_variable_of_its_name() {
        let program = crate::Cli::command();
        for option in program.find_subcommand("serve").unwrap().get_arguments() {
            let expected =
                format!("PALISADE_{}", option.get_long().unwrap().to_uppercase().replace('-', "_"));
            assert_eq!(option.get_env(), Some(expected.as_ref()));
        }
    }
}
