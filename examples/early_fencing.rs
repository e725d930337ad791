//! Early fencing: a resource confirms to the cluster that it rejects the token of a crashed holder. The next holder then gets the
//! lock without waiting for the whole lock-delay.
//!
//! When a holder's lease expires, the cluster sends the resource a new token floor: the lowest token that can still be valid.
//! The resource stores this floor as its high-water mark, and the client library confirms that to the cluster.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example early_fencing -- orders/7 orders.json new
//! ```
//!
//! Leave out `new` if the file exists already. In another terminal, acquire the lock and name this resource:
//!
//! ```text
//! palisade lock orders/7 --fenced-by orders-db -- sleep 60
//! ```
//!
//! Kill that `palisade lock` process with `kill -9`, and acquire the lock again. You get it shortly after the lease has expired.

use std::error::Error;
use std::sync::Arc;

use palisade_client::{Client, ClientConfig, EarlyFencing, FloorWatch, LockName, ResourceName};
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;

// crates/fence/src/floors.md shows this function.
fn confirm(
    client: &Client,
    floors: &FloorWatch,
    orders: Arc<Fence<FileResource>>,
    verifier: Arc<Verifier>,
) -> Result<EarlyFencing, Box<dyn Error>> {
    let name = ResourceName::new("orders-db")?;
    Ok(client.early_fencing(name, floors, move |floor| {
        let (orders, verifier) = (orders.clone(), verifier.clone());
        async move {
            let signed = verifier.floor(&floor.signed)?;
            let raised = tokio::task::spawn_blocking(move || orders.raise_to_floor(&signed)).await;
            let mark = raised.map_err(FenceError::effect)??;
            println!("{}: rejects tokens below {}", floor.lock, mark.0);
            Ok::<_, FenceError>(())
        }
    }))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let lock = LockName::new(&arguments.next().unwrap_or_else(|| "orders/7".to_owned()))?;
    let path = arguments.next().unwrap_or_else(|| "orders.json".to_owned());
    let client = Client::new(ClientConfig::from_env()?)?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let verifier = Arc::new(Verifier::new(cluster, KeySet::from_jwks(&client.keys().await?)?));
    let resource = match arguments.next().as_deref() {
        Some("new") => FileResource::create(&path)?,
        _ => FileResource::open(&path)?,
    };
    let orders = Arc::new(Fence::new(resource, Scope::new(cluster, lock.clone())));
    let floors = client.watch_floors_of(lock);
    // Floors are confirmed until this value is dropped.
    let _early_fencing = confirm(&client, &floors, orders, verifier)?;
    std::future::pending().await
}
