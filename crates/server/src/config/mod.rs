//! The configuration of a node. [`ServerConfig`] holds all settings, and [`ServerConfig::check`] validates them.

mod limits;
pub(crate) mod timing;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{ClusterName, NodeName};
use palisade_core::limits::Limits;
use palisade_raft::{EngineKind, SizeLimit};

pub use self::limits::{ApiLimits, RejectionLimits, WatchLimits};
use self::timing::Timing;
use crate::security::keys::ClusterKey;

/// Where a node stores its log, its vote and its snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    Disk {
        directory: PathBuf,
        /// `None` means the engine that wrote the existing log, or `Segments` in a new directory.
        engine: Option<EngineKind>,
    },
    /// In memory, so nothing survives the process. For `palisade dev` and tests.
    Memory,
}

/// Where a node gets the cluster key.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// The node reads the file again when it changes.
    File(PathBuf),
    Fixed(Arc<ClusterKey>),
}

/// An initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InitialMember {
    pub name: NodeName,
    /// The address for other nodes, as `host:port`.
    pub peer_address: String,
}

impl ApiLimits {
    fn check(&self) -> Result<(), ConfigError> {
        let limits = [
            ("--stream-requests-max", self.stream_requests_max as usize),
            ("--streams-max", self.streams_max),
            ("--calls-max", self.calls_max),
            ("--message-bytes-max", self.message_bytes_max),
            ("--frame-requests-max", self.frame_requests_max),
            ("--check-items-max", self.check_items_max),
            ("--verifications-max", self.verifications_max.unwrap_or(usize::MAX)),
            ("--body-bytes-max", self.body_bytes_max),
            ("--connections-max", self.connections_max),
        ];
        // The limits per second aren't in this list, because 0 turns them off.
        let zero = limits.into_iter().find(|(_, limit)| *limit == 0);
        zero.map_or(Ok(()), |(flag, _)| Err(ConfigError::ZeroLimit(flag)))
    }
}

/// The complete configuration of a node.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub name: NodeName,
    /// Must be the same on every node.
    pub cluster: ClusterName,
    /// The nodes from which `palisade init` creates the cluster. They must all have the same list. A node that isn't in the list
    /// joins through them.
    pub members: Vec<InitialMember>,
    /// Peer addresses through which this node joins an existing cluster.
    pub join: Vec<String>,
    /// The address that this node gives to other nodes. See [`ServerConfig::peer_address`].
    pub peer_advertise: Option<String>,
    /// A learner replaces a voter that the leader has not reached for this time.
    pub replace_after: Duration,
    /// The tokens of a new cluster start above this number. Normally they start at the current time in microseconds, which can
    /// be lower than the tokens of an earlier cluster if a clock is or was wrong.
    pub tokens_above: u64,
    /// The address for clients, as `host:port`. Port 0 means a free port.
    pub listen: String,
    /// The address that this node gives to clients. `None` means `listen`.
    pub advertise: Option<String>,
    /// The address for other nodes, as `host:port`.
    pub peer_listen: String,
    /// An additional address for metrics and health checks, without TLS and credentials. The client port serves both, too.
    pub metrics_listen: Option<String>,
    pub storage: Storage,
    pub timing: Timing,
    pub api_limits: ApiLimits,
    pub watch: WatchLimits,
    pub rejections: RejectionLimits,
    /// The initial limits of a new cluster. Later, only a request of an admin changes them.
    pub limits: Limits,
    /// Number of log entries between two snapshots.
    pub snapshot_every: u64,
    /// Number of log entries before a snapshot that are kept, so that a slow follower can catch up without the snapshot.
    pub keep_log: u64,
    /// Says whether the size of the entries lowers these two numbers.
    pub size_limit: SizeLimit,
    /// The leader raises the cluster version when all members have supported a newer one for this time.
    pub upgrade_after: Duration,
    /// Number of log entries between two comparisons of the nodes' lock tables. The interval grows for large tables.
    /// Must be the same on every node.
    pub compare_every: u64,
    /// Number of threads that serve the connections of clients. With 0, the runtime that starts the node serves them.
    pub io_threads: usize,
    /// Passes requests through the queue of the I/O threads even if there are none. Simulations test the queue with this.
    pub uses_intake: bool,
    /// The cluster key. `None` is allowed only with `insecure`, and grants then have no sequencer.
    pub key: Option<KeySource>,
    /// Turns off TLS and access tokens, so that every caller may do everything.
    pub insecure: bool,
    /// A directory with `tls.crt`, `tls.key` and `ca.crt` for the client port. `None`: the certificate is derived from the key.
    pub tls: Option<PathBuf>,
    /// Like `tls`, for the peer port.
    pub peer_tls: Option<PathBuf>,
    /// DNS names and IP addresses for the derived certificate of the client port, besides the addresses of this node.
    pub tls_names: Vec<String>,
    /// Refuses host names that a web site could have, although the node listens beyond loopback. For `palisade dev`.
    pub refuses_public_names: bool,
    /// All nodes of the cluster run in this process, as in `palisade dev`. So no other cluster can call them, and nobody chooses their
    /// addresses.
    pub is_in_one_process: bool,
    /// The Git commit of the program, for the status. Empty if it is unknown.
    pub commit: &'static str,
}

