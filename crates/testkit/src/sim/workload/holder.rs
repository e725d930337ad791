//! Runs the clients of a simulation. They compete for a few locks, and write to the resources that these protect.

use std::sync::Arc;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, LockGuard, Session};
use palisade_core::ids::{ClientName, LockName};
use turmoil::Sim;

use super::{Skew, World, draw, host, nodes};
use crate::history::{Held, Write};

/// The number of locks.
const LOCKS: u64 = 3;
/// The shortest possible TTL, so that sessions expire during a run.
const TTL: Duration = Duration::from_secs(2);

/// With this much metadata, a log entry doesn't fit into one packet.
pub(crate) const LARGE_METADATA_BYTES: usize = 2_000;

/// Returns the host name of a client.
pub(crate) fn name(client: usize) -> String {
    format!("c{client}")
}

pub(crate) fn start(sim: &mut Sim<'_>, world: &World, client: usize) {
    let world = world.clone();
    sim.client(name(client).as_str(), async move {
        work(&world, client).await?;
        Ok(())
    });
}

async fn work(world: &World, client: usize) -> Result<(), Box<dyn std::error::Error>> {
    let scenario = world.scenario;
    // Each host needs its own seed, so each passes a different number to `draw`. The nodes use numbers below 100.
    let seed = draw(scenario.seed, 100 + client as u64);
    let mut config = ClientConfig::new((0..scenario.nodes).map(nodes::client_address));
    config.name = ClientName::new(&name(client))?;
    config.ttl = TTL;
    // Clients with an odd number don't reconnect to the leader. If their node is a follower, it relays their requests.
    config.follow_leader = client.is_multiple_of(2);
    let until = scenario.fault_time + scenario.recovery_time;
    let host = host(seed, Arc::<Skew>::default());
    let client_api = Client::with_host(config, host)?;
    let mut attempt = 0;
    while now() < until {
        let opened = tokio::time::timeout(Duration::from_secs(5), client_api.open_session()).await;
        let Ok(Ok(session)) = opened else { continue };
        while now() < until && session.remaining().is_some() {
            attempt += 1;
            acquire_and_use(world, client, &session, draw(seed, attempt)).await;
        }
        // Don't close a session whose lease has ended. The cluster expires it.
        if session.remaining().is_some() {
            let _ = tokio::time::timeout(Duration::from_secs(2), session.close()).await;
        }
    }
    Ok(())
}

/// Acquires a lock and uses it. Each random decision uses a different part of `random_bits`.
async fn acquire_and_use(world: &World, client: usize, session: &Session, random_bits: u64) {
    let Ok(lock) = LockName::new(&format!("lock-{}", random_bits % LOCKS)) else { return };
    // The resources check tokens, so the locks need no lock-delay.
    let request = session.lock(lock.clone()).lock_delay(Duration::ZERO);
    let request = match world.scenario.faults_last && random_bits >> 61 == 0 {
        true => request.metadata("m".repeat(LARGE_METADATA_BYTES)),
        false => request,
    };
    let request = match (random_bits >> 8) % 4 {
        0 => request.try_now(),
        1 => request.timeout(Duration::from_millis(500 + (random_bits >> 16) % 1_500)),
        _ => request.wait_indefinitely(),
    };
    // Sometimes the caller gives up first. The client must cancel the request then.
    let give_up_after = Duration::from_millis(200 + (random_bits >> 24) % 6_000);
    let Ok(Ok(guard)) = tokio::time::timeout(give_up_after, request.acquire()).await else {
        tokio::time::sleep(Duration::from_millis(20 + (random_bits >> 32) % 100)).await;
        return;
    };
    hold(world, client, guard, lock, random_bits).await;
}

/// Writes while the lock guard is valid. Then releases the lock, or only drops the guard.
async fn hold(world: &World, client: usize, guard: LockGuard, lock: LockName, random_bits: u64) {
    let token = guard.token();
    let held = Held {
        client,
        lock: lock.clone(),
        token,
        acquisition: guard.acquisition(),
        from: now(),
        until: None,
    };
    world.grants.lock().push(held.from);
    let entry = world.history.lock().granted(held);
    // Some work takes longer than a lease, so that a disconnected holder loses the lock during its work.
    let work = match (random_bits >> 36) % 6 {
        0 => Duration::from_millis(2_000 + (random_bits >> 40) % 4_000),
        _ => Duration::from_millis(5 + (random_bits >> 40) % 400),
    };
    let done = now() + work;
    while now() < done && guard.check().is_ok() {
        let wrote = Write { lock: lock.clone(), token, accepted: world.admit(&lock, token) };
        world.history.lock().wrote(wrote);
        let left = guard.remaining().unwrap_or_default();
        tokio::time::sleep(left.min(Duration::from_millis(20))).await;
    }
    world.history.lock().stopped(entry, now());
    // If the holder has lost the lock, give another client time to acquire it and write. Then the next write is stale.
    if guard.check().is_err() {
        tokio::time::sleep(TTL + Duration::from_millis((random_bits >> 44) % 2_000)).await;
    }
    // Write once more without checking the guard. The resource must reject this write if the token is outdated.
    let wrote = Write { lock: lock.clone(), token, accepted: world.admit(&lock, token) };
    world.history.lock().wrote(wrote);
    match (random_bits >> 50) % 4 {
        0 => drop(guard),
        _ => {
            let _ = tokio::time::timeout(Duration::from_secs(3), guard.release()).await;
        }
    }
}

/// Returns the simulated time since the start of the run.
pub fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
