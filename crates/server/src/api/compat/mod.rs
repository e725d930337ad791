//! Serves the HTTP routes and the metrics of the release 6f68d71 (crates/migrate/README.md).
//!
//! Each route becomes one of today's operations, so credentials, rights and limits apply to it as well. The rest of the node only
//! installs this module, with [`add_calls`] and [`adapt`]. `palisade_proto::compat` writes the responses.

mod admins;
mod fields;
mod holders;
mod metrics;
mod reads;
mod watch;

use axum::Router as Routes;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::any;
use palisade_proto::compat;
use palisade_proto::v1;
use serde_json::Value;

use self::fields::Fields;
pub use self::holders::session_key;
use super::authenticate::authenticated;
use super::document::{JSON, add_error_headers, document};
use super::table::LeaderRequest;
use super::{Api, http};
use crate::api::port::CountAs;
use crate::node_state::Authenticated;

/// All paths below `/v1/`, except `watch`, which today's API has as well.
const PATHS: &str = "sessions sessions/open sessions/keepalive sessions/close locks locks/who locks/acquire locks/release \
    locks/cancel locks/downgrade locks/hand_over locks/metadata locks/baton locks/progress sequencers/get sequencers/check events \
    history audit operators/break operators/end_session operators/capacity operators/delay_rule operators/settings guards/confirm \
    rejections status";
const GRPC_SERVICES: [&str; 7] =
    ["Cluster", "Fences", "Locks", "Operators", "Sequencers", "Sessions", "Watches"];

type Answer = Result<Response, v1::Error>;

/// Adds the routes. They must end up behind the same checks as `calls`.
pub(crate) fn add_calls(calls: Routes, api: &Api) -> Routes {
    let added =
        PATHS.split(' ').fold(Routes::new(), |all, path| all.route(&format!("/v1/{path}"), any(serve)));
    let watch = axum::middleware::from_fn_with_state(
        api.clone(),
        async |api: State<Api>, request: Request, next: Next| {
            if is_own_watch(request.uri()) { serve(api, request).await } else { next.run(request).await }
        },
    );
    calls.layer(watch).merge(added.with_state(api.clone()))
}

/// Wraps all routes of a port: it writes the errors of this module's routes in their earlier form, and adds the earlier metrics.
pub(crate) fn adapt(routes: Routes) -> Routes {
    routes.layer(from_fn(async |mut request: Request, next: Next| {
        let path = request.uri().path();
        if path == "/metrics" {
            return super::scrape::negotiate(request, |request| metrics::add_names(request, next)).await;
        }
        let service = path.strip_prefix("/palisade.v1.").and_then(|rest| rest.split('/').next());
        if service.is_some_and(|service| GRPC_SERVICES.contains(&service)) {
            let text = "this gRPC service was replaced by palisade.v1.LockService; use a current `palisade` binary, or compile your \
                        application with a current client library (see docs/operate/upgrade.md)";
            return tonic::Status::unimplemented(text).into_http();
        }
        let own = path.strip_prefix("/v1/").and_then(|rest| PATHS.split(' ').find(|own| *own == rest));
        match own {
            Some("sessions/keepalive") => drop(request.extensions_mut().insert(CountAs("/v1/keep_alive"))),
            Some("events") => drop(request.extensions_mut().insert(CountAs("/v1/watch"))),
            None if !is_own_watch(request.uri()) => return next.run(request).await,
            Some(_) | None => {}
        }
        rewrite_error(next.run(request).await)
    }))
}

/// Both releases have `/v1/watch`. A query with only `prefix` fits both, and gets today's events.
fn is_own_watch(uri: &Uri) -> bool {
    let mut fields = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    uri.path() == "/v1/watch" && fields.any(|(name, _)| name == "name" || name == "from")
}

