//! An HTTP service that stores orders only for the holder of a lock. It calls the cluster before each write. So it
//! also rejects a holder whose lease has expired, even if no other holder has written yet.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example check_by_rpc
//! palisade lock orders/shard-7 -- sh -c \
//!     'curl -sS -H "Palisade-Sequencer: $PALISADE_SEQUENCER" -d "3 apples" http://127.0.0.1:8080/orders'
//! palisade conform http://127.0.0.1:8080 --lock orders/shard-7 --write 'POST /orders' --claim 'POST /claim'
//! ```

use std::error::Error;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use palisade_client::{CheckResult, Client, ClientConfig, CurrentHold, LockName};
use palisade_core::sequencer_text;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::service::http_response;
use serde_json::json;

const LOCK: &str = "orders/shard-7";

struct Service {
    client: Client,
    orders: Fence<MemoryResource<Vec<String>>>,
}

/// The response to a request that has changed nothing.
struct Refusal(Box<Response>);

impl Refusal {
    /// Returns a problem document. `title` is one of the names that `palisade explain` lists.
    fn new(status: StatusCode, title: &str, detail: &str) -> Self {
        let kind = format!("urn:palisade:{}", title.to_lowercase().replace('_', "-"));
        let problem = json!({ "type": kind, "title": title, "status": status.as_u16(), "detail": detail });
        let headers = [(header::CONTENT_TYPE, "application/problem+json")];
        Self(Box::new((status, headers, problem.to_string()).into_response()))
    }
}

impl From<FenceError> for Refusal {
    fn from(error: FenceError) -> Self {
        Self(Box::new(http_response(&error)))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        *self.0
    }
}

/// Returns the one sequencer of a request, if it is for the lock of the orders.
fn sequencer(headers: &HeaderMap) -> Result<&str, FenceError> {
    let malformed = |why: &dyn Error| FenceError::Malformed(why.to_string());
    let text = match Vec::from_iter(headers.get_all("Palisade-Sequencer"))[..] {
        [] => return Err(FenceError::NoSequencer),
        [value] => value.to_str().map_err(|why| malformed(&why))?,
        _ => return Err(FenceError::Malformed("there is more than one".to_owned())),
    };
    let claims = sequencer_text::parse(text)
        .and_then(|parts| parts.sequencer_claims())
        .map_err(|why| malformed(&why))?;
    // Nothing is verified yet, so the claims may only lead to a refusal.
    if claims.sub != LOCK {
        let presented = LockName::new(&claims.sub).map_err(|why| malformed(&why))?;
        return Err(FenceError::WrongLock { presented, expected: LOCK.to_owned() });
    }
    Ok(text)
}

// crates/fence/src/service.md shows this function and the next one.
/// Asks the cluster whether the sender holds a lock.
async fn check(client: &Client, sequencer: &str) -> Result<CurrentHold, Refusal> {
    match client.check(sequencer).await {
        Ok(CheckResult::Current(held)) => Ok(held),
        Ok(CheckResult::Invalid { message }) => {
            Err(Refusal::new(StatusCode::UNAUTHORIZED, "INVALID_SIGNATURE", &message))
        }
        Ok(ended) => Err(Refusal::new(StatusCode::PRECONDITION_FAILED, "STALE", &ended.to_string())),
        // A failed call says nothing about the sender.
        Err(error) => {
            eprintln!("could not check a sequencer: {error}");
            Err(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "CANNOT_DECIDE", "repeat the request later"))
        }
    }
}

/// Stores an order if its sender holds the lock.
async fn store(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    order: String,
) -> Result<String, Refusal> {
    let held = check(&service.client, sequencer(&headers)?).await?;
    // The holder can lose the lock right after the check, so the fence also compares its token with earlier ones.
    let count = service.orders.write(&held, |orders| {
        orders.push(order);
        Ok(orders.len())
    })?;
    Ok(format!("stored order {count}\n"))
}

/// Shuts out earlier holders, also those whose write was checked but hasn't reached the fence yet.
async fn claim(State(service): State<Arc<Service>>, headers: HeaderMap) -> Result<(), Refusal> {
    let held = check(&service.client, sequencer(&headers)?).await?;
    Ok(service.orders.claim(&held)?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::from_env()?)?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let orders = Fence::new(MemoryResource::default(), Scope::new(cluster, LockName::new(LOCK)?));
    let routes = Router::new().route("/orders", post(store)).route("/claim", post(claim));
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    axum::serve(listener, routes.with_state(Arc::new(Service { client, orders }))).await?;
    Ok(())
}
