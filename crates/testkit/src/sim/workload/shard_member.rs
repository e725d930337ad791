//! A member of a group of shards. It joins and leaves again and again, and writes to the shards that it owns.

use std::time::Duration;

use palisade_client::Shard;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::actor::{Actor, hold_of};
use crate::history::Told;
use crate::sim::machine::{Outcome, now};

const SHARDS: u32 = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(actor: Actor) -> Outcome {
    let client = actor.connect()?;
    while actor.continues() {
        actor.pause(10, 1_000).await;
        let (joined, group) = (now(), client.shards("group", SHARDS).lock_delay(Duration::from_millis(500)));
        let Ok(Ok(mut shards)) = timeout(CALL_TIMEOUT, group.join()).await else { continue };
        let (leaves, mut workers) = (Instant::now() + actor.dice.millis(2_000, 12_000), JoinSet::new());
        while let Ok(Ok(Some(shard))) = timeout_at(leaves, shards.next()).await {
            actor.world.count("client: got a shard");
            actor.told(joined, Told::Granted { hold: hold_of(&shard), shared: false, checkpoint: None });
            workers.spawn(work(actor.clone(), shard));
        }
        let _ = timeout(CALL_TIMEOUT, shards.leave()).await;
        workers.join_all().await;
    }
    Ok(())
}

async fn work(actor: Actor, shard: Shard) {
    actor.work(&[(hold_of(&shard), false)], || shard.remaining().filter(|_| !shard.is_leaving())).await;
    actor.write(&hold_of(&shard));
}