/// A mistake in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("a node needs --members, or --join to be added to a running cluster")]
    NoCluster,
    #[error(
        "other nodes cannot connect to {0}; set --peer-advertise to the address at which they reach this node"
    )]
    PeerAddress(String),
    #[error("--members has {0} twice; give each node its own name")]
    MemberTwice(NodeName),
    #[error("--members has {0} nodes, but a cluster starts with one, three or five")]
    MemberCount(usize),
    #[error("{what} must be host:port, but is {address:?}{}", scheme_advice(address))]
    Address { what: &'static str, address: String },
    #[error(
        "a node needs --key or --insecure. Run `palisade key new cluster.key` once, copy the file to each node, and pass \
         --key cluster.key. With --insecure, everyone who can reach a node controls the cluster"
    )]
    NoKey,
    #[error("--insecure turns off TLS, so it cannot be combined with --tls, --peer-tls or --tls-names")]
    InsecureWithTls,
    #[error(
        "the node name {0:?} cannot be used in a certificate; use only ASCII letters, digits, and . _ - in --name and --members"
    )]
    NodeName(NodeName),
    #[error("--tls-names must list DNS names and IP addresses without a scheme or port, but has {0:?}")]
    TlsName(String),
    #[error("{0} must be at least 1, but is 0")]
    ZeroLimit(&'static str),
    #[error("{0}")]
    Timing(&'static str),
}

impl ServerConfig {
    /// Returns the default configuration of a node, which stores its data in memory.
    pub fn new(name: NodeName, cluster: ClusterName, members: Vec<InitialMember>) -> Self {
        Self {
            name,
            cluster,
            members,
            join: Vec::new(),
            peer_advertise: None,
            replace_after: Duration::from_secs(600),
            tokens_above: 0,
            listen: "127.0.0.1:0".into(),
            advertise: None,
            peer_listen: "127.0.0.1:0".into(),
            metrics_listen: None,
            storage: Storage::Memory,
            timing: Timing::default(),
            api_limits: ApiLimits::default(),
            watch: WatchLimits::default(),
            rejections: RejectionLimits::default(),
            limits: Limits::default(),
            snapshot_every: 500_000,
            compare_every: 4_096,
            io_threads: 0,
            keep_log: 200_000,
            size_limit: SizeLimit::default(),
            uses_intake: false,
            upgrade_after: Duration::from_secs(3_600),
            key: None,
            insecure: false,
            tls: None,
            peer_tls: None,
            tls_names: Vec::new(),
            refuses_public_names: false,
            is_in_one_process: false,
            commit: "",
        }
    }

    /// Returns the address that this node gives to other nodes.
    pub fn peer_address(&self) -> &str {
        let listed = self.members.iter().find(|member| member.name == self.name);
        self.peer_advertise
            .as_ref()
            .or(listed.map(|member| &member.peer_address))
            .unwrap_or(&self.peer_listen)
    }

    fn check_members(&self) -> Result<(), ConfigError> {
        if self.members.is_empty() && self.join.is_empty() {
            return Err(ConfigError::NoCluster);
        }
        for (at, member) in self.members.iter().enumerate() {
            if self.members[..at].iter().any(|earlier| earlier.name == member.name) {
                return Err(ConfigError::MemberTwice(member.name.clone()));
            }
            check_address("each address in --members", &member.peer_address)?;
        }
        if !matches!(self.members.len(), 0 | 1 | 3 | 5) {
            return Err(ConfigError::MemberCount(self.members.len()));
        }
        if self.peer_address().parse::<SocketAddr>().is_ok_and(|own| own.ip().is_unspecified()) {
            return Err(ConfigError::PeerAddress(self.peer_address().to_owned()));
        }
        self.join.iter().try_for_each(|address| check_address("--join", address))
    }

    /// Checks the values, and whether they fit together.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_members()?;
        let listens = [
            ("--listen", Some(&self.listen)),
            ("--advertise", self.advertise.as_ref()),
            ("--peer-listen", Some(&self.peer_listen)),
            ("--peer-advertise", self.peer_advertise.as_ref()),
            ("--metrics-listen", self.metrics_listen.as_ref()),
        ];
        for (what, address) in listens {
            let Some(address) = address else { continue };
            check_address(what, address)?;
        }
        self.check_security()?;
        self.api_limits.check()?;
        if self.rejections.storm_rejections == 0 {
            return Err(ConfigError::ZeroLimit("--storm-rejections"));
        }
        self.timing.check().map_err(ConfigError::Timing)
    }

    fn check_security(&self) -> Result<(), ConfigError> {
        if self.insecure {
            let has_tls = self.tls.is_some() || self.peer_tls.is_some() || !self.tls_names.is_empty();
            return if has_tls { Err(ConfigError::InsecureWithTls) } else { Ok(()) };
        }
        if self.key.is_none() {
            return Err(ConfigError::NoKey);
        }
        if let Some(name) = self.tls_names.iter().find(|name| !is_host(name)) {
            return Err(ConfigError::TlsName(name.clone()));
        }
        let is_allowed_in_certificate = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let mut names = self.members.iter().map(|member| &member.name).chain([&self.name]);
        let invalid = names.find(|name| !name.as_str().chars().all(is_allowed_in_certificate));
        invalid.map_or(Ok(()), |name| Err(ConfigError::NodeName(name.clone())))
    }
}

