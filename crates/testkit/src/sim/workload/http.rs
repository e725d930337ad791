//! Clients that use the HTTP calls. The network delivers copies of their requests, at any node and seconds later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::actor::{Actor, TTL};
use super::{DELAYED, PLAIN};
use crate::history::{Hold, Told};
use crate::sim::machine::{Outcome, now};
use crate::sim::node::client_address;
use crate::sim::nodes::Nodes;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 4;

/// One use of a lock, with a session key of its own.
#[derive(Clone)]
struct Script {
    actor: Actor,
    nodes: Nodes,
    key: String,
    ttl_ms: u64,
    /// Whether the cluster has confirmed that the key is used up.
    is_retired: Arc<AtomicBool>,
}

/// A successful response.
struct Response {
    body: Value,
    /// When the successful attempt began, by the true time and by the client's clock.
    sent: (Duration, Instant),
}

pub(super) async fn run(actor: Actor, nodes: Nodes) -> Outcome {
    while actor.continues() {
        // With the shortest TTL, the time to commit an expiry would hide a missing allowance for drift.
        let (lock, ttl) = actor.dice.pick(&[(PLAIN, TTL), (DELAYED, TTL), ("script", 4 * TTL)]);
        let script = Script::new(&actor, &nodes, ttl);
        let delay_ms = if lock == PLAIN { 0 } else { actor.dice.pick(&[0, 500, 4_000]) };
        if actor.dice.one_in(2) {
            script.use_three_calls(lock, delay_ms).await;
        } else {
            script.use_batches(lock, delay_ms).await;
        }
        actor.pause(10, 200).await;
    }
    Ok(())
}

/// Takes a lock with a TTL above one minute, renews it once, and lets it expire.
pub(super) async fn abandon_long_lease(actor: Actor, nodes: Nodes) -> Outcome {
    sleep(actor.dice.millis(2_000, 50_000)).await;
    let script = Script::new(&actor, &nodes, actor.dice.millis(61_000, 150_000));
    if let Some((hold, _)) = script.lock(&actor.name, 0).await {
        sleep(actor.dice.millis(0, 20_000)).await;
        script.renew("renew", &hold).await;
    }
    Ok(())
}

impl Response {
    /// Returns the end of the local lease.
    fn safe_until(&self) -> Instant {
        self.sent.1 + Duration::from_millis(self.body["safe_ms"].as_u64().unwrap_or(0))
    }
}

fn token_in(body: &Value) -> Option<u64> {
    body["token"].as_u64().or(body["granted"][0]["token"].as_u64()).filter(|token| *token > 0)
}

impl Script {
    fn new(actor: &Actor, nodes: &Nodes, ttl: Duration) -> Self {
        let (key, ttl_ms) = (actor.new_key(), ttl.as_millis() as u64);
        Self { actor: actor.clone(), nodes: nodes.clone(), key, ttl_ms, is_retired: Arc::default() }
    }

    async fn use_three_calls(&self, lock: &str, delay_ms: u64) {
        let granted = self.lock(lock, delay_ms).await;
        if let Some((hold, response)) = &granted
            && !self.work("renew", hold, response.safe_until()).await
        {
            return;
        }
        let start = now();
        if self.call("unlock", json!({})).await.is_some() {
            self.is_retired.store(true, Ordering::Relaxed);
            granted.into_iter().for_each(|(hold, _)| self.actor.told(start, Told::Released { hold }));
        }
    }

    async fn lock(&self, lock: &str, delay_ms: u64) -> Option<(Hold, Response)> {
        let start = now();
        let request =
            json!({"lock": lock, "wait_ms": 1_000, "ttl_ms": self.ttl_ms, "lock_delay_ms": delay_ms});
        let response = self.call("lock", request).await?;
        Some((self.granted(start, lock, token_in(&response.body)?), response))
    }

