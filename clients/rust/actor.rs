//! Lets the conformance suite control the Rust client. This program reads calls as JSON lines from stdin, runs each in
//! its own task, and prints the answers. `docs/internals/conformance.md` describes them.

mod lock_sets;

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use palisade_client::{
    AcquireBuilder, AcquireError, CallError, CheckResult, Client, ClientConfig, ConfigError, EndReason,
    HoldError, LockGuard, LockName, LostReason, OnceError, RecordError, ReleaseError, Run, v1,
};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::lock_sets::{LockSets, Requested};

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
    /// For `lock_all`.
    locks: Vec<Requested>,
    timeout_ms: Option<u64>,
    capacity: Option<u32>,
    shared: bool,
    metadata: String,
    lock_delay_ms: Option<u64>,
    /// A `Duration` can't be negative, so such a value counts as 0.
    hold_max_ms: Option<i64>,
    key: String,
    /// For `finish`: whether the job returns an error.
    fail: bool,
    /// For `check`, `unlock` and `finish`: the ID of the call that acquired the lock.
    lock: u64,
    /// For `cancel`: the ID of the call to cancel.
    of: u64,
    /// For `check_sequencer`: the sequencer, and what it must match.
    request: v1::CheckSequencerRequest,
    /// For `flood`: the file with one lock and its sequencer per line.
    file: String,
    workers: usize,
    duration_ms: u64,
}

/// The fields of an answer, without its `id`.
type Answer = Result<Value, Value>;

#[derive(Default)]
struct Actor {
    client: OnceLock<Client>,
    /// The held locks, by the ID of their `lock` call.
    guards: Mutex<HashMap<u64, LockGuard>>,
    sets: LockSets,
    /// The running jobs, by the ID of their `once` call.
    jobs: Mutex<HashMap<u64, mpsc::Sender<ToJob>>>,
}

/// A `check` or `finish` call for a job, and the channel for its answer.
type ToJob = (Call, oneshot::Sender<Answer>);

