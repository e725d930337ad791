//! Starts the servers of a node's ports: for peers, for clients and for metrics.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn;
use futures_util::stream::{self, StreamExt};
use palisade_host::Incoming;
use palisade_proto::raft::v1::relay_server::RelayServer;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::Connected;

use super::error::NodeError;
use super::{FailureSender, Node};
use crate::api::entrance::Entrance;
use crate::api::grpc_health::GrpcHealth;
use crate::api::port::{self, Protection, wrong_port};
use crate::api::{Api, http};
use crate::monitoring::handshakes::{HandshakeLog, Port};
use crate::relay::forward::RelayService;
use crate::tasks::{Failure, readiness};

/// A connection to a client that died is detected within twice this time.
const CLIENT_KEEPALIVE: Duration = Duration::from_secs(10);
/// A connection to a peer that died is detected within twice this time.
const PEER_KEEPALIVE: Duration = Duration::from_secs(2);

impl Node {
    pub(super) fn serve_peers(&mut self, listener: Box<dyn palisade_host::Listener>, failed: FailureSender) {
        let relay = RelayService { coordinator: self.coordinator.clone(), router: self.router.clone() };
        let relay = RelayServer::new(relay)
            .max_decoding_message_size(crate::relay::forward::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(crate::relay::forward::MESSAGE_BYTES_MAX);
        let routes = Routes::new(self.state.replica.peer_server())
            .add_service(relay)
            .add_service(self.state_check.server(self.state.replica.clone()))
            .into_axum_router()
            .fallback(wrong_port::at_peer_port);
        let incoming = Incoming::at_most(port::PEER_CONNECTIONS_MAX, listener);
        let server = palisade_host::server(self.state.replica.stretch(PEER_KEEPALIVE))
            .layer(tower::util::MapRequestLayer::new(port::trust_peer))
            .add_routes(routes.into())
            .serve_with_incoming_shutdown(
                self.with_tls(incoming, Port::Peer),
                self.listeners.clone().cancelled_owned(),
            );
        self.tasks.spawn(report_failure(server, failed, "peers"));
    }

    /// Adds the port's certificates, and counts and logs its failed handshakes.
    fn with_tls(&self, incoming: Incoming, port: Port) -> Incoming {
        let tls = match port {
            Port::Client => self.state.keyring.client_port.clone(),
            Port::Peer => self.state.keyring.peer_port.clone(),
        };
        // A connection that is still in its handshake must not keep a stopped node's files open.
        let (state, log) = (Arc::downgrade(&self.state), HandshakeLog::new(port));
        incoming.with_tls(tls).on_handshake_fault(move |from, fault, error| {
            let Some(state) = state.upgrade() else { return };
            state.metrics.handshake_failed(fault);
            log.note(from, fault, error);
        })
    }

    pub(super) fn serve_clients(
        &mut self,
        listener: Box<dyn palisade_host::Listener>,
    ) -> Result<(), NodeError> {
        let api = Api::new(self.coordinator.clone(), self.router.clone(), self.watches.clone());
        let health = tonic_health::server::HealthReporter::new();
        let grpc = api.grpc().map_err(|why| NodeError::Descriptors(why.to_string()))?;
        let grpc = grpc.add_service(GrpcHealth::server(health.clone())).into_axum_router();
        let routes = http::routes(grpc, &api);
        let protection =
            Protection::new(&self.state, self.client_address, http::error_format, http::classify);
        let routes = protection.clone().add_to(routes).with_state(());
        let request_thread = self.io_threads.is_some().then(Handle::current);
        let entrance = Arc::new(Entrance { api: api.clone(), protection, routes, request_thread });
        let (io, listener) = match &self.io_threads {
            Some(threads) => (threads.handle.clone(), threads.guard(listener)),
            None => (Handle::current(), listener),
        };
        let incoming = {
            // Accepted sockets belong to the runtime of the accept loop.
            let _entered = io.enter();
            Incoming::at_most(self.state.config.api_limits.connections_max, listener)
        };
        let incoming = self.with_tls(incoming, Port::Client);
        self.tasks.spawn_on(serve_each(incoming, entrance, self.listeners.clone()), &io);
        self.tasks.spawn(api.catch_up_after_start());
        self.tasks.spawn(readiness::run(self.state.clone(), self.router.clone(), health));
        Ok(())
    }

    pub(super) fn serve_metrics(
        &mut self,
        address: SocketAddr,
        listener: Box<dyn palisade_host::Listener>,
        failed: FailureSender,
    ) {
        let routes = http::metrics_routes(Api::new(
            self.coordinator.clone(),
            self.router.clone(),
            self.watches.clone(),
        ));
        let protection = Protection::new(&self.state, address, http::error_format, http::classify);
        let routes = protection.add_to(routes).layer(from_fn(wrong_port::at_metrics_port));
        let server = palisade_host::server_for_clients(CLIENT_KEEPALIVE)
            .add_routes(routes.into())
            .serve_with_incoming_shutdown(
                Incoming::at_most(port::METRICS_CONNECTIONS_MAX, listener),
                self.listeners.clone().cancelled_owned(),
            );
        self.tasks.spawn(report_failure(server, failed, "metrics"));
    }
}

/// Serves the connections of clients until `stop`. Each gets its own server, because tonic can only shut down all connections of
/// a server at once.
async fn serve_each(mut incoming: Incoming, entrance: Arc<Entrance>, stop: CancellationToken) {
    let service = tower::service_fn(move |request| entrance.clone().serve(request));
    // Dropping a server shuts its connection down gracefully, too.
    let mut servers = JoinSet::new();
    while let Some(Some(Ok(connection))) = stop.run_until_cancelled(incoming.next()).await {
        let control = connection.connect_info().connection;
        servers.spawn(palisade_host::server_for_clients(CLIENT_KEEPALIVE).serve_with_incoming_shutdown(
            service.clone(),
            stream::iter([Ok::<_, Infallible>(connection)]).chain(stream::pending()),
            async move { control.ending().await },
        ));
        while servers.try_join_next().is_some() {}
    }
}

/// Runs a server, and reports its error as a failure of the node. `what` names the port.
async fn report_failure(
    server: impl Future<Output = Result<(), tonic::transport::Error>>,
    failed: FailureSender,
    what: &'static str,
) {
    if let Err(why) = server.await {
        failed.send_replace(Some(Failure::Listener(format!("{what}: {why}"))));
    }
}