    async fn use_batches(&self, lock: &str, delay_ms: u64) {
        let (start, acquire) =
            (now(), json!({"number": 1, "lock": lock, "wait": true, "lock_delay_ms": delay_ms}));
        let mut response = self.call("batch", json!({"ttl_ms": self.ttl_ms, "acquire": [acquire]})).await;
        for _ in 0..5 {
            if response.as_ref().is_some_and(|response| token_in(&response.body).is_none()) {
                sleep(Duration::from_millis(200)).await;
                response = self.call("poll", json!({})).await;
            }
        }
        if let Some(response) = &response
            && let Some(token) = token_in(&response.body)
            && !self.work("poll", &self.granted(start, lock, token), response.safe_until()).await
        {
            return;
        }
        if self.call("batch", json!({"release": [{"number": 1, "token": 0}], "close": true})).await.is_some()
        {
            self.is_retired.store(true, Ordering::Relaxed);
        }
    }

    fn granted(&self, start: Duration, lock: &str, token: u64) -> Hold {
        let hold = Hold { lock: lock.to_owned(), slot: 0, token };
        self.actor.told(start, Told::Granted { hold: hold.clone(), shared: false, checkpoint: None });
        hold
    }

    /// Works, and renews the lease with the call `path`. Returns false if the script dies without releasing its lock.
    async fn work(&self, path: &str, hold: &Hold, mut safe_until: Instant) -> bool {
        let (dice, holds) = (&self.actor.dice, [(hold.clone(), false)]);
        for _ in 0..=dice.below(3) {
            let done = Instant::now() + dice.millis(10, 600);
            self.actor.work(&holds, || done.min(safe_until).checked_duration_since(Instant::now())).await;
            let Some(renewed) = self.renew(path, hold).await else { return false };
            safe_until = renewed;
        }
        if !dice.one_in(4) {
            return true;
        }
        self.actor.work(&holds, || safe_until.checked_duration_since(Instant::now())).await;
        false
    }

    /// Returns the new end of the local lease, or `None` if the lock may be lost.
    async fn renew(&self, path: &str, hold: &Hold) -> Option<Instant> {
        let response = self.call(path, json!({})).await?;
        // A poll renews the session even if it has lost the lock.
        if path == "poll" && token_in(&response.body) != Some(hold.token) {
            return None;
        }
        self.actor.told(response.sent.0, Told::Renewed { hold: hold.clone(), ttl_ms: self.ttl_ms });
        Some(response.safe_until())
    }

    /// Repeats a call until it has a final result. Returns `None` unless that is a success.
    async fn call(&self, path: &str, mut body: Value) -> Option<Response> {
        let start = now();
        body["key"] = self.key.clone().into();
        if self.actor.dice.one_in(3) {
            tokio::spawn(self.clone().send_late_copy(path.to_owned(), body.clone()));
        }
        for _ in 0..ATTEMPTS {
            let sent = (now(), Instant::now());
            match self.send(path, &body).await {
                Some((200, body)) => return Some(Response { body, sent }),
                Some((400..429, _)) => return None,
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
        self.actor.unknown(start, path);
        None
    }

    async fn send_late_copy(self, path: String, body: Value) {
        sleep(self.actor.dice.millis(0, 3_000)).await;
        let was_retired = self.is_retired.load(Ordering::Relaxed);
        let Some((_, response)) = self.send(&path, &body).await else { return };
        if was_retired {
            self.actor.world.count("client: a copy arrived after the release");
            if token_in(&response).is_some() {
                self.actor
                    .world
                    .history
                    .lock()
                    .violation(format!("a late copy of {path} {body} got a lock: {response}"));
            }
        }
    }

    /// Sends one request to a random node. Returns the status and the body of the response.
    async fn send(&self, path: &str, body: &Value) -> Option<(u16, Value)> {
        let (address, body) =
            (client_address(self.actor.dice.pick(&self.nodes.in_service())), body.to_string());
        let request = format!(
            "POST /v1/{path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
             Connection: close\r\n\r\n{body}",
            body.len()
        );
        let mut response = String::new();
        let exchange = async {
            let mut stream = self.actor.host.net.connect(&address).await?;
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut response).await
        };
        timeout(CALL_TIMEOUT, exchange).await.ok()?.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
    }
}
