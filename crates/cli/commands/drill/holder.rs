//! The two lock holders of `palisade drill`, each with its own client and session.
//!
//! The drill freezes the first holder, so that its lease expires. The second holder then gets the lock. Both run inside the
//! drill's process. They only hold the lock; `run.rs` runs the user's command with their tokens.

use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use palisade_client::{Client, ClientConfig, LockGuard, Session};
use palisade_core::ids::LockName;
use palisade_host::{Clock, SystemClock};
use tokio::sync::oneshot;

use crate::exit::failure::{Failure, exit_of_acquire};
use crate::running::child::LockEnv;

/// A client that holds the lock.
struct Holder {
    client: Client,
    _session: Session,
    guard: LockGuard,
}

impl Holder {
    async fn release(self) {
        if let Err(error) = self.guard.release().await {
            tracing::warn!(%error, "could not release the lock of the drill");
        }
        self.client.close().await;
    }
}

/// Acquires the lock with a new client, and waits at most `limit` for it. Also returns the environment for the command.
async fn acquire(
    config: ClientConfig,
    lock: LockName,
    limit: Duration,
) -> Result<(Holder, LockEnv), Failure> {
    let context = config.context.clone();
    let client = Client::new(config)?;
    let session = client.open_session().await?;
    // A lock-delay would only make the drill longer.
    let request = session.lock(lock).timeout(limit).lock_delay(Duration::ZERO).with_sequencer();
    let guard = request.acquire().await.map_err(|error| Failure::new(exit_of_acquire(&error), error))?;
    let safe_until = SystemClock.now() + guard.remaining().unwrap_or_default();
    let env = LockEnv::of(std::iter::once(&guard), session.id(), &context, safe_until).await?;
    Ok((Holder { client, _session: session, guard }, env))
}

/// The first holder. Its client runs on its own thread, so that it can freeze like a stopped process: it sends no more
/// keepalives and releases nothing.
pub(super) struct FirstHolder {
    /// Dropping this sender makes the thread leave its async runtime, so that the client's tasks no longer run. A message makes it
    /// release the lock first, and then drop the sender that is in the message.
    release: oneshot::Sender<oneshot::Sender<()>>,
    /// Nothing is sent on this channel. Dropping the sender lets the thread end.
    end: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

/// The frozen first holder. Dropping it closes its connection.
pub(super) struct Frozen {
    _end: mpsc::Sender<()>,
    _thread: JoinHandle<()>,
}

impl FirstHolder {
    /// Acquires the lock and keeps it until [`FirstHolder::freeze`].
    pub(super) async fn acquire(
        config: ClientConfig,
        lock: LockName,
        limit: Duration,
    ) -> Result<(Self, LockEnv), Failure> {
        let (report, acquired) = oneshot::channel();
        let (release, release_asked) = oneshot::channel::<oneshot::Sender<()>>();
        let (end, ended) = mpsc::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let hold = move || {
            let holder = runtime.block_on(async {
                match acquire(config, lock, limit).await {
                    Ok((holder, env)) => {
                        // If the drill has ended already, nobody receives this, and `release_asked` returns immediately.
                        let _ = report.send(Ok(env));
                        let Ok(_done) = release_asked.await else { return Some(holder) };
                        holder.release().await;
                        None
                    }
                    Err(failure) => {
                        let _ = report.send(Err(failure));
                        None
                    }
                }
            });
            // The client's tasks only run inside `block_on`, so the client is frozen from here on. Keep it alive, with its
            // connection open, until `Frozen` is dropped.
            let _ = ended.recv();
            drop(holder);
        };
        let thread = std::thread::Builder::new().name("first holder".to_owned()).spawn(hold)?;
        let env = acquired.await.context("the thread of the first holder ended")??;
        Ok((Self { release, end, thread }, env))
    }

    /// Stops all work of the client, including its keepalives.
    pub(super) fn freeze(self) -> Frozen {
        drop(self.release);
        Frozen { _end: self.end, _thread: self.thread }
    }

    pub(super) async fn release(self) {
        let (done, released) = oneshot::channel();
        // If the thread has ended, its lease expires instead.
        let _ = self.release.send(done);
        let _ = released.await;
    }
}

/// The second holder.
pub(super) struct SecondHolder(Holder);

impl SecondHolder {
    /// Waits for the lock, for at most `limit`.
    pub(super) async fn acquire(
        config: ClientConfig,
        lock: LockName,
        limit: Duration,
    ) -> Result<(Self, LockEnv), Failure> {
        let (holder, env) = acquire(config, lock, limit).await?;
        Ok((Self(holder), env))
    }

    /// Returns whether it still holds the lock.
    pub(super) fn holds(&self) -> bool {
        self.0.guard.check().is_ok()
    }

    pub(super) async fn release(self) {
        self.0.release().await;
    }
}
