//! Opens all connections to nodes, and recognizes failures that only a person can repair.
//!
//! Such a failure is a *denial*: TLS failed, the credential is invalid, or a right is missing. The client repeats other failed
//! calls until their timeout. [`Denials`] decides when it reports a denial instead.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use palisade_host::dns::{self, Freshness};
use palisade_host::mismatch::{self, Protocol};
use palisade_host::{SharedNet, channel};
use palisade_proto::convert::error::{error_of, status_of};
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::connection::credentials::{CredentialSource, Credentials};
use crate::connection::known_nodes::KnownNodes;
use crate::error::TLS_FAILED;

/// The gRPC client of one node.
pub(crate) type Node = LockServiceClient<InterceptedService<Channel, Credentials>>;

/// The client reports a denial only after it has lasted this long. A principal or right that was just added may not have
/// reached every node yet.
const DENIED_MIN: Duration = Duration::from_millis(500);
/// Replaces `DENIED_MIN` if TLS or the credential fails although it has worked before. The credential may just have been
/// renewed, and the new context file may be about to arrive.
const RENEWAL_WAIT: Duration = Duration::from_secs(3);
/// How often a new connection also refreshes the addresses of the other nodes.
const PREFETCH_EVERY: Duration = Duration::from_secs(300);

/// Connects to nodes with the current credentials. All calls and streams of a client share one connector.
#[derive(Debug)]
pub(crate) struct Connector {
    credentials: CredentialSource,
    nodes: Arc<KnownNodes>,
    /// The time between two HTTP/2 pings on a silent connection.
    pub(crate) keepalive: Duration,
    /// Whether any call of this client has succeeded so far.
    was_accepted: AtomicBool,
    /// The address and the error of the last call. `None` if that call succeeded, or if no call has ended yet.
    last_failure: Mutex<Option<String>>,
}

impl Connector {
    pub(crate) fn new(credentials: CredentialSource, nodes: Arc<KnownNodes>, keepalive: Duration) -> Self {
        Self {
            credentials,
            nodes,
            keepalive,
            was_accepted: AtomicBool::new(false),
            last_failure: Mutex::default(),
        }
    }

    pub(crate) fn last_failure(&self, net: &SharedNet) -> Option<String> {
        let trouble = || self.nodes.all().iter().find_map(|node| Some(dns::trouble(net, node)?.text));
        self.last_failure.lock().clone().or_else(trouble)
    }

    /// Looks up all known nodes in the background, because DNS may be down by the time that a failover needs them.
    pub(crate) fn prefetch(&self, net: &SharedNet) {
        for node in self.nodes.all() {
            dns::prefetch(net, &node, PREFETCH_EVERY);
        }
    }

    /// Returns the network and the credentials for a connection to `address`. Unless DNS has just confirmed where that leads,
    /// another cluster may be there now, so the credentials then name this client's cluster.
    async fn prepare(&self, net: &SharedNet, address: &str) -> Result<(SharedNet, Credentials), Status> {
        self.prefetch(net);
        let mut credentials = self.credentials.load();
        let can_verify = credentials.has_tls() || self.nodes.token_base().is_some();
        let needed = if can_verify { Freshness::Remembered } else { Freshness::Recent };
        let resolved = dns::resolve(net, address, needed).await;
        let resolved = resolved.map_err(|error| Status::unavailable(error.to_string()))?;
        credentials.token_base = self.nodes.token_base().filter(|_| resolved.freshness != Freshness::Current);
        Ok((resolved.net, credentials))
    }

