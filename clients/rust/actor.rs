//! Lets the conformance suite control the Rust client. This program reads calls as JSON lines from stdin, runs each in
//! its own task, and prints the answers. `clients/conformance/README.md` describes them.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use palisade_client::{
    AcquireError, CallError, Client, ClientConfig, ConfigError, EndReason, LockGuard, LockName, LostReason,
    ReleaseError,
};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

/// One line of the input. Each kind of call uses only some of the fields.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Call {
    id: u64,
    /// The kind of call, such as `lock` or `unlock`.
    r#do: String,
    context: String,
    ttl_ms: u64,
    name: String,
    timeout_ms: Option<u64>,
    capacity: Option<u32>,
    shared: bool,
    metadata: String,
    lock_delay_ms: Option<u64>,
    /// For `check` and `unlock`: the ID of the `lock` call that acquired the lock.
    lock: u64,
    /// For `cancel`: the ID of the `lock` call to cancel.
    of: u64,
}

/// The fields of an answer, without its `id`.
type Answer = Result<Value, Value>;

#[derive(Default)]
struct Actor {
    client: OnceLock<Client>,
    /// The held locks, by the ID of their `lock` call.
    guards: Mutex<HashMap<u64, LockGuard>>,
}

impl Actor {
    async fn run(self: Arc<Self>, call: Call) -> Answer {
        match call.r#do.as_str() {
            "connect" => self.connect(&call),
            "lock" => self.lock(&call).await,
            "check" => self.check(&call),
            "unlock" => self.unlock(&call).await,
            "holder" => self.holder(&call).await,
            // `main` has already aborted the task of the canceled call.
            "cancel" => Ok(json!({ "ok": true })),
            other => Err(failure("UNKNOWN_CALL", other)),
        }
    }

    fn client(&self) -> &Client {
        self.client.get().expect("the first call is `connect`")
    }

    fn connect(&self, call: &Call) -> Answer {
        let ttl = Duration::from_millis(call.ttl_ms);
        let client = ClientConfig::from_context_file(&call.context)
            .and_then(|config| Client::new(ClientConfig { ttl, ..config }))
            .map_err(|error| match error {
                ConfigError::Context(_) | ConfigError::Endpoint(_) | ConfigError::NoEndpoints => {
                    failure("BAD_CONTEXT", error)
                }
                _ => failure("BAD_ARGUMENT", error),
            })?;
        self.client.set(client).expect("only one call is `connect`");
        Ok(json!({ "ok": true, "grpc": true }))
    }

    async fn lock(&self, call: &Call) -> Answer {
        let mut request = self.client().lock(&call.name).capacity(call.capacity.unwrap_or(1));
        if let Some(timeout) = call.timeout_ms {
            request = request.timeout(Duration::from_millis(timeout));
        }
        if let Some(delay) = call.lock_delay_ms {
            request = request.lock_delay(Duration::from_millis(delay));
        }
        if call.shared {
            request = request.shared();
        }
        let guard = request.metadata(&call.metadata).with_sequencer().await.map_err(not_acquired)?;
        let sequencer = guard.sequencer().await.map_err(call_failed)?;
        let (id, lost) = (call.id, guard.lost());
        tokio::spawn(async move {
            if lost.await != LostReason::Ended(EndReason::Released) {
                println!("{}", json!({ "event": "lost", "lock": id }));
            }
        });
        let answer =
            json!({ "ok": true, "token": guard.token().get(), "slot": guard.slot(), "sequencer": sequencer });
        self.guards.lock().insert(id, guard);
        Ok(answer)
    }

    fn check(&self, call: &Call) -> Answer {
        let guards = self.guards.lock();
        let guard = guards.get(&call.lock).ok_or_else(|| failure("lost", "the lock was released"))?;
        guard.ensure_held().map_err(|error| failure("lost", error))?;
        Ok(json!({ "ok": true }))
    }

    async fn unlock(&self, call: &Call) -> Answer {
        // A release consumes the guard, so a Rust program can't release it twice.
        let Some(guard) = self.guards.lock().remove(&call.lock) else { return Ok(json!({ "ok": true })) };
        guard.release().await.map_err(|error| match &error {
            ReleaseError::NotHeld { .. } | ReleaseError::SessionLost(_) => failure("lost", error),
            ReleaseError::Refused { name, .. } => failure(name, &error),
            ReleaseError::Unavailable | ReleaseError::ClientClosed => failure("UNAVAILABLE", error),
        })?;
        Ok(json!({ "ok": true }))
    }

    async fn holder(&self, call: &Call) -> Answer {
        let lock = LockName::new(&call.name).map_err(|error| failure("BAD_ARGUMENT", error))?;
        let leader = self.client().election(lock).leader().await.map_err(call_failed)?;
        let holder =
            leader.map(|it| json!({ "token": it.token.get(), "client": it.client, "metadata": it.value }));
        Ok(json!({ "ok": true, "holder": holder }))
    }
}

fn failure(name: &str, message: impl Display) -> Value {
    json!({ "error": name, "message": message.to_string() })
}

fn not_acquired(error: AcquireError) -> Value {
    failure(if error.is_timeout() { "timeout" } else { error.name() }, &error)
}

fn call_failed(error: CallError) -> Value {
    match &error {
        CallError::Refused { name, .. } => failure(name, &error),
        CallError::SessionLost(_) => failure("lost", error),
        CallError::Unavailable { .. } | CallError::ClientClosed => failure("UNAVAILABLE", error),
    }
}

fn main() -> std::io::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let actor = Arc::new(Actor::default());
    let mut tasks: HashMap<u64, tokio::task::AbortHandle> = HashMap::new();
    for line in std::io::stdin().lines() {
        let call: Call = serde_json::from_str(&line?)?;
        let id = call.id;
        if call.r#do == "cancel" {
            tasks[&call.of].abort();
        }
        let task = runtime.spawn(actor.clone().run(call));
        tasks.insert(id, task.abort_handle());
        runtime.spawn(async move {
            let mut answer = match task.await {
                Ok(Ok(answer) | Err(answer)) => answer,
                Err(error) => failure(if error.is_cancelled() { "canceled" } else { "INTERNAL" }, error),
            };
            answer["id"] = id.into();
            println!("{answer}");
        });
    }
    Ok(())
}
