//! Defines and validates the settings of a client. The program fills in a [`ClientConfig`], and `Settings` is its validated
//! form.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::ClientName;
use palisade_core::lease::CLOCK_DRIFT;
use palisade_core::limits::{TTL_DEFAULT, TTL_MAX, TTL_MIN};
use palisade_host::input;

use crate::connection::connector::Connector;
use crate::connection::context::{Context, ContextError, ContextInUse};
use crate::connection::credentials::CredentialSource;
use crate::connection::known_nodes::{Discovery, KnownNodes};
use crate::connection::nodes_file::NodesFile;

/// Shortest time between two HTTP/2 pings on a silent connection. The connection is closed if a ping has no response for the same
/// time.
const CONNECTION_KEEPALIVE_MIN: Duration = Duration::from_millis(500);
/// Longest time between two HTTP/2 pings on a silent connection.
const CONNECTION_KEEPALIVE_MAX: Duration = Duration::from_secs(5);

/// Longer timeouts are cut to this, so that points in time stay within the range of the clocks.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The configuration of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The nodes, as `host:port` of their client ports. The client tries them in this order. Watches start at a random one.
    pub endpoints: Vec<String>,
    /// The source of the TLS settings and the credential. The client connects to `endpoints`, even if the context has others.
    pub context: ContextInUse,
    /// The name that others see as the holder of the locks. Sequencers contain it as well. With a configuration from the
    /// environment or from a file, the default is `HOST/PID`. Otherwise it is empty.
    pub name: ClientName,
    /// The TTL of the sessions: 2 s to 24 h, by default 10 s. If this process dies, its locks stay locked for this time, plus
    /// their lock-delay.
    pub ttl: Duration,
    /// How much faster or slower this machine's clock may run than the leader's, as a fraction from 0 to 0.5. The default is
    /// 0.01, which is 1 %. With a larger value, the client stops relying on its lease earlier.
    pub drift: f64,
    /// A safety margin: the client treats its lease as expired this much earlier, in addition to the time for `drift`. At most
    /// half of the TTL. `None` means a tenth of the TTL, and at least 100 ms.
    pub margin: Option<Duration>,
    /// Whether the client connects directly to the leader, which is the default. If false, it stays with the node that it has
    /// reached, and that node forwards the requests. It then only connects to `endpoints`, whatever `discovery` says.
    pub follow_leader: bool,
    /// Whether the client also connects to members that it learns from the cluster, and that aren't in `endpoints`. The default
    /// is [`Discovery::InMemory`].
    pub discovery: Discovery,
    /// How long a call waits until the cluster has committed or refused its request, by default 10 s. The time in the queue of
    /// a lock doesn't count. After this timeout, the call returns `Unavailable`. The client then still repeats a release or a
    /// close in the background, and cancels an acquire request.
    pub request_timeout: Duration,
    /// The file with which [`Client::replace_session`](crate::Client::replace_session) frees the locks of an earlier process
    /// that died. One client can use it at a time.
    pub state_file: Option<PathBuf>,
}

