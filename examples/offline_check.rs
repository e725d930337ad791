//! A service that verifies sequencers without calling the cluster, and two lock holders that send orders to it.
//!
//! Start `palisade dev` first, then `cargo run --example offline_check`. To keep the example short, everything runs in
//! one process. The service part only needs the crate `palisade-fence`.

use std::error::Error;

use palisade_client::{Client, ClientConfig, LockName};
use palisade_fence::ClusterId;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::{KeyError, KeySet};
use palisade_fence::verifier::Verifier;

type Orders = Fence<MemoryResource<Vec<String>>>;

/// Call this at startup. After `FenceError::UnknownKey`, fetch the keys again, but limit how often.
fn verifier(cluster: ClusterId, jwks: &str) -> Result<Verifier, KeyError> {
    Ok(Verifier::new(cluster, KeySet::from_jwks(jwks)?))
}

/// Handles a request. `verify` also accepts a holder that has lost its lock. `write` fails if a newer holder has written.
fn handle(verifier: &Verifier, orders: &Orders, sequencer: &str, order: &str) -> Result<usize, FenceError> {
    let held = verifier.verify(sequencer)?;
    orders.write(&held, |orders| {
        orders.push(order.to_owned());
        Ok(orders.len())
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::from_env()?)?;
    let lock = LockName::new("orders/shard-7")?;

    let cluster = client.status(false).await?.cluster_id.parse()?;
    let verifier = verifier(cluster, &client.keys().await?)?;
    let orders = Orders::new(MemoryResource::default(), Scope::new(cluster, lock.clone()));

    let session = client.open_session().await?;
    let mut sequencers = Vec::new();
    for name in ["first", "second"] {
        let held = session.lock(lock.clone()).with_sequencer().acquire().await?;
        let sequencer = held.sequencer().await?;
        println!("order of the {name} holder: stored {}", handle(&verifier, &orders, &sequencer, name)?);
        sequencers.push(sequencer);
        held.release().await?;
    }
    // A request of the first holder was delayed and arrives only now.
    match handle(&verifier, &orders, &sequencers[0], "late") {
        Err(error) if error.is_stale() => println!("late order of the first holder: {error}"),
        other => println!("late order of the first holder: {other:?}"),
    }
    client.close().await;
    Ok(())
}
