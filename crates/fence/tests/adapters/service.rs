//! Tests the layer for HTTP services. `tests/cluster/cli/conform.rs` tests a gRPC service.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::response::Response;
use axum::routing::{get, post};
use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::token::Token;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check_with};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::service::{SEQUENCER_HEADER, SequencerLayer, http_response};
use palisade_fence::verifier::{SignedFloor, VerifiedSequencer, Verifier};
use tokio::runtime::Runtime;
use tower::ServiceExt;

type Orders = Arc<Fence<MemoryResource<Vec<String>>>>;

/// Stores an order. The layer has verified the sequencer, and the fence compares its token with earlier ones.
async fn append(
    State(orders): State<Orders>,
    Extension(held): Extension<VerifiedSequencer>,
    line: String,
) -> Response {
    let written = orders.write(&held, |lines| {
        lines.push(line);
        Ok(())
    });
    written.map_or_else(|error| http_response(&error), |()| Response::new(Body::empty()))
}

async fn claim(State(orders): State<Orders>, Extension(held): Extension<VerifiedSequencer>) -> Response {
    orders.claim(&held).map_or_else(|error| http_response(&error), |_| Response::new(Body::empty()))
}

async fn all(State(orders): State<Orders>) -> String {
    orders.adapter().read(|lines| lines.join("\n")).unwrap()
}

/// The resource for the conformance tests: an HTTP service that stores one line per write. Requests go directly to its router,
/// without a network.
struct Lines {
    runtime: Runtime,
    service: axum::Router,
    orders: Orders,
}

fn service(orders: &Orders, verifier: Arc<Verifier>) -> axum::Router {
    axum::Router::new()
        .route("/orders", get(all).post(append))
        .route("/claim", post(claim))
        .layer(SequencerLayer::http(verifier).allow_unfenced_reads().with_stats(Arc::clone(orders.stats())))
        .with_state(Arc::clone(orders))
}

fn lines(scope: Scope) -> Lines {
    let cluster = SigningCluster::new(1);
    let keys = KeySet::from_jwks(&cluster.verifier().keys().to_jwks()).unwrap();
    let orders = Arc::new(Fence::new(MemoryResource::new(Vec::new()), scope));
    let service = service(&orders, Arc::new(Verifier::new(cluster.id(), keys)));
    Lines { runtime: tokio::runtime::Builder::new_current_thread().build().unwrap(), service, orders }
}

impl Lines {
    /// Sends a POST request. Returns the status, the content type, and the body as JSON (`null` if it is empty).
    fn post(&self, path: &str, sequencer: Option<&str>, line: &str) -> (u16, String, serde_json::Value) {
        let mut request = http::Request::post(path);
        if let Some(sequencer) = sequencer {
            request = request.header(SEQUENCER_HEADER, sequencer);
        }
        let request = request.body(Body::from(line.to_owned())).unwrap();
        self.runtime.block_on(async {
            let response = self.service.clone().oneshot(request).await.unwrap();
            let status = response.status().as_u16();
            let kind = response.headers().get("content-type").map(|kind| kind.to_str().unwrap().to_owned());
            let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
            (status, kind.unwrap_or_default(), serde_json::from_slice(&body).unwrap_or_default())
        })
    }

    /// Sends a request and translates the response to an error of the fence.
    fn send(&self, path: &str, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        held.check()?;
        let (status, kind, problem) = self.post(path, held.sequencer(), line);
        if status == 200 {
            return Ok(());
        }
        assert_eq!(kind, "application/problem+json");
        assert_eq!(problem["status"], status);
        let (lock, slot) = (held.lock().clone(), held.slot());
        let token = |name: &str| Token::new(problem[name].as_u64().unwrap()).unwrap();
        Err(match (status, problem["title"].as_str().unwrap()) {
            (412, "STALE") => {
                held.rejected(token("lowest_accepted"));
                FenceError::Stale {
                    lock,
                    slot,
                    presented: token("presented"),
                    lowest_accepted: token("lowest_accepted"),
                }
            }
            (403, "WRONG_LOCK") => FenceError::WrongLock { presented: lock, expected: String::new() },
            (403, "WRONG_SLOT") => FenceError::WrongSlot { lock, presented: slot, slots: 0 },
            (403, "WRONG_MODE") => FenceError::WrongMode { lock, mode: held.mode() },
            // The scenario `other_cluster` expects `WrongCluster`. But the layer rejects the sequencer of another cluster
            // earlier, because it doesn't know that cluster's signing key.
            (401, "UNKNOWN_KEY") => {
                FenceError::WrongCluster { presented: String::new(), expected: String::new() }
            }
            other => panic!("{other:?}: {problem}"),
        })
    }
}

impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.send("/claim", held, "")
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.send("/orders", held, line)
    }

    // The service gets floors from the cluster, not with requests.
    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.orders.raise_to_floor(floor)
    }

    fn lines(&self) -> Vec<String> {
        self.orders.adapter().read(Clone::clone).unwrap()
    }

    fn append_without_fence(&self, line: &str) {
        self.orders.adapter().write_without_fence(|lines| lines.push(line.to_owned())).unwrap();
    }

    fn append_without_token(&self, line: &str) -> Option<Result<(), FenceError>> {
        let (status, _, problem) = self.post("/orders", None, line);
        assert_eq!((status, &problem["title"]), (428, &"SEQUENCER_REQUIRED".into()));
        Some(Err(FenceError::NoSequencer))
    }
}

#[test]
fn http_service_passes_all_scenarios() {
    check_with(lines, 100);
}

fn setup(change: impl Fn(Scope) -> Scope) -> (SigningCluster, Lines) {
    let cluster = SigningCluster::new(1);
    let service = lines(change(Scope::new(cluster.id(), LockName::new("a").unwrap())));
    (cluster, service)
}

#[test]
fn each_error_has_its_status() {
    let (cluster, service) = setup(|scope| scope);
    let good = cluster.exclusive("a", 34);
    let text = good.sequencer().unwrap();
    let forger = SigningCluster::new(2);
    let statement = cluster.statement("a", 0, Mode::Exclusive, 90);
    let forged = forger.sign(&cluster.header(), &statement);
    let unknown = forger.sign(&forger.header(), &statement);
    let mut header = cluster.header();
    header.typ = "palisade-floor+jwt".to_owned();
    let floor = cluster.sign(&header, &statement);
    for (sequencer, status, title) in [
        (Some(forged.as_str()), 401, "INVALID_SIGNATURE"),
        (Some(&unknown), 401, "UNKNOWN_KEY"),
        (Some(&floor), 401, "WRONG_PURPOSE"),
        (Some("34"), 400, "MALFORMED"),
        (Some(""), 400, "MALFORMED"),
        (None, 428, "SEQUENCER_REQUIRED"),
    ] {
        let (actual, _, problem) = service.post("/orders", sequencer, "no");
        assert_eq!((actual, problem["title"].as_str().unwrap()), (status, title), "{problem}");
    }
    assert_eq!(service.post("/orders", Some(text), "yes").0, 200);
    assert_eq!(service.post("/claim", Some(cluster.exclusive("a", 41).sequencer().unwrap()), "").0, 200);
    let (status, _, problem) = service.post("/orders", Some(text), "stale");
    assert_eq!(status, 412);
    assert_eq!((&problem["presented"], &problem["lowest_accepted"]), (&34.into(), &41.into()));
    assert_eq!(problem["type"], "urn:palisade:stale");
    assert_eq!(service.lines(), ["yes"]);
    // The layer and the fence count in the same statistics.
    let metrics = service.orders.metrics();
    for (decision, count) in [
        ("claimed", 1),
        ("written", 1),
        ("stale", 1),
        ("malformed", 2),
        ("forged", 1),
        ("wrong_purpose", 1),
        ("no_sequencer", 1),
        ("unknown_key", 1),
        ("wrong_lock", 0),
    ] {
        let line = format!(r#"palisade_fence_decisions_total{{resource="",decision="{decision}"}} {count}"#);
        assert!(metrics.lines().any(|found| found == line), "{metrics}");
    }
}

#[test]
fn request_with_two_sequencers_is_rejected() {
    let (cluster, service) = setup(|scope| scope);
    let request = http::Request::post("/orders")
        .header(SEQUENCER_HEADER, cluster.exclusive("a", 34).sequencer().unwrap())
        .header(SEQUENCER_HEADER, cluster.exclusive("a", 35).sequencer().unwrap())
        .body(Body::empty())
        .unwrap();
    let response = service.runtime.block_on(service.service.clone().oneshot(request)).unwrap();
    assert_eq!(response.status().as_u16(), 400);
}

#[test]
fn reads_need_no_sequencer_but_an_invalid_one_is_rejected() {
    let (cluster, service) = setup(|scope| scope);
    let read = |sequencer: Option<String>| {
        let mut request = http::Request::get("/orders");
        if let Some(sequencer) = sequencer {
            request = request.header(SEQUENCER_HEADER, sequencer);
        }
        let request = request.body(Body::empty()).unwrap();
        service.runtime.block_on(service.service.clone().oneshot(request)).unwrap().status().as_u16()
    };
    assert_eq!(read(None), 200);
    assert_eq!(read(cluster.exclusive("a", 34).sequencer().map(str::to_owned)), 200);
    assert_eq!(read(Some("34".to_owned())), 400);
}

#[test]
fn unknown_key_calls_the_hook_until_the_keys_are_replaced() {
    let (old, new) = (SigningCluster::new(1), SigningCluster::new(2));
    let verifier =
        Arc::new(Verifier::new(new.id(), KeySet::from_jwks(&old.verifier().keys().to_jwks()).unwrap()));
    let calls = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&calls);
    let layer = SequencerLayer::http(Arc::clone(&verifier)).on_unknown_key(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
    });
    let service = axum::Router::new().route("/", post(|| async { "ok" })).layer(layer);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let send = || {
        let sequencer = new.exclusive("a", 34).sequencer().unwrap().to_owned();
        let request =
            http::Request::post("/").header(SEQUENCER_HEADER, sequencer).body(Body::empty()).unwrap();
        runtime.block_on(service.clone().oneshot(request)).unwrap().status().as_u16()
    };
    assert_eq!((send(), calls.load(Ordering::Relaxed)), (401, 1));
    verifier.replace_keys(KeySet::from_jwks(&new.verifier().keys().to_jwks()).unwrap());
    assert_eq!((send(), calls.load(Ordering::Relaxed)), (200, 1));
}