impl ClientConfig {
    /// Sets the state file of [`Client::replace_session`](crate::Client::replace_session).
    pub fn state_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.state_file = Some(path.into());
        self
    }

    /// Returns the default configuration for nodes that run with `--insecure`, for example `["127.0.0.1:7170"]`.
    pub fn new<I, S>(endpoints: I) -> Self
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Self::from_context(Context { endpoints, ..Context::default() })
    }

    /// Returns the default configuration for the cluster of a context.
    pub fn from_context(context: Context) -> Self {
        ContextInUse { context, path: None }.into()
    }

    /// Returns the default configuration for the cluster of a context file. The client reads the authority and the credential
    /// again for each new connection, so you can replace the file while the client runs.
    ///
    /// # Errors
    ///
    /// If the file can't be read, or isn't a context.
    pub fn from_context_file(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let context = ContextInUse::of_tests().unwrap_or_else(|| ContextInUse::read(path.as_ref()));
        Ok(Self::of_this_process(context?))
    }

    /// Finds the cluster as the `palisade` program does. It uses the first of these that exists: the context in
    /// `PALISADE_CONTEXT`, the nodes in `PALISADE_ENDPOINTS`, the selected context, and 127.0.0.1:7170.
    ///
    /// # Errors
    ///
    /// As [`ClientConfig::from_context_file`].
    pub fn from_env() -> Result<Self, ConfigError> {
        let endpoints = std::env::var("PALISADE_ENDPOINTS").unwrap_or_default();
        let endpoints: Vec<_> = input::list_items(&endpoints).map(str::to_owned).collect();
        Self::find(&endpoints)
    }

    /// Does the same as [`ClientConfig::from_env`], with `endpoints` in place of `PALISADE_ENDPOINTS`.
    pub(crate) fn find(endpoints: &[String]) -> Result<Self, ConfigError> {
        let named = std::env::var_os("PALISADE_CONTEXT").filter(|named| !named.is_empty());
        Ok(Self::of_this_process(ContextInUse::find(named.as_deref().map(Path::new), endpoints)?))
    }

    /// Returns the default configuration, with `HOST/PID` as the name of the client.
    fn of_this_process(context: ContextInUse) -> Self {
        let name = ClientName::new(&palisade_host::process_name()).unwrap_or_else(|_| ClientName::unnamed());
        Self { name, ..context.into() }
    }
}

impl From<ContextInUse> for ClientConfig {
    fn from(context: ContextInUse) -> Self {
        Self {
            endpoints: context.context.endpoints.clone(),
            context,
            name: ClientName::unnamed(),
            ttl: Duration::from_millis(TTL_DEFAULT.0),
            drift: CLOCK_DRIFT,
            margin: None,
            follow_leader: true,
            discovery: Discovery::InMemory,
            request_timeout: Duration::from_secs(10),
            state_file: None,
        }
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The context can't be used.
    #[error(transparent)]
    Context(#[from] ContextError),
    /// The list of endpoints is empty.
    #[error("no endpoint is configured: add at least one node, for example 127.0.0.1:7170")]
    NoEndpoints,
    /// An endpoint is not `host:port`.
    #[error("the endpoint must be host:port, for example 127.0.0.1:7170, but is {:?}{}", .0, https_advice(.0))]
    Endpoint(String),
    /// The TTL is out of range.
    #[error("the TTL must be between 2 s and 24 h, but is {0:?}")]
    Ttl(Duration),
    /// The clock drift is out of range.
    #[error("the clock drift must be between 0 and 0.5, but is {0}")]
    Drift(f64),
    /// The margin is too long for the TTL.
    #[error("the margin must be at most half of the TTL of {ttl:?}, but is {margin:?}")]
    Margin {
        /// The configured TTL.
        ttl: Duration,
        /// The configured margin.
        margin: Duration,
    },
    /// The request timeout is 0.
    #[error("the request timeout must be longer than 0 s")]
    RequestTimeout,
    /// The state file can't be opened, or another process uses it.
    #[error("could not open the state file {}: {message}", path.display())]
    StateFile {
        /// The path of the file.
        path: PathBuf,
        /// An explanation for people.
        message: String,
    },
    /// The client was created outside of a tokio runtime.
    #[error("the client needs a tokio runtime: create it in an async function")]
    NoRuntime,
}

fn https_advice(endpoint: &str) -> &'static str {
    match endpoint.to_ascii_lowercase().starts_with("https://") {
        true => "; TLS needs a context with an `authority`, so name one, or remove https://",
        false => "",
    }
}

/// A validated `ClientConfig`, and the connector and node list that were built from it.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) connector: Connector,
    pub(crate) nodes: Arc<KnownNodes>,
    pub(crate) name: ClientName,
    pub(crate) ttl: Duration,
    pub(crate) follow_leader: bool,
    pub(crate) request_timeout: Duration,
    pub(crate) drift: f64,
    pub(crate) margin: Option<Duration>,
}