fn rewrite_error(response: Response) -> Response {
    let Some(error) = response.extensions().get::<v1::Error>() else { return response };
    let status = StatusCode::from_u16(compat::error_name(&error.name).1).unwrap_or(response.status());
    let mut rewritten = document(status, http::PROBLEM, &compat::problem(error));
    // The old length belongs to the old body.
    let kept = response.headers().iter().filter(|(name, _)| *name != axum::http::header::CONTENT_LENGTH);
    for (name, value) in kept {
        rewritten.headers_mut().insert(name, value.clone());
    }
    add_error_headers(rewritten, error.retry_after_ms)
}

async fn serve(State(api): State<Api>, request: Request) -> Response {
    let answer = async {
        let (head, body) = request.into_parts();
        let method = if head.method == Method::HEAD { "GET" } else { head.method.as_str() };
        let fields = match method {
            "POST" => Fields::of_body(&http::read_body(&api, &head.headers, body).await?)?,
            _ => Fields::of_query(head.uri.query().unwrap_or_default())?,
        };
        let call = Call { authenticated: authenticated(&head.extensions)?.clone(), api, fields };
        match (method, head.uri.path().trim_start_matches("/v1/")) {
            ("POST", "sessions/open") => call.open().await,
            ("POST", "sessions/keepalive") => call.keep_alive().await,
            ("POST", "sessions/close") => call.close().await,
            ("POST", "locks/acquire") => call.acquire().await,
            ("POST", "locks/release") => call.release().await,
            ("POST", "locks/cancel") => call.cancel().await,
            ("POST", "locks/metadata") => call.set_metadata().await,
            ("POST", "locks/baton") => call.set_baton().await,
            ("POST", "locks/progress") => call.report_progress().await,
            ("POST", "locks/downgrade") => {
                Err(removed("a downgrade", "release the lock, and acquire it in shared mode"))
            }
            ("POST", "locks/hand_over") => {
                Err(removed("a handover", "release the lock, which grants it to the first waiter"))
            }
            ("POST", "sequencers/get") => call.get_sequencer().await,
            ("POST", "sequencers/check") => call.check().await,
            ("POST", "operators/break") => call.break_lock().await,
            ("POST", "operators/end_session") => call.end_session().await,
            ("POST", "operators/capacity") => call.set_capacity().await,
            ("POST", "operators/delay_rule") => call.set_delay_rule().await,
            ("POST", "operators/settings") => call.set_settings().await,
            ("POST", "guards/confirm") => call.confirm_floor().await,
            ("POST", "rejections") => call.report_rejections().await,
            ("GET", "locks/who") => call.who().await,
            ("GET", "locks") => call.locks().await,
            ("GET", "sessions") => call.sessions().await,
            ("GET", "history") => call.history().await,
            ("GET", "audit") => call.audit().await,
            ("GET", "rejections") => call.rejections().await,
            ("GET", "operators/settings") => call.settings().await,
            ("GET", "status") => call.status().await,
            ("GET", "watch") => call.watch(&head.headers).await,
            ("GET", "events") => call.events().await,
            _ => Err(http::unknown_call(&head.method, head.uri.path())),
        }
    };
    answer.await.unwrap_or_else(|error| http::problem(&error))
}

/// A request. The routes are its methods.
struct Call {
    api: Api,
    authenticated: Authenticated,
    fields: Fields,
}

impl Call {
    /// Runs an operation that needs no session. The route must have taken all fields that it knows.
    async fn run<R: LeaderRequest>(&self, request: R) -> Result<R::Response, v1::Error> {
        self.fields.finish()?;
        self.api.call(&self.authenticated.caller, request).await
    }
}

fn ok(value: &Value) -> Answer {
    Ok(document(StatusCode::OK, JSON, value))
}

fn removed(what: &str, replacement: &str) -> v1::Error {
    let message = format!("{what} is no longer possible; {replacement} (see docs/operate/upgrade.md)");
    v1::Error { name: compat::REMOVED.to_owned(), message, ..v1::Error::default() }
}
