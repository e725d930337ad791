//! Receives every request on the client port, and chooses its way through the node.
//!
//! The *frequent* operations are those of lock holders and resources, and the table in `operations.rs` marks them. They only read
//! the node's state and send frames to the leader, so they can run on any thread. As JSON, they also skip the router, whose layers
//! cost more than a lock request itself, but they pass through the same functions for every check.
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
use tokio::sync::oneshot;
use tower::ServiceExt;

use super::port::{Protection, wrong_port};
use super::table::ApiMethod;
use super::{Api, http};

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
        let frequent = ApiMethod::at(request.uri().path()).filter(|method| method.is_frequent);
        let is_json = request.uri().path().starts_with("/v1/");
        if let Some(method) = frequent.filter(|_| is_json && request.method() == Method::POST) {
            return Box::pin(self.call(method.name, request));
        }
        if let Some(refusal) = wrong_port::at_client_port(&request) {
            return Box::pin(std::future::ready(Ok(refusal)));
        }
        let is_frequent_grpc = frequent.is_some() && !is_json;
        let thread = self.request_thread.as_ref().filter(|_| !is_frequent_grpc);
        let routed = self.routes.clone().oneshot(request);
        let Some(thread) = thread else { return routed.boxed() };
        // If the caller goes away, the handler still runs until it has to wait, as it does without I/O threads.
        let (caller, is_gone) = oneshot::channel::<()>();
        let handler = thread.spawn(async move {
            tokio::select! {
                biased;
                response = routed => Some(response),
                _ = is_gone => None,
            }
        });
        Box::pin(async move {
            let response = handler.await.ok().flatten();
            drop(caller);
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
