//! An HTTP and gRPC service that accepts orders only from the newest holder of a lock.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example fenced_service -- --listen 127.0.0.1:8080 --lock orders/shard-7 --data orders.txt
//! palisade lock orders/shard-7 -- sh -c \
//!     'curl -sS -H "Palisade-Sequencer: $PALISADE_SEQUENCER" -d "an order" http://127.0.0.1:8080/orders'
//! ```
//!
//! | request | effect |
//! |---|---|
//! | `POST /claim` | raises the high-water mark |
//! | `POST /orders` | appends an order |
//! | `GET /orders` | returns all orders |
//! | `GET /metrics` | returns the counts of accepted and rejected requests |
//!
//! The same port offers the gRPC service `orders.v1.Orders` with the methods `Append`, `Claim` and `List`. Orders and high-water
//! marks are durable, so you can restart the service at any time. It reports rejected writes to the cluster, and `palisade who` and
//! `palisade top` show them.
//!
//! The service checks each request without a call to the cluster. It uses the client library only to fetch the cluster ID and the
//! public keys, and for its reports. These reports need the right `fence`. With `--rpc`, it asks the cluster about each request.
//!
//! `--wrong FAULT` gives the service a deliberate bug. Use it to see how `palisade conform` and `palisade drill` detect the bug.

mod grpc;
mod wrong;

use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Extension, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use clap::Parser;
use palisade_client::{Client, ClientConfig};
use palisade_fence::HeldLock;
use palisade_fence::Token;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::{KeyRefresh, KeySet, RefreshTiming};
use palisade_fence::service::{SequencerLayer, http_response};
use palisade_fence::stats::FenceStats;
use palisade_fence::verifier::{VerifiedSequencer, Verifier};
use palisade_fence::{ClientName, ClusterId, LockName, ResourceName};
use tonic::transport::server::TcpIncoming;

use wrong::Fault;

/// Maximum length of an order in bytes.
const LINE_BYTES_MAX: usize = 16 << 10;
const NOT_A_LINE: &str = "an order must be one line of text";

/// Store orders of the newest holder of a lock
#[derive(Debug, Parser)]
struct Arguments {
    /// Address to listen on; port 0 chooses a free port
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: String,
    /// Context file of the cluster [default: the context that `palisade` uses]
    #[arg(long)]
    context: Option<PathBuf>,
    /// Expected cluster ID [default: the ID that the nodes return]
    #[arg(long)]
    cluster: Option<ClusterId>,
    /// Lock that protects the orders
    #[arg(long, default_value = "orders/shard-7", value_parser = LockName::new)]
    lock: LockName,
    /// File for the orders; the high-water marks are in a file next to it
    #[arg(long, default_value = "orders.txt")]
    data: PathBuf,
    /// Name of this service in reports about rejected writes
    #[arg(long, default_value = "order-book", value_parser = ResourceName::new)]
    resource: ResourceName,
    /// Verify sequencers by RPC instead of offline
    #[arg(long, conflicts_with = "wrong")]
    rpc: bool,
    /// Give the service a fault, to test `palisade conform` and `palisade drill`
    #[arg(long, value_enum)]
    wrong: Option<Fault>,
}

type Orders = Arc<Fence<FileResource>>;

/// Builds the service. The layer verifies sequencers, and fetches the keys again if one is unknown. The fence compares tokens when a
/// handler writes.
fn service(orders: Orders, verifier: Arc<Verifier>, keys: Arc<KeyRefresh>) -> axum::Router {
    let http = SequencerLayer::http(Arc::clone(&verifier))
        .allow_unfenced_reads()
        .with_stats(Arc::clone(orders.stats()));
    let grpc = SequencerLayer::grpc(verifier).with_stats(Arc::clone(orders.stats()));
    let grpc_keys = Arc::clone(&keys);
    axum::Router::new()
        .route("/orders", get(all).post(append))
        .route("/claim", post(claim))
        .layer(http.on_unknown_key(move |_| keys.request_refresh()))
        .with_state(Orders::clone(&orders))
        .merge(grpc::service(orders, grpc.on_unknown_key(move |_| grpc_keys.request_refresh())))
}

/// Builds the same service with layers that ask the cluster. The handlers don't change.
fn service_by_rpc(orders: Orders, client: Client, lock: LockName) -> axum::Router {
    let report = |error: &FenceError| log(error.to_string());
    let http = SequencerLayer::http_rpc(client.clone(), lock.clone()).with_stats(Arc::clone(orders.stats()));
    let grpc = SequencerLayer::grpc_rpc(client, lock).with_stats(Arc::clone(orders.stats()));
    axum::Router::new()
        .route("/orders", get(all).post(append))
        .route("/claim", post(claim))
        .layer(http.allow_unfenced_reads().on_check_error(report))
        .with_state(Orders::clone(&orders))
        .merge(grpc::writes(Orders::clone(&orders)).layer(grpc.on_check_error(report)))
        .merge(grpc::list(orders))
}

/// Serves the counts of the fence for Prometheus.
fn metrics(orders: Orders) -> axum::Router {
    axum::Router::new().route("/metrics", get(async move || orders.metrics()))
}

async fn append(
    State(orders): State<Orders>,
    Extension(held): Extension<VerifiedSequencer>,
    order: String,
) -> Response {
    let Some(line) = line(&order, Some(held.token())) else { return not_a_line() };
    respond(blocking(move || orders.write(&held, |book| book.append(line.as_bytes()))).await)
}

