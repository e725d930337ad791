//! Routes all requests on the client port, and implements the HTTP API (docs/use/http.md).
//!
//! `POST /v1/<operation>` takes the request message of an operation as JSON. Operations that only read also accept `GET` with a
//! query string. The other paths serve health checks, metrics, the web console and the public keys.

use std::any::Any;

use axum::Router as Routes;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use futures_util::TryFutureExt;
use palisade_proto::convert::error_code;
use palisade_proto::{json as proto_json, v1};
use serde::Serialize;
use serde_json::json;

use super::document::{JSON, add_error_headers, document};
use super::input::{self, Input};
use super::scrape::show_metrics;
use super::table::ApiMethod;
use super::{Api, authenticate, batch, client_of, console, kubernetes, openapi, operations, sse};
use crate::error;
use crate::limits::principal_shares::Counted;
use crate::node_state::Authenticated;

/// Resources may cache the public keys for this time, in seconds.
const KEYS_MAX_AGE_S: u32 = 300;
const PROBLEM: HeaderValue = HeaderValue::from_static("application/problem+json");

/// All paths of the client port.
pub(crate) fn routes(grpc: Routes, api: &Api) -> Routes {
    let calls = Routes::new()
        .route("/v1/watch", get(sse::watch))
        .route("/v1/{operation}", any(route_call))
        .merge(kubernetes::routes())
        .with_state(api.clone());
    let all_checks = async |api: State<Api>, request: Request, next: Next| {
        with_checks(&api, request, |request| next.run(request)).await
    };
    let only_credential = async |api: State<Api>, request: Request, next: Next| {
        authenticate::layer(&api, request, |request| next.run(request)).await
    };
    let metrics = Routes::new().route("/metrics", get(show_metrics)).with_state(api.clone());
    let metrics = metrics.layer(from_fn_with_state(api.clone(), only_credential));
    let checked = grpc.merge(calls).layer(from_fn_with_state(api.clone(), all_checks)).merge(metrics);
    let keys = Routes::new()
        .route("/.well-known/authority.pem", get(authority))
        .route("/.well-known/jwks.json", get(jwks))
        .route(
            "/openapi.json",
            get(|| async { ([(header::CONTENT_TYPE, JSON)], openapi::DOCUMENT.as_str()) }),
        )
        .with_state(api.clone());
    // These paths need no credential and have no rate limit, so that probes always work and resources always get the keys.
    checked.merge(health_routes(api.clone())).merge(keys).merge(console::routes()).fallback(not_found)
}

/// All paths of the port for metrics. They need no credential.
pub(crate) fn metrics_routes(api: Api) -> Routes {
    Routes::new().route("/metrics", get(show_metrics)).with_state(api.clone()).merge(health_routes(api))
}

fn health_routes(api: Api) -> Routes {
    Routes::new()
        .route("/health", get(health))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .with_state(api)
}

/// Passes a call to `next` after the checks that every call gets.
pub(super) fn with_checks<F>(
    api: &Api,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> impl Future<Output = Response>
where
    F: Future<Output = Response>,
{
    authenticate::layer(api, request, move |request| check_request(api, request, next))
}

/// Enforces the rate limit of the client's address, and requires the gRPC content type for gRPC methods.
///
/// The content type protects against cross-site requests. A browser doesn't let a foreign web page send the content types of
/// gRPC or JSON. gRPC methods require the first, and `check_json` requires the second for `POST`. So such a page can't call an
/// operation that changes anything.
async fn check_request<F>(api: &Api, request: Request, next: impl FnOnce(Request) -> F) -> Response
where
    F: Future<Output = Response>,
{
    let content_type =
        request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_grpc = content_type.starts_with(b"application/grpc");
    let path = request.uri().path();
    if !is_grpc && (path.starts_with("/palisade.") || path.starts_with("/grpc.")) {
        let text = "this path is a gRPC method; for JSON, send a POST request to /v1/<operation>\n";
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, text).into_response();
    }
    let client = client_of(request.extensions());
    let is_report = path.ends_with("/ReportRejections") || path.ends_with("/report_rejections");
    let admitted = match path {
        "/v1/poll" | "/palisade.v1.LockService/Poll" => {
            api.count_against(&api.poll_rates, "polls", client, 1)
        }
        // A batch is counted once it is known whether it releases a lock.
        "/v1/batch" | "/palisade.v1.LockService/Batch" => Ok(()),
        _ if classify(path) == Counted::Release => {
            api.admit(client, 1).or_else(|_| api.admit_releases(client, 1))
        }
        _ => api.admit(client, 1),
    };
    let admitted = admitted
        .and_then(|()| if is_report { api.admit_reports(client, 1) } else { Ok(()) })
        .and_then(|()| check_cluster(api, request.headers()));
    match admitted {
        Ok(()) => api.with_token_base(next(request).await),
        Err(error) => error_format(&request)(error),
    }
}

/// Fails if a request is meant for another cluster. A client sends this header to the addresses that it has learned, because
/// behind NAT or in a container they can lead elsewhere.
fn check_cluster(api: &Api, headers: &HeaderMap) -> Result<(), v1::Error> {
    match headers.get(palisade_proto::TOKEN_BASE_HEADER) {
        Some(expected) if *expected != HeaderValue::from(api.token_base()) => Err(error::other_cluster()),
        Some(_) | None => Ok(()),
    }
}

async fn not_found(request: Request) -> Response {
    let content_type =
        request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    if content_type.starts_with(b"application/grpc") {
        return tonic::Status::unimplemented("there is no such method").into_http();
    }
    problem(&unknown_call(request.method(), request.uri().path()))
}