fn is_host(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || name.chars().all(|c| c.is_ascii_alphanumeric() || "._-*".contains(c))
}

fn scheme_advice(address: &str) -> String {
    address.split_once("://").map(|(scheme, _)| format!("; remove {scheme}://")).unwrap_or_default()
}

fn check_address(what: &'static str, address: &str) -> Result<(), ConfigError> {
    match address.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && !host.contains(['/', ' ']) && port.parse::<u16>().is_ok() =>
        {
            Ok(())
        }
        Some(_) | None => Err(ConfigError::Address { what, address: address.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::timing::ELECTION_MAX_LIMIT;

    fn config() -> ServerConfig {
        let name = |text: &str| NodeName::new(text).expect("a valid name");
        let member = |text: &str, port: u16| InitialMember {
            name: name(text),
            peer_address: format!("127.0.0.1:{port}"),
        };
        let members = vec![member("n1", 1), member("n2", 2), member("n3", 3)];
        let config = ServerConfig::new(name("n1"), ClusterName::new("c").expect("a valid name"), members);
        ServerConfig { insecure: true, ..config }
    }

    #[test]
    fn three_members_on_loopback_are_accepted() {
        assert_eq!(config().check(), Ok(()));
    }

    #[test]
    fn a_node_needs_a_key_or_the_insecure_flag() {
        assert_eq!(ServerConfig { insecure: false, ..config() }.check(), Err(ConfigError::NoKey));
        assert_eq!(
            ServerConfig { tls: Some("tls".into()), ..config() }.check(),
            Err(ConfigError::InsecureWithTls)
        );
    }

    #[test]
    fn invalid_member_lists_are_rejected() {
        let mut two = config();
        two.members.pop();
        assert_eq!(two.check(), Err(ConfigError::MemberCount(2)));
        assert_eq!(ServerConfig { members: Vec::new(), ..config() }.check(), Err(ConfigError::NoCluster));
        let mut twice = config();
        twice.members[2].name = twice.members[1].name.clone();
        assert!(matches!(twice.check(), Err(ConfigError::MemberTwice(_))));
    }

    #[test]
    fn addresses_that_no_client_can_use_are_rejected() {
        let advertising = ServerConfig { advertise: Some("node1".into()), ..config() };
        assert!(matches!(advertising.check(), Err(ConfigError::Address { what: "--advertise", .. })));
        let key = Some(KeySource::File("cluster.key".into()));
        let tls_names = ["*.example.com", "::1", "node1:7170"].map(str::to_owned).into();
        let secure = ServerConfig { insecure: false, key, tls_names, ..config() };
        assert_eq!(secure.check(), Err(ConfigError::TlsName("node1:7170".into())));
    }

    #[test]
    fn election_timeouts_up_to_10_s_are_accepted() {
        let mut slow = config();
        slow.timing.election_max = ELECTION_MAX_LIMIT;
        assert_eq!(slow.check(), Ok(()));
        slow.timing.election_max += Duration::from_millis(1);
        assert!(matches!(slow.check(), Err(ConfigError::Timing(_))));
    }
}
