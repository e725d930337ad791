//! A resource that watches the token floors of the cluster. As soon as a holder's lease has expired, the resource rejects its
//! writes, even if no other holder has written yet. A token floor is the lowest token that can still be valid for a lock.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example floor_watch -- orders/7
//! ```
//!
//! Enter one token per line. The example prints whether it accepts a write with this token. It reports rejected writes to the
//! cluster, so `palisade who orders/7` shows them.

use std::error::Error;
use std::io::BufRead;
use std::sync::Arc;

use palisade_client::{
    Client, ClientConfig, FloorWatch, LockName, LockPrefix, NameError, RejectionReporter, ResourceName,
    Token, WatchedFloor,
};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Floor, Scope};
use palisade_fence::trusted::TrustedToken;

type Orders = Fence<MemoryResource<Vec<u64>>>;

// crates/fence/src/floors.md shows this function.
fn with_floor_watch(fence: Orders, floors: FloorWatch) -> Orders {
    fence.with_floors(move |lock, slot| match floors.floor(lock, slot) {
        // After a connection loss, the last known floor stays valid. To accept no writes until the connection is back, return
        // `Floor::Required` for `Lost`.
        WatchedFloor::Known(floor) | WatchedFloor::Lost(floor) => Floor::Known(floor),
        // Nothing has been received yet, so only the high-water marks decide.
        WatchedFloor::Unknown => Floor::Unknown,
    })
}

// crates/fence/src/floors.md shows this function.
/// Reports rejected writes to the cluster, at most once a second, until the reporter is dropped.
fn reporting(client: &Client, orders: &Orders) -> Result<RejectionReporter, NameError> {
    let stats = Arc::clone(orders.stats());
    Ok(client.rejection_reporter(ResourceName::new("orders-db")?, move || stats.take_rejections()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let lock = LockName::new(&std::env::args().nth(1).unwrap_or_else(|| "orders/7".to_owned()))?;
    let client = Client::new(ClientConfig::from_env()?)?;
    let floors = client.watch_floors(&LockPrefix::new("")?);
    // Wait until the first floors have arrived, whatever their log index is.
    floors.reached(0).await?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let orders = with_floor_watch(
        Fence::new(MemoryResource::new(Vec::new()), Scope::new(cluster, lock.clone())),
        floors,
    );
    let _reporter = reporting(&client, &orders)?;
    tokio::task::spawn_blocking(move || write_lines(&orders, &lock)).await??;
    Ok(())
}

/// Reads tokens from stdin, and tries a write with each.
fn write_lines(orders: &Orders, lock: &LockName) -> Result<(), std::io::Error> {
    for line in std::io::stdin().lock().lines() {
        let Some(token) = line?.trim().parse().ok().and_then(Token::new) else { continue };
        let written = orders.write(&TrustedToken::exclusive(lock.clone(), token), |orders| {
            orders.push(token.get());
            Ok(())
        });
        match written {
            Ok(()) => println!("accepted token {token}"),
            Err(error) => println!("{error}"),
        }
    }
    Ok(())
}
