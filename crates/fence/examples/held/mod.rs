//! Gets the lock for the example jobs `compaction` and `payout`. With `--lock`, the job acquires the lock itself. Otherwise, it
//! runs under `palisade lock` or `palisade drill`, which hold the lock and pass its sequencer (the signed proof of the grant).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use palisade_client::{Client, ClientConfig, HeldLock, LockGuard, LockName, Session};
use palisade_fence::ClusterId;
use palisade_fence::error::FenceError;
use palisade_fence::fence::Scope;
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::{VerifiedSequencer, Verifier};

/// Exit code of a job whose token was rejected as stale.
const STALE: u8 = 4;

/// Options that select the lock.
#[derive(Debug, Args)]
pub(crate) struct LockArguments {
    /// Acquire this lock instead of using a sequencer
    #[arg(long, value_parser = LockName::new)]
    lock: Option<LockName>,
    /// Sequencer of the lock; `palisade lock` and `palisade drill` set the variable
    #[arg(long, env = "PALISADE_SEQUENCER", hide_env_values = true, required_unless_present = "lock")]
    sequencer: Option<String>,
    /// Context file of the cluster [default: the context that `palisade` uses]
    #[arg(long)]
    context: Option<PathBuf>,
    /// Length of the lease in seconds, used with --lock
    #[arg(long, default_value_t = 10)]
    ttl: u64,
}

/// The lock of a job.
pub(crate) struct Held {
    client: Client,
    lock: Lock,
    /// The cluster that granted the lock.
    pub(crate) cluster: ClusterId,
}

enum Lock {
    /// The job has acquired the lock itself.
    Own(Session, LockGuard),
    /// The parent process holds the lock.
    FromParent(VerifiedSequencer),
}

impl Held {
    /// Acquires the lock, or verifies the sequencer of the parent process.
    pub(crate) async fn take(arguments: &LockArguments) -> anyhow::Result<Self> {
        let mut config = arguments
            .context
            .as_ref()
            .map_or_else(ClientConfig::from_env, ClientConfig::from_context_file)?;
        config.ttl = Duration::from_secs(arguments.ttl);
        let client = Client::new(config)?;
        // For simplicity, this example asks the cluster for its ID. In production, put the ID into the configuration of the
        // resource. Then a job that connects to the wrong cluster by mistake can't use a sequencer from there.
        let cluster = client.status(false).await?.cluster_id.parse().map_err(anyhow::Error::msg)?;
        let lock = match &arguments.lock {
            Some(lock) => {
                let session = client.open_session().await?;
                // The resource checks tokens, so no lock-delay is needed.
                let guard = session.lock(lock.clone()).lock_delay(Duration::ZERO).acquire().await?;
                Lock::Own(session, guard)
            }
            None => {
                let keys = KeySet::from_jwks(&client.keys().await?)?;
                let sequencer =
                    arguments.sequencer.as_deref().context("there is neither a lock nor a sequencer")?;
                Lock::FromParent(Verifier::new(cluster, keys).verify(sequencer)?)
            }
        };
        let held = Self { client, lock, cluster };
        println!("holding {}, token {}", held.lock().lock(), held.lock().token());
        Ok(held)
    }

    /// Returns the scope for the fence of the job's resource.
    pub(crate) fn scope(&self) -> Scope {
        Scope::new(self.cluster, self.lock().lock().clone())
    }

    /// Returns the held lock, to pass it to fences.
    pub(crate) fn lock(&self) -> &dyn HeldLock {
        match &self.lock {
            Lock::Own(_, guard) => guard,
            Lock::FromParent(sequencer) => sequencer,
        }
    }

    /// Releases the lock, unless the parent process holds it. Call this after the work.
    pub(crate) async fn release(self) -> anyhow::Result<()> {
        if let Lock::Own(session, guard) = self.lock {
            guard.release().await?;
            session.close().await?;
        }
        self.client.close().await;
        Ok(())
    }
}

/// Returns 0 if everything was written, 4 if a resource rejected the token as stale, and 1 after other errors, such as a lost lock.
pub(crate) fn exit_code(result: &anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.downcast_ref::<FenceError>().is_some_and(FenceError::is_stale) => {
            println!("rejected: {error}");
            ExitCode::from(STALE)
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
