//! Serves the Lease API of Kubernetes, so that its leader election can use locks (docs/internals/leases.md).
//!
//! The Lease `NAMESPACE/NAME` is the lock `kube/NAMESPACE/NAME`, and the node keeps no other state. This file routes a request.
//! `lease.rs` shows a lock as a Lease, `write.rs` turns a write into a call, and `body.rs` and `patch.rs` read the body of a
//! write. `sender.rs` tells the holder's process from others.

pub(super) mod body;
mod lease;
pub(super) mod patch;
mod sender;
mod status;
mod write;

use axum::Router as Routes;
use axum::extract::{Extension, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use palisade_core::access::Caller;
use palisade_proto::v1;
use serde_json::{Value, json};

pub(super) use self::status::Status;

use self::lease::{GROUP, Lease, LeaseName, VERSION};
use self::patch::{Patch, PatchType};
use self::sender::Sender;
use super::document::{JSON, document};
use super::{Api, input};
use crate::error;
use crate::node_state::Authenticated;

pub(super) fn routes() -> Routes<Api> {
    let paths = ["/api", "/api/", "/api/{*rest}", "/apis", "/apis/", "/apis/{*rest}"];
    paths.into_iter().fold(Routes::new(), |routes, path| routes.route(path, any(serve)))
}

/// Returns whether a path belongs to Kubernetes' API, so that its errors must be a [`Status`].
pub(super) fn has_path(path: &str) -> bool {
    matches!(path.split('/').nth(1), Some("api" | "apis"))
}

async fn serve(
    State(api): State<Api>,
    Extension(by): Extension<Authenticated>,
    request: Request,
) -> Response {
    route(&api, &by.caller, request).await.unwrap_or_else(IntoResponse::into_response)
}

async fn route(api: &Api, caller: &Caller, request: Request) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    // Valid names have no characters that need an escape, so the path isn't decoded.
    let path: Vec<&str> = head.uri.path().trim_end_matches('/').split('/').skip(1).collect();
    let (namespace, name) = match path[..] {
        ["apis", GROUP, "v1", "leases"] => (None, None),
        ["apis", GROUP, "v1", "namespaces", namespace, "leases"] => (Some(namespace), None),
        ["apis", GROUP, "v1", "namespaces", namespace, "leases", name] => (Some(namespace), Some(name)),
        _ => {
            let found = discovery(&path).filter(|_| is_read);
            return found
                .map(|found| ok(&found))
                .ok_or_else(|| Status::not_found("Palisade serves only Leases"));
        }
    };
    let page = read_query(&head)?;
    let sender = Sender::of(&head, &api.state.config.name)?;
    let leases = Leases { api, caller, headers: &head.headers, sender };
    match (&head.method, namespace, name) {
        (_, _, None) if is_read => leases.list(namespace, page).await,
        (_, Some(namespace), Some(name)) if is_read => leases.get(&LeaseName::new(namespace, name)?).await,
        (&Method::POST, Some(namespace), None) | (&Method::PUT, Some(namespace), Some(_)) => {
            let wanted = body::read(api, &head.headers, body).await?;
            let target = wanted.name_in(namespace, name)?;
            if name.is_some() {
                leases.update(&target, &wanted).await
            } else {
                leases.create(&target, &wanted).await
            }
        }
        (&Method::PATCH, Some(namespace), Some(name)) => {
            let patch_type = PatchType::of(input::media_type(&head.headers))?;
            let patch = Patch::decode(patch_type, &input::read_body(api, &head.headers, body).await?)?;
            leases.patch(&LeaseName::new(namespace, name)?, patch_type, &patch).await
        }
        (method, ..) => Err(Status::unsupported(&format!("{method} at this path"))),
    }
}

fn ok(value: &Value) -> Response {
    document(StatusCode::OK, JSON, value)
}

/// Returns the documents from which kubectl learns the resources of a server.
fn discovery(path: &[&str]) -> Option<Value> {
    let version = json!({ "groupVersion": VERSION, "version": "v1" });
    let group = json!({
        "apiVersion": "v1", "kind": "APIGroup", "name": GROUP, "versions": [version], "preferredVersion": version,
    });
    let leases = json!({
        "name": "leases", "singularName": "lease", "namespaced": true, "kind": "Lease",
        "verbs": ["create", "get", "list", "patch", "update"],
    });
    Some(match path {
        ["api"] => json!({ "kind": "APIVersions", "versions": [], "serverAddressByClientCIDRs": [] }),
        ["apis"] => json!({ "apiVersion": "v1", "kind": "APIGroupList", "groups": [group] }),
        ["apis", GROUP] => group,
        ["apis", GROUP, "v1"] => {
            json!({ "apiVersion": "v1", "kind": "APIResourceList", "groupVersion": VERSION, "resources": [leases] })
        }
        _ => return None,
    })
}

