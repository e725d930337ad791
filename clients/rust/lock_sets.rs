//! Runs the actor's calls for multi-lock requests. They share one session, so a lock that is left behind stays visible.

use std::collections::HashMap;
use std::time::Duration;

use palisade_client::{Client, EndReason, GuardSet, LockName, LostReason, Part, Session, SessionState};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;

use crate::{Answer, Call, call_failed, check, failure, not_acquired, not_released, with_options};

/// One lock of a `lock_all` call.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Requested {
    name: String,
    shared: bool,
}

#[derive(Default)]
pub(crate) struct LockSets {
    session: tokio::sync::Mutex<Option<Session>>,
    /// The held sets, by the ID of their `lock_all` call.
    held: Mutex<HashMap<u64, GuardSet>>,
}

impl LockSets {
    pub(crate) fn has(&self, id: u64) -> bool {
        self.held.lock().contains_key(&id)
    }

    pub(crate) async fn acquire(&self, client: &Client, call: &Call) -> Answer {
        let parts: Vec<Part> = call.locks.iter().map(|lock| part(lock, call)).collect::<Result<_, _>>()?;
        let request = with_options(self.session(client).await?.lock_all(parts), call);
        let set = request.with_sequencer().await.map_err(not_acquired)?;
        let mut locks = Vec::new();
        for guard in set.guards() {
            let sequencer = guard.sequencer().await.map_err(call_failed)?;
            locks.push(json!({ "name": guard.lock(), "token": guard.token().get(), "sequencer": sequencer }));
        }
        report_loss(call.id, &set);
        self.held.lock().insert(call.id, set);
        Ok(json!({ "ok": true, "locks": locks }))
    }

    pub(crate) fn check(&self, call: &Call) -> Answer {
        let held = self.held.lock();
        let set = held.get(&call.lock).ok_or_else(|| failure("lost", "the locks were released"))?;
        match set.guards().find(|guard| guard.lock().as_str() == call.name) {
            Some(guard) => check(guard),
            None => set.check().map(|()| json!({ "ok": true })).map_err(|error| failure("lost", error)),
        }
    }

    pub(crate) async fn unlock(&self, call: &Call) -> Answer {
        let Some(set) = self.held.lock().remove(&call.lock) else { return Ok(json!({ "ok": true })) };
        set.release().await.map_err(not_released)?;
        Ok(json!({ "ok": true }))
    }

    async fn session(&self, client: &Client) -> Result<Session, serde_json::Value> {
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|it| !matches!(it.state(), SessionState::Lost(_))) {
            return Ok(session.clone());
        }
        let session = client.open_session().await.map_err(|error| failure("UNAVAILABLE", error))?;
        Ok(current.insert(session).clone())
    }
}

fn part(lock: &Requested, call: &Call) -> Result<Part, serde_json::Value> {
    let mut part = Part::new(LockName::new(&lock.name).map_err(|error| failure("BAD_ARGUMENT", error))?);
    if let Some(delay) = call.lock_delay_ms {
        part = part.lock_delay(Duration::from_millis(delay));
    }
    Ok(if lock.shared { part.shared() } else { part })
}

/// Prints one event when the first of the locks is lost.
fn report_loss(id: u64, set: &GuardSet) {
    let mut ends: tokio::task::JoinSet<_> = set.guards().map(|guard| guard.lost()).collect();
    tokio::spawn(async move {
        if let Some(Ok(reason)) = ends.join_next().await
            && reason != LostReason::Ended(EndReason::Released)
        {
            println!("{}", json!({ "event": "lost", "lock": id }));
        }
    });
}