impl TryFrom<ClientConfig> for Settings {
    type Error = ConfigError;

    fn try_from(config: ClientConfig) -> Result<Self, ConfigError> {
        let endpoints = input::addresses(&config.endpoints, config.context.context.authority.is_some());
        if endpoints.is_empty() {
            return Err(ConfigError::NoEndpoints);
        }
        let endpoints = endpoints.iter().map(|text| parse_endpoint(text)).collect::<Result<_, _>>()?;
        let millis = config.ttl.as_millis();
        if millis < TTL_MIN.0.into() || millis > TTL_MAX.0.into() {
            return Err(ConfigError::Ttl(config.ttl));
        }
        if !(0.0..=0.5).contains(&config.drift) {
            return Err(ConfigError::Drift(config.drift));
        }
        if let Some(margin) = config.margin
            && margin > config.ttl / 2
        {
            return Err(ConfigError::Margin { ttl: config.ttl, margin });
        }
        if config.request_timeout.is_zero() {
            return Err(ConfigError::RequestTimeout);
        }
        // The time between two HTTP/2 pings. A dead node is noticed after at most twice this time. With a sixth of the TTL, the
        // client can then still reach another node before its lease ends.
        let keepalive = (config.ttl / 6).clamp(CONNECTION_KEEPALIVE_MIN, CONNECTION_KEEPALIVE_MAX);
        let discovery = if config.follow_leader { config.discovery } else { Discovery::Off };
        let nodes = Arc::new(KnownNodes::new(endpoints, discovery, NodesFile::of(&config.context)));
        Ok(Self {
            connector: Connector::new(CredentialSource::new(config.context)?, nodes.clone(), keepalive),
            nodes,
            name: config.name,
            ttl: config.ttl,
            follow_leader: config.follow_leader,
            request_timeout: config.request_timeout.min(REQUEST_TIMEOUT_MAX),
            drift: config.drift,
            margin: config.margin,
        })
    }
}

/// Returns `host:port` of an endpoint, which can also be an `http://` URL.
fn parse_endpoint(text: &str) -> Result<String, ConfigError> {
    let bare = text.trim_prefix("http://").trim_end_matches('/');
    let port = bare
        .rsplit_once(':')
        .and_then(|(host, port)| (!host.is_empty() && !host.contains('/')).then_some(port));
    match port.map(str::parse::<u16>) {
        Some(Ok(_)) => Ok(bare.to_owned()),
        Some(Err(_)) | None => Err(ConfigError::Endpoint(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port() {
        assert_eq!(parse_endpoint("node-1:7170"), Ok("node-1:7170".to_owned()));
        assert_eq!(parse_endpoint("http://[::1]:7170/"), Ok("[::1]:7170".to_owned()));
        for bad in ["https://node-1:7170", "node-1", ":7170", "node-1:port", "node-1:70000"] {
            assert_eq!(parse_endpoint(bad), Err(ConfigError::Endpoint(bad.to_owned())));
        }
    }

    #[test]
    fn invalid_settings_are_errors() {
        let valid = ClientConfig::new(["a:1"]);
        assert!(Settings::try_from(valid.clone()).is_ok());
        let no_endpoints = ClientConfig { endpoints: Vec::new(), ..valid.clone() };
        assert_eq!(Settings::try_from(no_endpoints).err(), Some(ConfigError::NoEndpoints));
        let short_ttl = ClientConfig { ttl: Duration::from_secs(1), ..valid.clone() };
        assert!(matches!(Settings::try_from(short_ttl), Err(ConfigError::Ttl(_))));
        let long_margin = ClientConfig { margin: Some(Duration::from_secs(6)), ..valid.clone() };
        assert!(matches!(Settings::try_from(long_margin), Err(ConfigError::Margin { .. })));
        let large_drift = ClientConfig { drift: 0.9, ..valid };
        assert!(matches!(Settings::try_from(large_drift), Err(ConfigError::Drift(_))));
    }
}
