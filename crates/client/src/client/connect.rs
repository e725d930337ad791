//! Creates a client with the default settings. For other settings, pass a [`ClientConfig`] to [`Client::new`].

use std::path::Path;

use crate::client::Client;
use crate::connection::config::{ClientConfig, ConfigError};
use crate::connection::context::ContextFolder;

/// Returns a client of these nodes, for example `["10.0.0.1:7170", "10.0.0.2:7170"]`. It connects in the background.
///
/// The authority and the access token come from the context in `PALISADE_CONTEXT`. Without this variable, the client doesn't
/// use TLS, so the nodes must run with `--insecure`.
///
/// # Errors
///
/// If an endpoint or the context is invalid, or if this is called outside of a tokio runtime.
pub fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, ConfigError> {
    let endpoints: Vec<String> = endpoints.into_iter().map(Into::into).collect();
    let config = ClientConfig::find(&endpoints)?;
    if crate::connection::context::ContextInUse::of_tests().is_some() {
        return Client::new(config);
    }
    Client::new(ClientConfig { endpoints, ..config })
}

/// Returns a client of the cluster that the `palisade` program would use: see [`ClientConfig::from_env`].
///
/// # Errors
///
/// As [`connect()`].
pub fn connect_default() -> Result<Client, ConfigError> {
    Client::new(ClientConfig::from_env()?)
}

/// Returns a client for the cluster that a context describes. A value with `/` or `.` is the path of the context file. Any
/// other value is the name of a context in the user's folder, usually `~/.config/palisade`.
///
/// # Errors
///
/// As [`connect()`].
pub fn connect_context(name_or_path: impl AsRef<Path>) -> Result<Client, ConfigError> {
    Client::new(ClientConfig::from_context_file(ContextFolder::resolve(name_or_path.as_ref())?)?)
}
