//! A client that competes for all kinds of locks with the client library, and writes to the resources that they protect.

use std::error::Error;
use std::time::Duration;

use palisade_client::{AcquireError, GuardSet, LockGuard, LockName, Part, Session};
use tokio::time::{sleep, timeout};

use super::actor::{Actor, TTL, hold_of};
use super::{DELAYED, LARGE_METADATA_BYTES, PLAIN, SEMAPHORE, SHARED};
use crate::history::Told;
use crate::sim::machine::{Outcome, now};

/// A call that needs no wait is given up after this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(actor: Actor) -> Outcome {
    let client = actor.connect()?;
    while actor.continues() {
        let Ok(Ok(session)) = timeout(Duration::from_secs(5), client.open_session()).await else {
            actor.pause(10, 50).await;
            continue;
        };
        while actor.continues() && session.remaining().is_some() {
            acquire_and_use(&actor, &session).await?;
            actor.pause(10, 100).await;
        }
        // Don't close a session whose lease has ended. The cluster expires it.
        if session.remaining().is_some() {
            let _ = timeout(CALL_TIMEOUT, session.close()).await;
        }
    }
    Ok(())
}

fn choose_part(actor: &Actor, lock: &str, is_shared: bool) -> Result<Part, Box<dyn Error>> {
    let delay_ms = if lock == PLAIN { 0 } else { actor.dice.pick(&[0, 500, 4_000]) };
    let part = Part::new(LockName::new(lock)?).lock_delay(Duration::from_millis(delay_ms));
    Ok(match lock {
        SHARED if is_shared => part.shared(),
        SEMAPHORE => part.capacity(3).slots(actor.dice.pick(&[1, 1, 2])),
        _ => part,
    })
}

async fn acquire_and_use(actor: &Actor, session: &Session) -> Outcome {
    let dice = &actor.dice;
    let choices: [&[&str]; 8] = [
        &[PLAIN],
        &[PLAIN],
        &[DELAYED],
        &[DELAYED],
        &[SHARED],
        &[SHARED],
        &[SEMAPHORE],
        &[SHARED, SEMAPHORE, DELAYED],
    ];
    let (locks, is_shared) =
        (if actor.world.scenario.breaks_clocks { choices[0] } else { dice.pick(&choices) }, !dice.one_in(4));
    let parts: Result<Vec<_>, _> = locks.iter().map(|lock| choose_part(actor, lock, is_shared)).collect();
    let request = session.lock_all(parts?);
    let request = match dice.below(12) {
        0 | 1 if actor.world.scenario.faults_last => request.metadata("m".repeat(LARGE_METADATA_BYTES)),
        2 => request.hold_max(Duration::from_secs(1)),
        3 => request.progress_timeout(Duration::from_secs(1)),
        _ => request,
    };
    let request = match dice.below(4) {
        0 => request.try_now(),
        1 => request.timeout(dice.millis(500, 2_000)),
        _ => request.wait_indefinitely(),
    };
    let start = now();
    // Sometimes the caller gives up first. The client must cancel the request then.
    match timeout(dice.millis(200, 6_000), request.acquire()).await {
        Ok(Ok(guards)) => hold(actor, start, guards, is_shared).await,
        Ok(Err(
            AcquireError::Held { .. } | AcquireError::HasWaiters { .. } | AcquireError::InLockDelay { .. },
        )) if locks.len() == 1 => {
            actor.told(start, Told::Busy { lock: locks[0].to_owned() });
        }
        _ => actor.unknown(start, "acquire"),
    }
    Ok(())
}

/// Writes while the guards are valid. Then releases the locks, or only drops the guards.
async fn hold(actor: &Actor, requested: Duration, guards: GuardSet, is_shared: bool) {
    let dice = &actor.dice;
    let holds: Vec<_> =
        guards.guards().map(|guard| (hold_of(guard), is_shared && guard.lock().as_str() == SHARED)).collect();
    for (guard, (hold, shared)) in guards.guards().zip(holds.clone()) {
        let checkpoint = Some(guard.checkpoint().unwrap_or_default().to_owned());
        actor.told(requested, Told::Granted { hold, shared, checkpoint });
    }
    if let Some(guard) = guards.guards().find(|guard| guard.lock().as_str() == DELAYED) {
        save_checkpoint(actor, guard).await;
    }
    // Some work takes longer than a lease, so that a disconnected holder loses the lock during its work.
    let done = now() + if dice.one_in(6) { dice.millis(2_000, 6_000) } else { dice.millis(5, 400) };
    actor.work(&holds, || guards.remaining().filter(|_| now() < done)).await;
    // If the holder has lost the lock, give another client time to acquire it and write. Then the next write is stale.
    if guards.check().is_err() {
        sleep(TTL + dice.millis(0, 2_000)).await;
    }
    // Write once more without checking the guard. The resource must reject this write if the token is outdated.
    holds.iter().for_each(|(hold, _)| actor.write(hold));
    // The library may already have given back a hold whose lease has ended.
    let (start, is_held) = (now(), guards.check().is_ok());
    if dice.one_in(4) {
        return;
    }
    match timeout(CALL_TIMEOUT, guards.release()).await {
        Ok(Ok(_)) if is_held && holds.len() == 1 => {
            actor.told(start, Told::Released { hold: holds[0].0.clone() })
        }
        _ => actor.unknown(start, "release"),
    }
}

async fn save_checkpoint(actor: &Actor, guard: &LockGuard) {
    let (start, checkpoint) = (now(), actor.new_key());
    match timeout(CALL_TIMEOUT, guard.save_checkpoint(&checkpoint)).await {
        Ok(Ok(())) => actor.told(start, Told::Saved { hold: hold_of(guard), checkpoint }),
        _ => actor.unknown(start, "save a checkpoint"),
    }
}
