//! Receives every request on the client port, and chooses its way through the node.
//!
//! The *frequent* operations are those of lock holders and resources. They only read the node's state and send frames to the
//! leader, so they can run on any thread. As JSON, they also skip the router, whose layers cost more than a lock request itself,
//! but they pass through the same functions for every check.
//!
//! All other handlers, such as watches, health checks and metrics, run on the request thread.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router as Routes;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use palisade_host::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tower::ServiceExt;

use super::{Api, http};
use crate::api::port::Protection;

/// The frequent operations, with their names in HTTP and in gRPC.
const FREQUENT: [(&str, &str); 13] = [
    ("batch", "Batch"),
    ("poll", "Poll"),
    ("check", "Check"),
    ("check_sequencer", "CheckSequencer"),
    ("acquire", "Acquire"),
    ("release", "Release"),
    ("cancel", "Cancel"),
    ("keep_alive", "KeepAlive"),
    ("open_session", "OpenSession"),
    ("close_session", "CloseSession"),
    ("lock", "Lock"),
    ("renew", "Renew"),
    ("unlock", "Unlock"),
];

pub(crate) struct Entrance {
    pub(crate) api: Api,
    pub(crate) protection: Arc<Protection>,
    /// All routes, with their protection.
    pub(crate) routes: Routes,
    /// `None` if the request thread serves the connections itself.
    pub(crate) request_thread: Option<Handle>,
}

impl Entrance {
    pub(crate) fn serve(
        self: Arc<Self>,
        request: Request<tonic::body::Body>,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let request = request.map(Body::new);
        if let Some(operation) = frequent_json(&request) {
            return Box::pin(self.call(operation, request));
        }
        let thread = self.request_thread.as_ref().filter(|_| !is_frequent_grpc(request.uri().path()));
        let routed = self.routes.clone().oneshot(request);
        let Some(thread) = thread else { return routed.boxed() };
        // Dropping the set cancels the handler if the caller goes away.
        let mut handler = JoinSet::new();
        handler.spawn_on(routed, thread);
        Box::pin(async move {
            let response = handler.join_next().await.and_then(Result::ok);
            response.unwrap_or_else(|| Ok(StatusCode::SERVICE_UNAVAILABLE.into_response()))
        })
    }

    async fn call(
        self: Arc<Self>,
        operation: &'static str,
        request: Request,
    ) -> Result<Response, Infallible> {
        let call = |request| http::call(&self.api, operation, request);
        let mut response =
            self.protection.serve(request, |request| http::with_checks(&self.api, request, call)).await;
        if let Some(length) = response.body().size_hint().exact() {
            response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        }
        Ok(response)
    }
}

fn frequent_json(request: &Request) -> Option<&'static str> {
    let name = request.uri().path().strip_prefix("/v1/").filter(|_| request.method() == Method::POST)?;
    FREQUENT.into_iter().map(|(operation, _)| operation).find(|operation| *operation == name)
}

fn is_frequent_grpc(path: &str) -> bool {
    let method = path.strip_prefix("/palisade.v1.LockService/");
    method
        .is_some_and(|method| method == "Stream" || FREQUENT.iter().any(|(_, frequent)| *frequent == method))
}
