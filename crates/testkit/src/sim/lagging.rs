//! Cuts a leader off from all followers but one, which is still catching up over a slow link. Another voter is down, so the
//! connected majority needs that follower's vote. It must not have to wait until the follower has its whole backlog.

use std::time::Duration;

use futures_util::future::try_join_all;
use palisade_core::ids::LockName;

use super::machine::{Outcome, Stop};
use super::node::number;
use super::script::{SECOND, Stage};

/// The backlog has 8 MB, which takes 16 s on the slow link.
const ROUNDS: usize = 20;
const LOCKS_PER_ROUND: usize = 100;
const METADATA_BYTES: usize = 4_000;
const BYTES_PER_SECOND: u32 = 500_000;

pub(super) async fn play(stage: Stage) -> Outcome {
    let network = &stage.actor.world.network;
    let leader = stage.healthy().await?;
    let lagging = (leader + 1) % 5;
    stage.stop((leader + 2) % 5, Stop::PowerFailure);
    network.slow_down(move |route| {
        let is_slow = number(&route.from) == Some(leader) && number(&route.to) == Some(lagging);
        (Duration::ZERO, is_slow.then_some(BYTES_PER_SECOND))
    });
    write_backlog(&stage).await?;
    network.lose_if(move |route, _| {
        let ends = [number(&route.from), number(&route.to)];
        ends.contains(&Some(leader)) && !ends.contains(&Some(lagging)) && !ends.contains(&None)
    });
    stage.grant(&stage.new_client()?, SECOND * 9).await.map(drop)
}

async fn write_backlog(stage: &Stage) -> Outcome {
    let session = stage.new_client()?.open_session().await?;
    for round in 0..ROUNDS {
        let mut requests = Vec::new();
        for number in 0..LOCKS_PER_ROUND {
            let lock = LockName::new(&format!("backlog/{round}/{number}"))?;
            requests.push(session.lock(lock).metadata("m".repeat(METADATA_BYTES)).acquire());
        }
        try_join_all(requests).await?;
    }
    Ok(())
}
