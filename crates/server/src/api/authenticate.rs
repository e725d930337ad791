//! Turns the credential of a request into a principal, before the body of the request is read.
//!
//! There are two steps. [`identify`], the only function that reads credentials, verifies the MAC of the access token or takes
//! the name from the client certificate. A credential that passes is *genuine*, but it may have been revoked. So the node then
//! asks its lock table (the replicated state) whether the credential is still valid.
//!
//! The table of a follower can lag behind, and may not know a new credential yet. If that is possible, the node catches up with
//! the leader before it rejects a genuine credential.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, header};
use axum::response::Response;
use palisade_core::access::Caller;
use palisade_core::ids::Principal;
use palisade_core::table::LockTable;
use palisade_host::Remote;
use palisade_proto::convert::access::unauthenticated;
use palisade_proto::convert::refusal::not_bootstrapped;
use palisade_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::{Api, client_of, http, operations};
use crate::api::port;
use crate::error;
use crate::node_state::dns::no_leader_error;
use crate::node_state::{Authenticated, NodeState};

/// A request waits at most this long until the node has caught up with the leader.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// Pause between two attempts to catch up after the start.
const CATCH_UP_RETRY: Duration = Duration::from_millis(100);

/// Adds [`Authenticated`] to the extensions of a request, or rejects the request. If the credential becomes invalid while the
/// call is running, for example while it waits for a lock, the call fails at that moment.
pub(super) async fn layer<F>(api: &Api, mut request: Request, next: impl FnOnce(Request) -> F) -> Response
where
    F: Future<Output = Response>,
{
    let path = request.uri().path();
    if operations::PUBLIC_PATHS.contains(&path) || path.starts_with("/grpc.health.v1.Health/") {
        return next(request).await;
    }
    let admitted = api
        .authenticate(request.headers(), request.extensions())
        .await
        .and_then(|authenticated| port::admit(&api.state, &authenticated, &request).map(|()| authenticated));
    let refuse = http::error_format(&request);
    match admitted {
        // The credential is genuine, but the request is refused. One cause is a cluster that was bootstrapped again: it knows
        // no principals until an admin restores a backup. Clients that held locks in the old cluster must still learn that
        // these locks are gone. So the refusal includes the token base, which changes with each bootstrap.
        Err(error) if identify(&api.state, request.headers(), request.extensions()).is_ok() => {
            api.with_token_base(refuse(error))
        }
        Err(error) => refuse(error),
        Ok(authenticated) => {
            request.extensions_mut().insert(authenticated.clone());
            tokio::select! {
                biased;
                response = next(request) => response,
                error = api.state.revoked(&authenticated) => refuse(error),
            }
        }
    }
}

/// Returns what [`layer`] has added to a request.
pub(super) fn authenticated(extensions: &Extensions) -> Result<&Authenticated, v1::Error> {
    extensions.get().ok_or_else(unauthenticated)
}

pub(super) fn grpc_caller<T>(request: &tonic::Request<T>) -> Result<Authenticated, tonic::Status> {
    authenticated(request.extensions()).cloned().map_err(|error| error::status(&error))
}

/// Returns the caller that the access token proves. Without an access token, it uses the client certificate. It doesn't check
/// for revocation. The error is the reason for the metrics and the audit log: `missing` or `invalid`.
fn identify(
    state: &NodeState,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Authenticated, &'static str> {
    let (principal, generation, key_id) = if state.config.insecure {
        (Principal::anonymous(), None, None)
    } else if let Some(value) = headers.get(header::AUTHORIZATION) {
        let words = value.to_str().ok().and_then(|value| value.split_once(' '));
        let (_, token) =
            words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).ok_or("invalid")?;
        let claims = state.keyring.key().and_then(|key| key.verify_token(token.trim())).ok_or("invalid")?;
        (claims.principal, Some(claims.generation), Some(claims.key_id))
    } else {
        let name = extensions.get::<Remote>().and_then(Remote::certificate_name).ok_or("missing")?;
        // Reject the names of built-in principals. Otherwise a certificate for `anonymous` would have all rights.
        let principal = Principal::new(name).ok().filter(|principal| !principal.is_built_in());
        (principal.ok_or("invalid")?, None, None)
    };
    Ok(Authenticated { caller: Caller { principal, generation, address: client_of(extensions) }, key_id })
}

