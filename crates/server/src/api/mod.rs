//! The gRPC and HTTP API that every node offers to clients.
//!
//! Read [`operations`] first. It is a table with one row for each operation, from which the gRPC methods, HTTP paths and metric
//! labels are generated. A row also says which limits apply to the request, and when it is refused.
//!
//! A client sends requests either on a long-lived gRPC [`stream`], or as unary calls. A *frame* is one message of such a
//! stream, with any number of requests. A unary [`call`] becomes a frame on an [`internal`] stream, so both take the same path to
//! the leader. [`http`] offers the same operations as JSON, and [`simple`] implements `lock` and `renew` for scripts.
//! The client libraries that use HTTP call [`batch`], [`poll`] and [`observe`], and [`kubernetes`] serves locks as Leases.

mod authenticate;
mod batch;
mod call;
mod console;
pub mod decoders;
mod document;
pub(crate) mod entrance;
mod floor;
pub(crate) mod grpc_health;
mod health;
pub(crate) mod http;
mod input;
mod internal;
mod kubernetes;
mod observe;
mod openapi;
mod openapi_schemas;
pub(crate) mod operations;
mod poll;
pub(crate) mod port;
#[cfg(test)]
mod reference;
mod scrape;
mod simple;
mod sse;
mod stream;
mod table;

use std::net::IpAddr;
use std::sync::Arc;

use ::http::Extensions;
use axum::response::Response;
use palisade_host::Remote;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_server::LockServiceServer;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use tonic::service::Routes;

pub(crate) use self::batch::RELEASES_BYTES_MAX;

use crate::coordinator::Coordinator;
use crate::error;
use crate::limits::address_rates::Rates;
use crate::limits::semaphore;
use crate::node_state::NodeState;
use crate::security::signer::SigningThreads;
use crate::stream::Router;
use crate::watches::Watches;

/// The name of the service in the protocol.
pub(crate) const SERVICE: &str = "palisade.v1.LockService";

/// The state that all operations of a node share. Each layer of the router clones it for each request, so it is one pointer.
#[derive(Clone)]
pub(crate) struct Api(Arc<Shared>);

impl std::ops::Deref for Api {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

pub(crate) struct Shared {
    pub(crate) state: Arc<NodeState>,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) router: Arc<Router>,
    watches: Arc<Watches>,
    /// Limits the unary calls in progress.
    calls: Arc<Semaphore>,
    /// Limits the unary keepalives in progress. They have their own limit, so that waiting calls can't block them.
    keepalives: Arc<Semaphore>,
    /// Limits the batches and the unary releases in progress.
    releases: Arc<Semaphore>,
    /// Limits the polls that wait for news, and the calls of observers.
    polls: Semaphore,
    signing_threads: Arc<SigningThreads>,
    /// The latest survey, which asks all members for their status (see `health.rs`). Callers that arrive before it starts
    /// share its result.
    survey: parking_lot::Mutex<Option<health::SharedSurvey>>,
    /// When the last successful `catch_up` sent its read to the leader. `catch_up` waits until this node has applied all
    /// completed commands, and keeps the mutex locked while it runs.
    last_catch_up: Mutex<Option<Instant>>,
    /// Limits the requests per second from each client address.
    request_rates: Rates,
    /// Limits the polls per second from each client address. They have their own limit, so that other calls can't cost a lease.
    poll_rates: Rates,
    /// Limits the releases per second that exceed `request_rates`, so that other requests of the address can't block them.
    release_rates: Rates,
    /// Limits the `report_rejections` requests per second from each client address.
    report_rates: Rates,
}

impl Api {
    pub(crate) fn new(coordinator: Arc<Coordinator>, router: Arc<Router>, watches: Arc<Watches>) -> Self {
        let limits = coordinator.state.config.api_limits;
        Self(Arc::new(Shared {
            state: coordinator.state.clone(),
            coordinator,
            router,
            watches,
            calls: Arc::new(semaphore(limits.calls_max)),
            keepalives: Arc::new(semaphore(limits.calls_max)),
            releases: Arc::new(semaphore(limits.calls_max)),
            polls: semaphore(limits.connections_max),
            signing_threads: Arc::default(),
            survey: parking_lot::Mutex::default(),
            last_catch_up: Mutex::default(),
            request_rates: Rates::new(limits.client_requests_per_second),
            poll_rates: Rates::new(limits.client_requests_per_second),
            release_rates: Rates::new(limits.client_requests_per_second),
            report_rates: Rates::new(limits.reports_per_second),
        }))
    }

    /// Returns the gRPC service, with reflection.
    pub(crate) fn grpc(&self) -> Result<Routes, tonic_reflection::server::Error> {
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(palisade_proto::DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                .with_service_name(SERVICE)
                .with_service_name("grpc.health.v1.Health")
        };
        let max = self.state.config.api_limits.message_bytes_max;
        // Many tools, such as Python's reflection client, still use `v1alpha`.
        Ok(Routes::new(LockServiceServer::new(self.clone()).max_decoding_message_size(max))
            .add_service(reflection().build_v1()?)
            .add_service(reflection().build_v1alpha()?))
    }

    /// Adds the token base to a response as a header. Each bootstrap chooses a new token base, so a client can see from this
    /// header that the cluster was created again, and that its locks are gone.
    fn with_token_base(&self, mut response: Response) -> Response {
        response.headers_mut().insert(palisade_proto::TOKEN_BASE_HEADER, self.token_base().into());
        response
    }

    fn token_base(&self) -> u64 {
        self.state.replica.read(|table| table.header().token_base.get())
    }

    /// Returns the addresses that clients learn from `batch` and `poll`.
    fn addresses(&self) -> Option<v1::Addresses> {
        let v1::Leader { client_address, members, token_base, .. } = self.router.leader();
        (!members.is_empty()).then_some(v1::Addresses { leader: client_address, members, token_base })
    }

    /// Counts `count` requests against the rate limit of a client address. Above the limit, the error says when to retry.
    fn admit(&self, client: Option<IpAddr>, count: usize) -> Result<(), v1::Error> {
        self.count_against(&self.request_rates, "requests", client, count)
    }

    /// Counts releases that `admit` has refused.
    fn admit_releases(&self, client: Option<IpAddr>, count: usize) -> Result<(), v1::Error> {
        self.count_against(&self.release_rates, "requests", client, count)
    }

    fn admit_reports(&self, client: Option<IpAddr>, count: usize) -> Result<(), v1::Error> {
        self.count_against(&self.report_rates, "reports of rejections", client, count)
    }

    fn count_against(
        &self,
        rates: &Rates,
        what: &str,
        client: Option<IpAddr>,
        count: usize,
    ) -> Result<(), v1::Error> {
        let Some(client) = client else { return Ok(()) };
        let taken = rates.take(client, count, self.state.host.clock.now());
        taken.map_err(|wait| error::rate_limited(rates.limit(), what, wait))
    }
}

/// Returns the address of the client, which the transport adds to each request.
fn client_of(extensions: &Extensions) -> Option<IpAddr> {
    extensions.get::<Remote>().map(|remote| remote.address.ip())
}
