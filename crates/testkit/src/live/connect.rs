//! Connects to a cluster as root, with any access token, or with none.

use std::path::{Path, PathBuf};
use std::process::Command;

use palisade_client::{Client, ClientConfig, Context};
use palisade_host::tls::ClientTls;
use palisade_host::{Host, SharedNet};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::http::HttpClient;
use super::{Live, WAIT_TIMEOUT, program};
use crate::cluster::ProcessCluster;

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

/// Returns a new connection to one node that may do everything. It reconnects after each loss.
pub fn root_channel(cluster: &ProcessCluster, node: usize) -> Channel {
    channel_as(cluster, node, cluster.root_context().token)
}

fn channel_as(cluster: &ProcessCluster, node: usize, token: Option<String>) -> Channel {
    let address = &cluster.nodes()[node].client_address;
    // Pings are rare, so that the connection outlasts a pause of its node.
    let channel = palisade_host::channel(net(cluster.tls()), address, WAIT_TIMEOUT).unwrap();
    InterceptedService::new(channel, Bearer(token))
}

fn net(tls: Option<ClientTls>) -> SharedNet {
    match tls {
        Some(tls) => tls.over(Host::system().net),
        None => Host::system().net,
    }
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
    pub fn root_token(&self) -> String {
        self.cluster.key().root_token()
    }

    /// Returns a context with all nodes and this access token.
    pub fn context(&self, token: &str) -> Context {
        Context { token: Some(token.to_owned()), ..self.root_context() }
    }

    /// Returns a context that may do everything. If the cluster is insecure, it only has the endpoints.
    pub fn root_context(&self) -> Context {
        self.cluster.root_context()
    }

    /// Writes [`Live::root_context`] to a new file.
    pub fn root_context_file(&self) -> PathBuf {
        self.save(&self.root_context())
    }

    /// Returns the default settings of a client that knows all nodes and may do everything.
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::from_context(self.root_context())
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

    /// Returns a new connection to one node, for unary calls and raw streams.
    pub fn channel_as(&self, node: usize, token: Option<&str>) -> Channel {
        channel_as(&self.cluster, node, token.map(str::to_owned))
    }

    /// Returns an HTTP client for one node that may do everything.
    pub fn http(&self, node: usize) -> HttpClient {
        self.http_as(node, self.root_context().token.as_deref())
    }

    /// Returns an HTTP client for one node.
    pub fn http_as(&self, node: usize, token: Option<&str>) -> HttpClient {
        let net = net(self.cluster.tls().map(|tls| tls.for_http1()));
        HttpClient { net, address: self.address(node).to_owned(), token: token.map(str::to_owned) }
    }

    /// Returns a command that runs the tested program with [`Live::root_context`].
    pub fn palisade(&self) -> Command {
        self.palisade_as(&self.root_context_file())
    }

    /// Returns a command that runs the tested program with a context, in the directory of the cluster.
    pub fn palisade_as(&self, context: &Path) -> Command {
        let mut command = palisade();
        command.env("PALISADE_CONTEXT", context).current_dir(self.cluster.directory());
        command
    }
}
