//! Makes DNS slow, fails it and changes its answers, while nodes fail and move.

use std::time::Duration;

use palisade_client::LockGuard;
use palisade_proto::v1::get_status_response::State;
use tokio::time::{sleep, timeout};

use super::machine::{Dns, Outcome, Stop};
use super::node::name;
use super::scenario::DNS_CASES;
use super::script::{SECOND, Stage};

/// As if the first of two name servers were silent.
const SLOW: Dns = Dns { delay: Duration::from_secs(5), fails: false };
const SILENT: Dns = Dns { delay: Duration::from_secs(20), fails: true };
const REFUSING: Dns = Dns { delay: Duration::ZERO, fails: true };
/// The default TTL, and the default timeout of a request.
const TEN_SECONDS: Duration = Duration::from_secs(10);

pub(super) async fn play(stage: Stage) -> Outcome {
    match stage.actor.world.scenario.seed % DNS_CASES {
        0 => start_and_recover_slowly(&stage).await,
        1 => fail_over(&stage, SILENT).await,
        2 => fail_over(&stage, REFUSING).await,
        3 => move_nodes(&stage, Dns::default()).await,
        4 => move_nodes(&stage, SLOW).await,
        _ => restart_without_dns(&stage).await,
    }
}

async fn start_and_recover_slowly(stage: &Stage) -> Outcome {
    let network = &stage.actor.world.network;
    network.set_dns(SLOW);
    let leader = stage.healthy().await?;
    stage.restart((leader + 1) % 3).await;
    stage.new_client()?.status(true).await?;
    let client = stage.new_client()?;
    drop(stage.grant(&client, TEN_SECONDS).await?);
    stage.healthy().await?;
    network.lose_if(|_, _| true);
    sleep(SECOND * 6).await;
    network.lose_if(|_, _| false);
    stage.grant(&client, SECOND * 5).await.map(drop)
}

async fn fail_over(stage: &Stage, dns: Dns) -> Outcome {
    let leader = stage.healthy().await?;
    let client = stage.new_client()?;
    let guard = stage.grant(&client, TEN_SECONDS).await?;
    stage.actor.world.network.set_dns(dns);
    sleep(stage.actor.dice.millis(0, 4_000)).await;
    stage.stop(leader, stage.actor.dice.pick(&[Stop::Kill, Stop::PowerFailure]));
    keeps(&guard).await?;
    for survivor in [(leader + 1) % 3, (leader + 2) % 3] {
        blames_dns(stage, survivor, State::Degraded).await?;
    }
    match stage.new_client()?.open_session().await {
        Err(error) if error.to_string().contains("DNS") => stage.grant(&client, SECOND).await.map(drop),
        other => Err(format!("a new client doesn't blame DNS: {:?}", other.err()).into()),
    }
}

/// One follower moves to an unused address, and then the other one takes over its old address.
async fn move_nodes(stage: &Stage, dns: Dns) -> Outcome {
    let network = &stage.actor.world.network;
    let leader = stage.healthy().await?;
    let client = stage.new_client()?;
    let guard = stage.grant(&client, TEN_SECONDS).await?;
    network.set_dns(dns);
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        network.swap_addresses(&name(follower), "spare");
        stage.restart(follower).await;
        stage.healthy().await?;
    }
    stage.stop(leader, Stop::Kill);
    keeps(&guard).await
}

async fn restart_without_dns(stage: &Stage) -> Outcome {
    let network = &stage.actor.world.network;
    let leader = stage.healthy().await?;
    let follower = (leader + 1) % 3;
    network.set_dns(stage.actor.dice.pick(&[SILENT, REFUSING]));
    stage.restart(follower).await;
    sleep(SECOND * 2).await;
    blames_dns(stage, follower, State::Starting).await?;
    blames_dns(stage, leader, State::Degraded).await?;
    network.set_dns(Dns::default());
    stage.healthy().await?;
    stage.grant(&stage.new_client()?, SECOND).await.map(drop)
}

async fn keeps(guard: &LockGuard) -> Outcome {
    match timeout(TEN_SECONDS, guard.suspended()).await {
        Ok(_) => Err("a holder has lost its lock".into()),
        Err(_) => Ok(()),
    }
}

async fn blames_dns(stage: &Stage, node: usize, expected: State) -> Outcome {
    let status = stage.status(node).await?;
    let has = |code: &str| status.problems.iter().any(|problem| problem.code == code);
    if status.state() != expected || !has("dns") || has("no_quorum") {
        return Err(format!("{} should be {expected:?} and blame DNS: {status:?}", name(node)).into());
    }
    Ok(())
}