/// Returns the page that a list request asks for. It refuses the parameters whose neglect would give a wrong result.
fn read_query(head: &Parts) -> Result<v1::ListLocksRequest, Status> {
    let mut page = v1::ListLocksRequest::default();
    for (name, value) in form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()) {
        match &*name {
            "watch" if value == "0" || value.eq_ignore_ascii_case("false") => {}
            "labelSelector" | "fieldSelector" | "dryRun" if value.is_empty() => {}
            "watch" | "labelSelector" | "fieldSelector" | "dryRun" => {
                return Err(Status::unsupported(&format!("the parameter {name}")));
            }
            "limit" => {
                let limit: u64 = value.parse().map_err(|_| Status::bad_request("limit must be a number"))?;
                // A page has at most 1,000 locks, which 0 stands for.
                page.limit = if limit < 1_000 { limit as u32 } else { 0 };
            }
            "continue" => page.after = value.into_owned(),
            _ => {}
        }
    }
    Ok(page)
}

/// The Leases, as the caller of one request may use them.
struct Leases<'a> {
    api: &'a Api,
    caller: &'a Caller,
    headers: &'a HeaderMap,
    sender: Sender,
}

impl Leases<'_> {
    async fn get(&self, name: &LeaseName) -> Result<Response, Status> {
        let lease = self.read_own(name).await?.ok_or_else(|| Status::no_lease(name))?;
        if self.wants_table() {
            return Ok(ok(&lease::table(&[lease], &json!({}))));
        }
        // kube-leader-election fails without a holder. The official Java elector waits for a whole lease if it finds an empty one.
        let document = if self.sender.is_kube_rs { lease.to_json_with_holder() } else { lease.to_json() };
        let mut response = ok(&document);
        if lease.notes().is_some_and(|notes| notes.process.is_some() && self.sender.has_acquired(notes)) {
            response.headers_mut().insert("palisade-own", HeaderValue::from_static("true"));
        }
        Ok(response)
    }

    async fn list(&self, namespace: Option<&str>, page: v1::ListLocksRequest) -> Result<Response, Status> {
        // As for `/v1/list_locks`, converting many pages at once would delay Raft's heartbeats.
        let share = self.api.state.shares.of(Some(&self.caller.principal));
        let _turn = share.json_list.lock().await;
        let request = v1::ListLocksRequest { prefix: lease::prefix(namespace)?, ..page };
        let list = self.api.call(self.caller, request).await?;
        let next = list.locks.last().filter(|_| list.more).map_or("", |last| &last.name);
        let metadata = json!({ "resourceVersion": list.index.to_string(), "continue": next });
        let leases: Vec<Lease> =
            list.locks.iter().filter_map(|lock| Lease::of(lock, self.now_us())).collect();
        if self.wants_table() {
            return Ok(ok(&lease::table(&leases, &metadata)));
        }
        let items: Vec<Value> = leases.iter().map(Lease::to_json).collect();
        Ok(ok(&json!({ "apiVersion": VERSION, "kind": "LeaseList", "metadata": metadata, "items": items })))
    }

    /// Returns `None` if the cluster knows nothing about the lock.
    async fn read(&self, name: &LeaseName) -> Result<Option<Lease>, Status> {
        let read = self.api.call(self.caller, v1::GetLockRequest { lock: name.lock() }).await?;
        let lock = read.lock.ok_or_else(|| error::internal("the response has no lock"))?;
        Ok(Lease::of(&lock, self.now_us()))
    }

    /// Like `read`, but fails if the request names the token of a hold that has ended. So a leader that was frozen can't take the
    /// Lease again without noticing the gap.
    async fn read_own(&self, name: &LeaseName) -> Result<Option<Lease>, Status> {
        let lease = self.read(name).await?;
        match self.sender.token {
            Some(token) if lease.as_ref().and_then(Lease::token) != Some(token) => Err(Status::lost(name)),
            Some(_) | None => Ok(lease),
        }
    }

    fn now_us(&self) -> u64 {
        self.api.state.host.clock.wall_micros()
    }

    /// kubectl shows the holder only if the server sends a table.
    fn wants_table(&self) -> bool {
        let accepted = self.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        accepted.is_some_and(|accepted| accepted.contains("as=Table;v=v1;"))
    }
}