fn unknown_call(method: &Method, path: &str) -> v1::Error {
    error::unknown_call(format!(
        "there is no {method} {path}; see docs/reference/api.md for the list of operations"
    ))
}

/// Returns the response of an operation as JSON. The box keeps each request from copying the state of the largest operation.
pub(super) fn json<T: Serialize + 'static>(
    run: impl Future<Output = Result<T, v1::Error>>,
) -> impl Future<Output = Result<Response, v1::Error>> {
    Box::pin(run).map_ok(to_response)
}

fn to_response<T: Serialize + 'static>(response: T) -> Response {
    // Status 202 tells a caller of `lock` with `poll` that it is still in the queue, and must call again.
    let lock = (&response as &dyn Any).downcast_ref::<v1::LockResponse>();
    let is_queued = lock.is_some_and(|lock| lock.queue_position > 0);
    document(if is_queued { StatusCode::ACCEPTED } else { StatusCode::OK }, JSON, &response)
}

async fn route_call(State(api): State<Api>, Path(operation): Path<String>, request: Request) -> Response {
    call(&api, &operation, request).await
}

/// Handles `/v1/<operation>`.
pub(super) async fn call(api: &Api, operation: &str, request: Request) -> Response {
    let (head, body) = request.into_parts();
    // Converting a page of a list to JSON takes long, and many such requests at once would delay Raft's heartbeats. So each
    // principal runs only one list request at a time.
    let is_list = operation.starts_with("list_") || operation == "get_history";
    let principal = head.extensions.get::<Authenticated>().map(|found| &found.caller.principal);
    let share = is_list.then(|| api.state.shares.of(principal));
    let _turn = match &share {
        Some(share) => Some(share.json_list.lock().await),
        None => None,
    };
    let bytes;
    let input = match head.method {
        Method::GET | Method::HEAD => Input::Query(head.uri.query().unwrap_or_default()),
        Method::POST => match read_call(api, operation, &head.headers, body).await {
            Ok(read) => {
                bytes = read;
                Input::Json(&bytes)
            }
            Err(error) => return problem(&error),
        },
        _ => return problem(&unknown_call(&head.method, head.uri.path())),
    };
    match operations::call_json(api, &head.extensions, operation, input).await {
        Some(Ok(response)) => response,
        Some(Err(error)) => problem(&error),
        None => problem(&unknown_call(&head.method, head.uri.path())),
    }
}

async fn read_call(
    api: &Api,
    operation: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<axum::body::Bytes, v1::Error> {
    check_json(headers)?;
    match operation {
        "batch" => batch::read_body(api, headers, body).await,
        _ => input::read_body(api, headers, body).await,
    }
}

fn check_json(headers: &HeaderMap) -> Result<(), v1::Error> {
    if !input::media_type(headers).eq_ignore_ascii_case("application/json") {
        return Err(error::bad_argument(
            "the body must be JSON; send the header Content-Type: application/json",
        ));
    }
    Ok(())
}

/// Returns an error as a problem document (RFC 9457).
pub(super) fn problem(error: &v1::Error) -> Response {
    let (_, status) = error_code(&error.name);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    add_error_headers(document(status, PROBLEM, &proto_json::problem(error)), error.retry_after_ms)
}

/// Returns the kind of limit that a request with this path counts against.
pub(crate) fn classify(path: &str) -> Counted {
    match path {
        "/v1/watch" => Counted::Watch,
        // Keepalives have their own limit, so that calls that wait for locks can't crowd them out. Scrapes of the metrics need
        // the same protection.
        "/metrics" => Counted::Keepalive,
        // Requests for Kubernetes' Leases never wait for a lock, and most of them are renewals.
        _ if path.starts_with("/apis/") => Counted::Keepalive,
        _ => ApiMethod::at(path).map_or(Counted::Call, |method| method.counted),
    }
}

/// Returns a function that reports an error in the form that the sender of this request understands.
pub(crate) fn error_format(request: &Request) -> fn(v1::Error) -> Response {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    if kubernetes::has_path(request.uri().path()) {
        |error| kubernetes::Status::from(error).into_response()
    } else if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        |error| error::status(&error).into_http()
    } else {
        |error| problem(&error)
    }
}

async fn health(State(api): State<Api>) -> Response {
    let readiness = api.readiness();
    let ready = readiness.is_ok();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let leader = if api.router.reaches_leader(&api.state) { api.router.leader().name } else { String::new() };
    let mut health = json!({ "ready": ready, "leader": leader });
    if let Err(why) = readiness {
        health["reason"] = format!("this node {why}").into();
    }
    document(status, JSON, &health)
}

async fn readyz(State(api): State<Api>) -> Response {
    let Err(why) = api.readiness() else { return "ok\n".into_response() };
    let retry = [(header::RETRY_AFTER, "1")];
    (StatusCode::SERVICE_UNAVAILABLE, retry, format!("this node {why}\n")).into_response()
}

async fn jwks(State(api): State<Api>) -> Response {
    let keys = api.state.keyring.public_keys().jwks();
    let age = format!("max-age={KEYS_MAX_AGE_S}");
    let headers =
        [(header::CONTENT_TYPE, "application/jwk-set+json".to_owned()), (header::CACHE_CONTROL, age)];
    (headers, keys).into_response()
}

async fn authority(State(api): State<Api>) -> Response {
    match api.state.keyring.client_authority() {
        Some(pem) => ([(header::CONTENT_TYPE, "application/x-pem-file")], pem).into_response(),
        None => problem(&error::unknown_call(
            "this node has no CA certificate, because it runs without TLS".to_owned(),
        )),
    }
}