async fn claim(State(orders): State<Orders>, Extension(held): Extension<VerifiedSequencer>) -> Response {
    respond(blocking(move || orders.claim(&held)).await)
}

async fn all(State(orders): State<Orders>) -> Response {
    match blocking(move || orders.adapter().read()).await {
        Ok(bytes) => Response::new(Body::from(bytes)),
        Err(error) => http_response(&error),
    }
}

/// Returns the line to store: the token, then the order. So you can see which holder sent it. Returns `None` if the
/// order isn't one line of text. `token` is `None` only with `--wrong`.
fn line(order: &str, token: Option<Token>) -> Option<String> {
    let order = order.trim_end();
    let is_valid = !order.is_empty() && !order.contains(|c: char| c.is_control());
    let token = token.map_or_else(|| "-".to_owned(), |token| token.to_string());
    is_valid.then(|| format!("{token} {order}\n"))
}

fn not_a_line() -> Response {
    (StatusCode::UNPROCESSABLE_ENTITY, format!("{NOT_A_LINE}\n")).into_response()
}

fn respond(result: Result<(), FenceError>) -> Response {
    match result {
        Ok(()) => Response::new(Body::empty()),
        Err(error) => http_response(&error),
    }
}

/// Runs file operations on a thread for blocking work.
async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> Result<R, FenceError> + Send + 'static,
) -> Result<R, FenceError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(FenceError::effect(error)),
    }
}

/// Opens the file of the orders, or creates it if neither the file nor its high-water marks exist.
///
/// Fails if the file exists but its marks are missing. Starting with empty marks would accept the tokens of stale holders again.
fn open_or_create(data: &Path) -> Result<FileResource, Box<dyn Error>> {
    let mut marks = data.as_os_str().to_owned();
    marks.push(".marks");
    let new = !data.try_exists()? && !Path::new(&marks).try_exists()?;
    Ok(if new { FileResource::create(data)? } else { FileResource::open(data)? })
}

/// Prints a line on another thread, so that no response waits for a full pipe. If 1,000 lines are waiting, it drops the line.
fn log(line: String) {
    static LINES: LazyLock<SyncSender<String>> = LazyLock::new(|| {
        let (sender, lines) = sync_channel(1_000);
        std::thread::spawn(|| {
            lines.into_iter().for_each(|line: String| drop(std::io::stderr().write_all(line.as_bytes())))
        });
        sender
    });
    let _ = LINES.try_send(line + "\n");
}

async fn fetch_keys(client: &Client) -> anyhow::Result<KeySet> {
    Ok(KeySet::from_jwks(&client.keys().await?)?)
}

/// Fetches the keys again when a sequencer has an unknown key, and at regular intervals.
fn refresh_keys(client: Client, verifier: Arc<Verifier>) -> std::io::Result<Arc<KeyRefresh>> {
    let runtime = tokio::runtime::Handle::current();
    let fetch = move || {
        let keys = runtime.block_on(fetch_keys(&client));
        keys.inspect_err(|error| log(format!("could not fetch the keys: {error:#}"))).ok()
    };
    KeyRefresh::start(verifier, RefreshTiming::default(), fetch).map(Arc::new)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let client = Client::new(
        arguments.context.as_ref().map_or_else(ClientConfig::from_env, ClientConfig::from_context_file)?,
    )?;
    let cluster: ClusterId = client.status(true).await?.cluster_id.parse()?;
    if arguments.cluster.is_some_and(|expected| expected != cluster) {
        return Err(format!("these nodes belong to the cluster {cluster}").into());
    }
    let verifier = Arc::new(Verifier::new(cluster, fetch_keys(&client).await?));
    let stats = Arc::new(FenceStats::for_resource(arguments.resource.clone()));
    let counted = Arc::clone(&stats);
    let _reporter = client.rejection_reporter(arguments.resource, move || counted.take_rejections());
    let keys = refresh_keys(client.clone(), Arc::clone(&verifier))?;
    if arguments.wrong == Some(Fault::ForgetsMarks) {
        wrong::forget_marks(&arguments.data)?;
    }
    let scope = Scope::new(cluster, arguments.lock.clone());
    let fence = Fence::new(open_or_create(&arguments.data)?, scope).with_stats(stats);
    let orders = Arc::new(fence.on_stale(|rejection| {
        let client = rejection.client.map_or("an unknown client", ClientName::as_str);
        let (presented, lowest) = (rejection.presented, rejection.lowest_accepted);
        log(format!("rejected token {presented} of {client}, the lowest accepted is {lowest}"));
    }));
    let metrics = metrics(Arc::clone(&orders));
    let service = match arguments.wrong {
        None if arguments.rpc => service_by_rpc(orders, client, arguments.lock),
        None => service(orders, verifier, keys),
        Some(fault) => wrong::service(fault, orders, verifier, keys, &arguments.data, arguments.lock),
    };
    let listener = tokio::net::TcpListener::bind(&arguments.listen).await?;
    println!("listening on http://{}", listener.local_addr()?);
    let service = service.merge(metrics).layer(DefaultBodyLimit::max(LINE_BYTES_MAX));
    tonic::transport::Server::builder()
        .accept_http1(true)
        .add_routes(service.into())
        .serve_with_incoming(TcpIncoming::from(listener))
        .await?;
    Ok(())
}