    /// Makes one call on a new connection. The caller must set a timeout.
    ///
    /// Fails if the node is left over from an earlier incarnation of the cluster. The client recognizes this by the token base
    /// in the response, which is then lower than one that it has seen before.
    pub(crate) async fn call<T, F>(
        &self,
        net: &SharedNet,
        address: &str,
        request: impl FnOnce(Node) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (pinned, credentials) = self.prepare(net, address).await?;
        let channel = channel(credentials.over(pinned.clone()), address, self.keepalive)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let result = request(LockServiceClient::with_interceptor(channel, credentials.clone())).await;
        if credentials.token_base.is_some_and(|expected| is_from_other_cluster(&result, expected)) {
            dns::note_refusal(net, address);
        }
        let status = match result {
            Ok(response) => {
                self.nodes.record_token_base(palisade_proto::token_base_of(response.metadata()))?;
                self.was_accepted.store(true, Ordering::Relaxed);
                *self.last_failure.lock() = None;
                return Ok(response.into_inner());
            }
            Err(status) => status,
        };
        // A node can refuse the credential before it compares the token base that the call has named, so it may be of another cluster.
        if credentials.token_base.is_none() {
            self.nodes.record_token_base(palisade_proto::token_base_of(status.metadata()))?;
        }
        let status = self.explain(&pinned, address, &credentials, status).await;
        *self.last_failure.lock() =
            Some(format!("{address}: {}", dns::explain(net, address, &mismatch::reason(&status))));
        Err(status)
    }

    /// Replaces the status of a call that has reached the wrong thing with one that says so.
    async fn explain(
        &self,
        net: &SharedNet,
        address: &str,
        credentials: &Credentials,
        status: Status,
    ) -> Status {
        let tls_failed =
            |message| status_of(&v1::Error { name: TLS_FAILED.to_owned(), message, ..v1::Error::default() });
        if credentials.has_tls() {
            let Some(why) = mismatch::of_tls_call(&credentials.over(net.clone()), address, &status).await
            else {
                return status;
            };
            return tls_failed(format!(
                "could not connect to {address} with {}: {why}",
                self.credentials.describe()
            ));
        }
        match mismatch::of_plain_call(net, address, &status).await {
            Some(Protocol::Tls) => tls_failed(format!(
                "{address} uses TLS, but this client has no context with a CA certificate; set PALISADE_CONTEXT to a context of this cluster"
            )),
            Some(_) => Status::unavailable(mismatch::NOT_A_NODE),
            None => status,
        }
    }

    /// Returns the error for callers if the status is a denial.
    fn denial(&self, status: &Status) -> Option<v1::Error> {
        let mut error = error_of(status)?;
        if status.code() == Code::Unauthenticated {
            error.message =
                format!("the cluster does not accept {}: {}", self.credentials.describe(), error.message);
            return Some(error);
        }
        (status.code() == Code::PermissionDenied || error.name == TLS_FAILED).then_some(error)
    }
}

/// A node that refuses a call for another cluster sends no token base. A status that a node has sent has no source error.
fn is_from_other_cluster<T>(result: &Result<Response<T>, Status>, expected: u64) -> bool {
    match result {
        Ok(response) => palisade_proto::token_base_of(response.metadata()) != expected,
        Err(status) => {
            status.source().is_none() && palisade_proto::token_base_of(status.metadata()) != expected
        }
    }
}

/// Counts the failed attempts of one stream or call, from its first denial until a success.
#[derive(Debug, Default)]
pub(crate) struct Denials {
    /// The time of the first denial, and the number of failed attempts after it.
    first: Option<(Instant, usize)>,
}

impl Denials {
    pub(crate) fn has_any(&self) -> bool {
        self.first.is_some()
    }

    pub(crate) fn record_success(&mut self) {
        self.first = None;
    }

    /// Records a failed attempt. Returns the error for callers if the client should give up, and `None` if it should try again.
    ///
    /// It gives up if this failure is a denial, and the first denial was long enough ago. Since then, as many attempts must
    /// have failed as there are known nodes, because a single node can be misconfigured.
    pub(crate) fn record_failure(&mut self, connector: &Connector, status: &Status) -> Option<v1::Error> {
        if let Some((_, attempts)) = &mut self.first {
            *attempts += 1;
        }
        let error = connector.denial(status)?;
        let (since, attempts) = *self.first.get_or_insert((Instant::now(), 0));
        let may_be_renewed =
            status.code() != Code::PermissionDenied && connector.was_accepted.load(Ordering::Relaxed);
        let wait = if may_be_renewed { RENEWAL_WAIT } else { DENIED_MIN };
        (attempts >= connector.nodes.all().len() && since.elapsed() >= wait).then_some(error)
    }
}
