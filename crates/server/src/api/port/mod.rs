//! Protects the ports of a node from callers that would use up its file descriptors or its memory.
//!
//! [`Protection`] is the outermost layer of the client port and the metrics port. It refuses requests from the web pages of other
//! sites ([`origin`]). It limits the size of requests ([`request_body`], [`items`]), and the memory for responses that the client
//! hasn't read ([`exchange`]).
//!
//! Every caller begins as a *stranger*, with tight limits. After the API has authenticated the caller, it calls [`admit`]. From
//! then on, the request counts against the principal's *share* of the node's limits (`limits/principal_shares.rs`). The
//! connection becomes *trusted*: the limits for strangers no longer apply to it.

mod exchange;
mod items;
mod late_body;
mod origin;
mod request_body;
mod unread_body;
pub(crate) mod wrong_port;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router as Routes;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use palisade_host::{ConnectionControl, Remote};
use palisade_proto::convert::ErrorName;
use palisade_proto::v1;
use tokio_util::sync::CancellationToken;

use self::exchange::Exchange;
use self::origin::Origins;
use self::unread_body::BodyWatch;
use crate::config::ServerConfig;
use crate::error;
use crate::limits::drain;
use crate::limits::principal_shares::{Counted, Permit, Share};
use crate::node_state::{Authenticated, NodeState};

/// Maximum number of connections to the peer port. Each peer needs a few.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 128;
/// Maximum number of connections to the metrics port.
pub(crate) const METRICS_CONNECTIONS_MAX: usize = 64;
/// Minimum number of open files that are reserved for the log, snapshots and connections to peers.
const SPARE_FILES_MIN: usize = 256;
/// The client port accepts this many connections even if the limit of open files is far too low.
const CLIENT_CONNECTIONS_MIN: usize = 16;

/// Lowers the limit of client connections so that they can't use up the file descriptors of the process. Otherwise clients could
/// stop the node, because it fails if it can't open a file of its log.
pub(crate) fn fit_connections(config: &mut ServerConfig, open_files_max: usize) {
    let reserved = SPARE_FILES_MIN.max(open_files_max / 8) + PEER_CONNECTIONS_MAX + METRICS_CONNECTIONS_MAX;
    let available = open_files_max.saturating_sub(reserved).max(CLIENT_CONNECTIONS_MIN);
    let connections_max = config.api_limits.connections_max.min(available);
    config.api_limits.connections_max = connections_max;
    tracing::info!(node = %config.name, connections_max, open_files_max, "limited the connections of clients");
}

/// Marks the connection of a request to the peer port as trusted, because the TLS handshake has authenticated the caller. With
/// `--insecure`, every caller is trusted.
pub(crate) fn trust_peer<B>(request: http::Request<B>) -> http::Request<B> {
    if let Some(remote) = request.extensions().get::<Remote>() {
        // Peers have no share, so there is no permit to keep.
        remote.connection.trust(());
    }
    request
}

/// Returns the function that writes an error in the protocol of a request.
pub(crate) type ErrorFormat = fn(&Request) -> fn(v1::Error) -> Response;

/// Returns the kind of limit that a request with this path counts against.
pub(crate) type Classify = fn(&str) -> Counted;

pub(crate) struct Protection {
    error_format: ErrorFormat,
    classify: Classify,
    config: Arc<ServerConfig>,
    origins: Origins,
    strangers: Arc<Share>,
}

impl Protection {
    /// Creates the protection of the port at `address`.
    pub(crate) fn new(
        state: &NodeState,
        address: SocketAddr,
        error_format: ErrorFormat,
        classify: Classify,
    ) -> Arc<Self> {
        let config = state.config.clone();
        let origins = Origins::new(&config, address);
        Arc::new(Self { error_format, classify, config, origins, strangers: state.shares.of(None) })
    }

    pub(crate) fn add_to(self: Arc<Self>, routes: Routes) -> Routes {
        routes.layer(from_fn_with_state(
            self,
            async |State(protection): State<Arc<Self>>, request: Request, next: Next| {
                protection.serve(request, |request| next.run(request)).await
            },
        ))
    }

    /// Passes a request to `next`, unless it is refused.
    pub(crate) async fn serve<F>(&self, mut request: Request, next: impl FnOnce(Request) -> F) -> Response
    where
        F: Future<Output = Response>,
    {
        let Some(remote) = request.extensions().get::<Remote>() else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        remote.connection.note_request();
        let counted = (self.classify)(request.uri().path());
        let exchange = Exchange::new(remote.connection.clone(), counted, self.strangers.clone());
        late_body::discard_when_dropped(&mut request);
        let body_watch = BodyWatch::start(&mut request);
        let mut response = match self.origins.check(&request) {
            Err(reason) => (self.error_format)(&request)(ErrorName::PermissionDenied.error(&reason)),
            Ok(()) => {
                request.extensions_mut().insert(exchange.clone());
                next(request_body::limit(request, &exchange, &self.config.api_limits)).await
            }
        };
        if let Some(body_watch) = body_watch {
            body_watch.announce_close_if_unread(&mut response, &exchange.connection);
        }
        response.map(|body| exchange.count_response(body))
    }
}

/// Counts a request and its connection against the share of an authenticated caller. Call it before the body is read.
pub(crate) fn admit(
    state: &Arc<NodeState>,
    authenticated: &Authenticated,
    request: &Request,
) -> Result<(), v1::Error> {
    let Some(exchange) = request.extensions().get::<Arc<Exchange>>() else {
        return Err(error::internal("the port has no limits"));
    };
    let principal = &authenticated.caller.principal;
    let (config, share) = (&state.config, state.shares.of(Some(principal)));
    let take = |counted, max, what| {
        share.take(counted, max).ok_or_else(|| error::share_used(principal, share.part_of(max), what))
    };
    if !exchange.connection.is_trusted() {
        let permit = take(Counted::Connection, config.api_limits.connections_max, "connections")?;
        trust(state.clone(), authenticated.clone(), exchange.connection.clone(), permit);
    }
    let permit = match exchange.counted {
        Counted::Stream => take(Counted::Stream, config.api_limits.streams_max, "streams")?,
        Counted::Watch => {
            let max = config.watch.streams_max;
            share.take(Counted::Watch, max).ok_or_else(|| error::watches_full(share.part_of(max)))?
        }
        Counted::Poll => take(Counted::Poll, config.api_limits.connections_max, "polls")?,
        counted @ (Counted::Call
        | Counted::Keepalive
        | Counted::Release
        | Counted::Connection
        | Counted::List) => take(counted, config.api_limits.calls_max, "calls")?,
    };
    exchange.set_permit(permit);
    Ok(())
}

/// Marks a connection as trusted until it closes or its credential is revoked. After a revocation, the connection stops counting
/// against the principal's share. Otherwise a thief of the credential could keep idle connections open, and so lock out the
/// principal's real clients.
fn trust(
    state: Arc<NodeState>,
    authenticated: Authenticated,
    connection: Arc<ConnectionControl>,
    permit: Permit,
) {
    let closed = CancellationToken::new();
    connection.trust((permit, closed.clone().drop_guard()));
    tokio::spawn(closed.run_until_cancelled_owned(async move {
        tokio::select! {
            biased;
            _ = state.revoked(&authenticated) => connection.distrust(),
            () = state.drain.turn() => drain::end(&connection).await,
        }
    }));
}
