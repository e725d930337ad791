//! An HTTP service that stores orders only for the holder of a lock. It calls the cluster before each write. So it
//! also rejects a holder whose lease has expired, even if no other holder has written yet.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example check_by_rpc
//! palisade lock orders/shard-7 -- sh -c \
//!     'curl -sS -H "Palisade-Sequencer: $PALISADE_SEQUENCER" -d "3 apples" http://127.0.0.1:8080/orders'
//! ```

use std::error::Error;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use palisade_client::{CheckResult, Client, ClientConfig, LockName};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Scope};

type Orders = Fence<MemoryResource<Vec<String>>>;

// crates/fence/src/service.md shows this function.
/// Stores an order if its sender holds the lock.
async fn store(client: &Client, orders: &Orders, sequencer: &str, order: String) -> anyhow::Result<usize> {
    match client.check(sequencer).await? {
        // The holder can lose the lock right after the check, so the fence also compares its token with earlier ones.
        CheckResult::Current(held) => Ok(orders.write(&held, |orders| {
            orders.push(order);
            Ok(orders.len())
        })?),
        stale => anyhow::bail!("{stale}"),
    }
}

async fn post_order(
    State((client, orders)): State<(Client, Arc<Orders>)>,
    headers: HeaderMap,
    order: String,
) -> Result<String, (StatusCode, String)> {
    let sequencer = headers.get("Palisade-Sequencer").and_then(|text| text.to_str().ok()).unwrap_or_default();
    match store(&client, &orders, sequencer, order).await {
        Ok(count) => Ok(format!("stored order {count}\n")),
        Err(error) => Err((StatusCode::CONFLICT, format!("not stored: {error}\n"))),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::from_env()?)?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let scope = Scope::new(cluster, LockName::new("orders/shard-7")?);
    let orders = Arc::new(Orders::new(MemoryResource::default(), scope));
    let service = Router::new().route("/orders", post(post_order)).with_state((client, orders));
    axum::serve(tokio::net::TcpListener::bind("127.0.0.1:8080").await?, service).await?;
    Ok(())
}
