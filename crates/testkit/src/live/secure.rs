//! Starts clusters with TLS and access tokens, and connects to them with any access token or none.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, Context};
use palisade_host::tls::{ClientTls, NODE_NAME};
use palisade_host::{Host, SharedNet};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::http::HttpClient;
use super::{Live, program};

/// A gRPC connection that sends its access token, if it has one, with each call.
pub type Channel = InterceptedService<tonic::transport::Channel, Bearer>;

#[derive(Clone)]
pub struct Bearer(Option<String>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        Ok(request)
    }
}

pub(super) fn channel_over(net: SharedNet, address: &str, token: Option<&str>) -> Channel {
    let channel = palisade_host::channel(net, address, Duration::from_secs(5)).unwrap();
    InterceptedService::new(channel, Bearer(token.map(str::to_owned)))
}

/// Returns a command that runs the tested program. It ignores the user's contexts. It also ignores the variables that `palisade
/// lock` sets, in case the tests themselves run under a lock.
pub fn palisade() -> Command {
    let mut command = Command::new(program());
    for variable in ["PALISADE_CONTEXT", "PALISADE_ENDPOINTS", "PALISADE_SEQUENCER", "PALISADE_HELD"] {
        command.env_remove(variable);
    }
    // The program looks for contexts below this path. Nobody can create a folder in /dev/null, not even root, so it finds none.
    command.env("XDG_CONFIG_HOME", "/dev/null");
    command
}

impl Live {
    /// Prepares a secure cluster of `count` nodes without starting them.
    pub fn prepare_secure(count: usize) -> Self {
        Self::prepare(count).secure()
    }

    /// Starts a secure cluster of `count` nodes and waits until all are ready.
    pub async fn start_secure(count: usize) -> Self {
        Self::start_secure_with(count, &[]).await
    }

    /// Like [`Live::start_secure`], with additional flags for each node.
    pub async fn start_secure_with(count: usize, flags: &[&str]) -> Self {
        let mut live = Self::prepare_with(count, flags).secure();
        live.cluster.start_all().unwrap();
        live.ready().await;
        live
    }

    fn secure(self) -> Self {
        let mut live = Self { cluster: self.cluster.secure(), is_secure: true, ..self };
        let root = live.root_token();
        live.channels = (0..live.channels.len()).map(|node| live.channel_as(node, Some(&root))).collect();
        live
    }

    pub fn root_token(&self) -> String {
        self.cluster.key().root_token()
    }

    /// Returns a context with all nodes and this access token.
    pub fn context(&self, token: &str) -> Context {
        Context {
            endpoints: self.cluster.endpoints(),
            authority: Some(self.cluster.key().authority()),
            server_name: Some(NODE_NAME.to_owned()),
            token: Some(token.to_owned()),
            ..Context::default()
        }
    }

    /// Returns a context that may do everything. If the cluster isn't secure, it only has the endpoints.
    pub fn root_context(&self) -> Context {
        if self.is_secure {
            return self.context(&self.root_token());
        }
        Context { endpoints: self.cluster.endpoints(), ..Context::default() }
    }

    /// Writes a context with this access token to a new file.
    pub fn context_file(&self, token: &str) -> PathBuf {
        self.save(&self.context(token))
    }

    /// Writes a context to a new file, which is removed with the cluster.
    pub fn save(&self, context: &Context) -> PathBuf {
        let path = tempfile::tempdir_in(self.cluster.directory()).unwrap().keep().join("context.json");
        context.write(&path).unwrap();
        path
    }

    pub fn client_as(&self, token: &str) -> Client {
        Client::new(ClientConfig::from_context(self.context(token))).unwrap()
    }

    /// Returns a new TLS connection to one node, for unary calls and raw streams.
    pub fn channel_as(&self, node: usize, token: Option<&str>) -> Channel {
        channel_over(self.tls().over(Host::system().net), self.address(node), token)
    }

    /// Returns an HTTP client for one node that may do everything.
    pub fn http(&self, node: usize) -> HttpClient {
        if self.is_secure {
            return self.http_as(node, Some(&self.root_token()));
        }
        HttpClient::plain(self.address(node))
    }

    /// Returns an HTTPS client for one node.
    pub fn http_as(&self, node: usize, token: Option<&str>) -> HttpClient {
        let net = self.tls().for_http1().over(Host::system().net);
        HttpClient { net, address: self.address(node).to_owned(), token: token.map(str::to_owned) }
    }

    /// Returns a command that runs the tested program with [`Live::root_context`].
    pub fn palisade(&self) -> Command {
        self.palisade_as(&self.save(&self.root_context()))
    }

    /// Returns a command that runs the tested program with a context, in the directory of the cluster.
    pub fn palisade_as(&self, context: &Path) -> Command {
        let mut command = palisade();
        command.env("PALISADE_CONTEXT", context).current_dir(self.cluster.directory());
        command
    }

    fn tls(&self) -> ClientTls {
        ClientTls::new(&self.cluster.key().authority(), Some(NODE_NAME), None).unwrap()
    }
}
