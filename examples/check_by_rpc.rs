//! An HTTP service that stores orders only for the holder of a lock. It calls the cluster before each write. So it
//! also rejects a holder whose lease has expired, even if no other holder has written yet.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example check_by_rpc
//! palisade lock orders/shard-7 -- sh -c \
//!     'curl -sS -H "Palisade-Sequencer: $PALISADE_SEQUENCER" -d "3 apples" http://127.0.0.1:8080/orders'
//! palisade conform http://127.0.0.1:8080 --lock orders/shard-7 --write 'POST /orders' --claim 'POST /claim' --read /orders
//! ```
//!
//! `crates/fence/src/service.md` lists the dependencies that you need to copy this file into your own crate.

use std::error::Error;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use palisade_client::{Client, LockName};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::service::{SequencerLayer, http_response};
use palisade_fence::verifier::VerifiedSequencer;

/// This store never blocks for long. Call a file, SQLite or sled fence through `spawn_blocking` instead.
type Orders = Arc<Fence<MemoryResource<Vec<String>>>>;

fn service(client: Client, lock: LockName, orders: Orders) -> Router {
    let layer = SequencerLayer::http_rpc(client, lock).on_check_error(|error| eprintln!("{error}"));
    Router::new()
        .route("/orders", get(list).post(store))
        .route("/claim", post(claim))
        .layer(layer.allow_unfenced_reads())
        .with_state(orders)
}

/// The holder can lose its lock right after the layer's check, so the fence also compares its token with earlier ones.
async fn store(
    State(orders): State<Orders>,
    Extension(held): Extension<VerifiedSequencer>,
    order: String,
) -> Response {
    respond(orders.write(&held, |orders| {
        orders.push(order);
        Ok(format!("stored order {}\n", orders.len()))
    }))
}

fn respond(outcome: Result<impl IntoResponse, FenceError>) -> Response {
    outcome.map_or_else(|error| http_response(&error), IntoResponse::into_response)
}

/// Shuts out earlier holders, including one whose write has passed the check but hasn't reached the fence yet.
async fn claim(State(orders): State<Orders>, Extension(held): Extension<VerifiedSequencer>) -> Response {
    respond(orders.claim(&held))
}

async fn list(State(orders): State<Orders>) -> Response {
    respond(orders.adapter().read(|orders| orders.join("\n") + "\n"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = palisade_client::connect_default()?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let lock = LockName::new("orders/shard-7")?;
    let orders = Arc::new(Fence::new(MemoryResource::default(), Scope::new(cluster, lock.clone())));
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    axum::serve(listener, service(client, lock, orders)).await?;
    Ok(())
}