#[test]
fn grpc_response_to_a_stale_token_has_both_tokens() {
    let stale = FenceError::Stale {
        lock: LockName::new("lager/höhe 100%").unwrap(),
        slot: Slot(0),
        presented: Token::new(34).unwrap(),
        lowest_accepted: Token::new(41).unwrap(),
    };
    let response = palisade_fence::service::grpc_response::<String>(&stale);
    let header = |name: &str| response.headers().get(name).unwrap().to_str().unwrap().to_owned();
    assert_eq!((response.status().as_u16(), header("grpc-status")), (200, "9".to_owned()));
    assert_eq!(
        (header("palisade-presented"), header("palisade-lowest-accepted")),
        ("34".to_owned(), "41".to_owned())
    );
    assert!(header("grpc-message").contains("lager/h%C3%B6he 100%25"), "{}", header("grpc-message"));
    let status = tonic::Status::from_header_map(response.headers()).unwrap();
    assert_eq!(status.code(), tonic::Code::FailedPrecondition);
    assert!(status.message().contains("lager/höhe 100%"));
}

#[test]
fn services_page_lists_all_errors() {
    let page = include_str!("../../../../docs/fence/test-a-service.md");
    let (lock, text) = (|| LockName::new("a").unwrap(), String::new);
    let (slot, token) = (Slot(0), Token::new(1).unwrap());
    let rejected = NotHolding::Rejected { lock: lock(), token, lowest_accepted: token };
    // One error for each row of the table. Several errors share the name `CANNOT_DECIDE`.
    let errors = [
        FenceError::Stale { lock: lock(), slot, presented: token, lowest_accepted: token },
        FenceError::NotHolding(rejected),
        FenceError::NoSequencer,
        FenceError::Malformed(text()),
        FenceError::Forged,
        FenceError::UnknownKey { kid: text() },
        FenceError::WrongPurpose { expected: "", typ: text(), alg: text() },
        FenceError::WrongCluster { presented: text(), expected: text() },
        FenceError::WrongLock { presented: lock(), expected: text() },
        FenceError::WrongSlot { lock: lock(), presented: slot, slots: 0 },
        FenceError::WrongMode { lock: lock(), mode: Mode::Shared },
        FenceError::Contended { store: text() },
        FenceError::NoFloor { lock: lock() },
        FenceError::Busy { path: text().into() },
        FenceError::NoMarks { store: "a secret path".to_owned() },
        FenceError::Storage { what: "a secret path".to_owned(), source: text().into() },
        FenceError::effect("a secret path"),
    ];
    for error in &errors {
        let response = error.response();
        // Convert the name of the gRPC code, for example from `FailedPrecondition` to `FAILED_PRECONDITION`.
        let mut code = String::new();
        for letter in format!("{:?}", tonic::Code::from(response.grpc)).chars() {
            if letter.is_uppercase() && !code.is_empty() {
                code.push('_');
            }
            code.push(letter.to_ascii_uppercase());
        }
        let row = format!("| `{}` | {} | `{code}` |", response.name, response.http);
        assert!(page.contains(&row), "the page must contain {row}");
        // Internal details, such as the "secret path" above, must not reach the caller.
        assert!(!error.problem().to_string().contains("secret"), "{}", error.problem());
    }
    let section = page.split("\n## ").find(|section| section.starts_with("Error responses\n")).unwrap();
    let rows = section.lines().filter(|line| line.starts_with("| `"));
    assert_eq!(rows.count(), errors.len(), "the table must not have other rows");
}