impl Api {
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<Authenticated, v1::Error> {
        let state = &self.state;
        let (reason, principal) = match identify(state, headers, extensions) {
            Ok(authenticated) if self.is_valid(&authenticated.caller).await? => return Ok(authenticated),
            Ok(authenticated) => ("revoked", Some(authenticated.caller.principal)),
            Err(reason) => (reason, None),
        };
        state.metrics.authentication_failed(reason);
        state.audit.unauthenticated(principal.as_ref(), client_of(extensions), reason);
        Err(unauthenticated())
    }

    /// Returns whether a genuine credential is still valid. Fails with a temporary error if this node can't know.
    async fn is_valid(&self, caller: &Caller) -> Result<bool, v1::Error> {
        let state = &self.state;
        if caller.principal.is_built_in() {
            return Ok(state.accepts(caller));
        }
        // Until the node has caught up once since its start, its table can be arbitrarily old, and could accept a credential
        // that was revoked long ago.
        if state.has_caught_up.load(Ordering::Relaxed) {
            // The generation of an access token is the token base plus the index of the log entry that issued it. If this node
            // has applied that entry and rejects the token, the token is no longer valid. Any other credential may have become
            // valid through an entry that this node lacks, such as a renewal or a restore, so the node catches up first.
            let (applied_generations, is_closed) = state.replica.read(|table| {
                let header = table.header();
                (header.token_base.get()..=header.token_base.at(header.applied), table.is_closed())
            });
            let is_accepted = state.accepts(caller);
            let is_certain = is_accepted
                || caller.generation.is_some_and(|generation| applied_generations.contains(&generation));
            if is_certain && !is_closed {
                return Ok(is_accepted);
            }
        }
        Box::pin(self.catch_up()).await?;
        // The caller's principal may not have been restored yet, and a client gives up if its credential is rejected.
        if state.replica.read(LockTable::is_closed) {
            return Err(not_bootstrapped());
        }
        Ok(state.accepts(caller))
    }

    /// Waits until this node has applied every command that was completed before this call.
    pub(super) async fn catch_up(&self) -> Result<(), v1::Error> {
        let root = Caller { principal: Principal::root(), generation: Some(0), address: None };
        // The lock name doesn't matter: every read of a lock is linearizable, and returns the leader's applied index.
        let read = v1::GetLockRequest { lock: "-".to_owned() };
        let called = Instant::now();
        let catching_up = async {
            // A caller with a revoked certificate gets here with every request, before any rate limit applies, and could flood
            // the leader with reads. So only one read runs at a time. It also counts for all callers that arrived before it was
            // sent.
            let mut last = self.last_catch_up.lock().await;
            if last.is_some_and(|asked| asked > called) {
                return Some(());
            }
            let asked = Instant::now();
            let read = self.call(&root, read).await.ok()?;
            self.watches.caught_up(read.lock?.index).await.then(|| *last = Some(asked))
        };
        let wait = self.state.replica.stretch(CATCH_UP_WAIT);
        if timeout(wait, catching_up).await.ok().flatten().is_none() {
            return Err(if self.router.reaches_leader(&self.state) {
                error::behind()
            } else {
                no_leader_error(&self.state)
            });
        }
        self.state.has_caught_up.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Retries `catch_up` until it succeeds once. The node needs this to become ready. Afterwards it can accept credentials
    /// from its own table, even if the cluster loses its quorum.
    pub(crate) async fn catch_up_after_start(self) {
        while self.catch_up().await.is_err() {
            sleep(CATCH_UP_RETRY).await;
        }
    }
}
