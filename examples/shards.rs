//! Shards: the running copies of this program share 8 shards evenly.
//!
//! Start `palisade dev` first. Then start this in several terminals, and stop some with Ctrl-C:
//!
//! ```text
//! cargo run --example shards
//! ```

use std::error::Error;
use std::time::Duration;

use palisade_client::{Client, Shard};

async fn work(shard: Shard) {
    println!("working on shard {} with token {}", shard.slot(), shard.token());
    while !shard.is_leaving() {
        tokio::time::sleep(Duration::from_millis(100)).await; // one batch of the work
    }
    println!("giving up shard {}", shard.slot());
}

async fn own_shards(client: &Client) -> Result<(), Box<dyn Error>> {
    let mut shards = client.shards("orders", 8).join().await?;
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    while let Some(shard) = tokio::select! { next = shards.next() => next?, _ = &mut interrupted => None } {
        tokio::spawn(work(shard)); // Dropping the shard hands it over.
    }
    shards.leave().await;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    own_shards(&palisade_client::connect_default()?).await
}