impl Actor {
    async fn run(self: Arc<Self>, call: Call) -> Answer {
        match call.r#do.as_str() {
            "connect" => self.connect(&call),
            "lock" => self.lock(&call).await,
            "lock_all" => self.sets.acquire(self.client(), &call).await,
            "check" if self.sets.has(call.lock) => self.sets.check(&call),
            "unlock" if self.sets.has(call.lock) => self.sets.unlock(&call).await,
            "once" => self.once(call).await,
            "check" | "finish" if self.jobs.lock().contains_key(&call.lock) => self.ask_job(call).await,
            "check" => self.check(&call),
            "unlock" => self.unlock(&call).await,
            "check_sequencer" => self.check_sequencer(call).await,
            "flood" => self.flood(&call).await,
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

    fn request(&self, call: &Call) -> AcquireBuilder {
        let mut request = self.client().lock(&call.name).capacity(call.capacity.unwrap_or(1));
        if let Some(delay) = call.lock_delay_ms {
            request = request.lock_delay(Duration::from_millis(delay));
        }
        if call.shared {
            request = request.shared();
        }
        with_options(request, call)
    }

    async fn lock(&self, call: &Call) -> Answer {
        let guard = self.request(call).with_sequencer().await.map_err(not_acquired)?;
        let sequencer = guard.sequencer().await.map_err(call_failed)?;
        let id = call.id;
        report_loss(id, &guard);
        let answer =
            json!({ "ok": true, "token": guard.token().get(), "slot": guard.slot(), "sequencer": sequencer });
        self.guards.lock().insert(id, guard);
        Ok(answer)
    }

    /// Answers when the job starts, or when `once` returns without it.
    async fn once(&self, call: Call) -> Answer {
        let (started, mut start) = mpsc::channel(1);
        let (to_job, calls) = mpsc::channel(1);
        let job = tokio::spawn(run_once(self.request(&call), call.id, call.key, started, calls));
        let cancel = AbortOnDrop(job.abort_handle());
        let answer =
            start.recv().await.unwrap_or_else(|| Err(failure("INTERNAL", "the job has panicked")))?;
        std::mem::forget(cancel);
        self.jobs.lock().insert(call.id, to_job);
        Ok(answer)
    }

    async fn ask_job(&self, call: Call) -> Answer {
        let job = self.jobs.lock()[&call.lock].clone();
        let (reply, answer) = oneshot::channel();
        let _ = job.send((call, reply)).await;
        answer.await.unwrap_or_else(|_| Err(failure("lost", "the job has ended")))
    }

    fn check(&self, call: &Call) -> Answer {
        let guards = self.guards.lock();
        let guard = guards.get(&call.lock).ok_or_else(|| failure("lost", "the lock was released"))?;
        check(guard)
    }

    async fn unlock(&self, call: &Call) -> Answer {
        // A release consumes the guard, so a Rust program can't release it twice.
        let Some(guard) = self.guards.lock().remove(&call.lock) else { return Ok(json!({ "ok": true })) };
        guard.release().await.map_err(not_released)?;
        Ok(json!({ "ok": true }))
    }

    async fn check_sequencer(&self, call: Call) -> Answer {
        let limit = call.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        let checking = tokio::time::timeout(limit, self.client().check_sequencer(call.request));
        let result = checking.await.map_err(|error| failure("timeout", error))?.map_err(call_failed)?;
        let CheckResult::Current(held) = result else { return Ok(json!({ "ok": true, "current": false })) };
        Ok(json!({ "ok": true, "current": true, "token": held.token.get(), "slot": held.slot.0 }))
    }

    async fn flood(&self, call: &Call) -> Answer {
        let text = std::fs::read_to_string(&call.file).map_err(|error| failure("BAD_ARGUMENT", error))?;
        let holds = text.lines().filter_map(|line| line.split_once(' '));
        let holds: Arc<[_]> =
            holds.map(|(lock, sequencer)| (lock.to_owned(), sequencer.to_owned())).collect();
        let count = Arc::new(AtomicUsize::new(0));
        let began = Instant::now();
        let end = began + Duration::from_millis(call.duration_ms);
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..call.workers {
            let (client, holds, count) = (self.client().clone(), holds.clone(), count.clone());
            workers.spawn(async move {
                while Instant::now() < end {
                    let (lock, sequencer) = &holds[count.fetch_add(1, Ordering::Relaxed) % holds.len()];
                    let (lock, sequencer) = (Some(lock.clone()), sequencer.clone());
                    let request = v1::CheckSequencerRequest { lock, sequencer, ..Default::default() };
                    match client.check_sequencer(request).await.map_err(call_failed)? {
                        CheckResult::Current(_) => {}
                        other => return Err(failure("failed", other)),
                    }
                }
                Ok(())
            });
        }
        workers.join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(
            json!({ "ok": true, "checks": count.load(Ordering::Relaxed), "elapsed_ms": began.elapsed().as_millis() }),
        )
    }

    async fn holder(&self, call: &Call) -> Answer {
        let lock = LockName::new(&call.name).map_err(|error| failure("BAD_ARGUMENT", error))?;
        let leader = self.client().election(lock).leader().await.map_err(call_failed)?;
        let holder =
            leader.map(|it| json!({ "token": it.token.get(), "client": it.client, "metadata": it.value }));
        Ok(json!({ "ok": true, "holder": holder }))
    }
}

/// Adds the options that apply to a whole request.
fn with_options<G>(mut request: AcquireBuilder<G>, call: &Call) -> AcquireBuilder<G> {
    if let Some(timeout) = call.timeout_ms {
        request = request.timeout(Duration::from_millis(timeout));
    }
    if let Some(limit) = call.hold_max_ms {
        request = request.hold_max(Duration::from_millis(limit.try_into().unwrap_or(0)));
    }
    request.metadata(&call.metadata)
}

/// Cancels a call of `once` if the task that waits for its start is aborted.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn run_once(
    request: AcquireBuilder,
    id: u64,
    key: String,
    started: mpsc::Sender<Answer>,
    mut calls: mpsc::Receiver<ToJob>,
) {
    let mut finish = None;
    let job = async |run: &Run| {
        report_loss(id, run);
        let token = run.token().get();
        let answer =
            json!({ "ok": true, "ran": true, "token": token, "idempotency_key": run.idempotency_key() });
        let _ = started.try_send(Ok(answer));
        while let Some((call, reply)) = calls.recv().await {
            if call.r#do == "finish" {
                finish = Some(reply);
                return if call.fail { Err("the job has failed") } else { Ok(()) };
            }
            let _ = reply.send(check(run));
        }
        Err("the job was canceled")
    };
    let result = request.once(&key, job).await;
    let answer = result.map(|ran| json!({ "ok": true, "ran": ran.is_some() })).map_err(once_failed);
    match finish {
        Some(reply) => drop(reply.send(answer)),
        None => drop(started.try_send(answer)),
    }
}

fn once_failed(error: OnceError<&str>) -> Value {
    let name = match &error {
        OnceError::NotAcquired(error) => return not_acquired(error.clone()),
        OnceError::NotStarted(reason) | OnceError::NotRecorded(reason) => match reason {
            RecordError::OtherCheckpoint(_) => "BAD_ARGUMENT",
            RecordError::NotSaved(HoldError::Refused { name, .. }) => name,
            RecordError::NotSaved(HoldError::Unavailable { .. } | HoldError::ClientClosed) => "UNAVAILABLE",
            _ => "lost",
        },
        _ => "failed",
    };
    failure(name, &error)
}

fn check(guard: &LockGuard) -> Answer {
    guard.ensure_held().map_err(|error| failure("lost", error))?;
    Ok(json!({ "ok": true }))
}

fn report_loss(id: u64, guard: &LockGuard) {
    let lost = guard.lost();
    tokio::spawn(async move {
        if lost.await != LostReason::Ended(EndReason::Released) {
            println!("{}", json!({ "event": "lost", "lock": id }));
        }
    });
}

fn failure(name: &str, message: impl Display) -> Value {
    json!({ "error": name, "message": message.to_string() })
}

fn not_acquired(error: AcquireError) -> Value {
    failure(if error.is_timeout() { "timeout" } else { error.name() }, &error)
}

fn not_released(error: ReleaseError) -> Value {
    match &error {
        ReleaseError::NotHeld { .. } | ReleaseError::SessionLost(_) => failure("lost", error),
        ReleaseError::Refused { name, .. } => failure(name, &error),
        _ => failure("UNAVAILABLE", error),
    }
}

fn call_failed(error: CallError) -> Value {
    match &error {
        CallError::Refused { name, .. } => failure(name, &error),
        CallError::SessionLost(_) => failure("lost", error),
        _ => failure("UNAVAILABLE", error),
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
