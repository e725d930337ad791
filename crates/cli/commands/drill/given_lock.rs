//! The drill of a command that gets its lock from outside, as under `palisade lock`.
//!
//! Each run has a *holder*, which is a client inside the drill (`holder.rs`). A command that takes the lock itself would wait for
//! that holder forever. So if a new waiter appears, the holder releases the lock and `own_lock.rs` takes over.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use palisade_client::ClientConfig;
use palisade_core::ids::WallTime;
use tokio::time::sleep;

use super::holder::{FirstHolder, SecondHolder};
use super::run::{Run, StopReason};
use super::timeline::{FIRST_CLIENT, SECOND_CLIENT};
use super::verdict::{Report, Verdict};
use super::{Drill, own_lock, publishing};
use crate::bucket::{Destination, Publication};
use crate::child::LockEnv;
use crate::cluster::{client_config, console};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::postgres::{Fencing, HeldSlot, cluster_id};

/// Lease of the second holder. It is long, because this holder must not lose the lock.
const SECOND_TTL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct GivenLock<'a> {
    drill: &'a Drill<'a>,
    database: Option<Fencing>,
    destination: Option<Destination>,
    /// The sessions that waited for the lock before the drill started.
    earlier_waiters: BTreeSet<u64>,
}

pub(super) async fn start(drill: &Drill<'_>) -> Result<Report, Failure> {
    let database = drill.arguments.database.prepare()?;
    let destination = drill.arguments.publish.as_ref().map(Destination::new).transpose();
    let destination = destination.map_err(|error| Failure::new(Exit::USAGE, error))?;
    let earlier_waiters = waiters(drill).await;
    GivenLock { drill, database, destination, earlier_waiters }.first_run().await
}

impl GivenLock<'_> {
    async fn first_run(&self) -> Result<Report, Failure> {
        let drill = self.drill;
        let lock = &drill.arguments.name;
        let limit = drill.arguments.run_timeout;
        let config = self.config(FIRST_CLIENT, drill.arguments.ttl)?;
        let (holder, mut env) = FirstHolder::acquire(config, lock.clone(), limit).await?;
        let began = console::now();
        let mut report = Report::new(lock, env.token);
        drill.log(&format!("the first holder acquired {lock}, token {}", env.token)).await;
        let publication = match self.claim_pointer(&mut env).await {
            Ok(publication) => publication,
            Err(failure) => {
                holder.release().await;
                return Err(failure);
            }
        };
        let mut first = self.start_run("first", env).await?;
        let condition = drill.stop_condition();
        report.stopped = tokio::select! {
            stopped = first.stop(&condition, limit) => stopped?,
            waited = self.command_waits() => {
                holder.release().await;
                waited?;
                // The signal may have been sent already.
                first.resume()?;
                return own_lock::continue_with(drill, first, report.first).await;
            }
        };
        // A run that has ended still has its publication to do, but no write to a database.
        if report.stopped.is_none() && (publication.is_none() || self.database.is_some()) {
            holder.release().await;
            let reason = drill.ended_early(first).await?;
            return Ok(report.inconclusive(format!("{reason}. If it takes its own lock, add --own-lock")));
        }
        let _frozen = holder.freeze();
        let what = match report.stopped {
            None => "the first run ended; froze its holder before the publication",
            Some(StopReason::Itself) => "the first run stopped itself; froze its holder as well",
            Some(StopReason::Time | StopReason::Output) => "stopped the first run and froze its holder",
        };
        drill.log(what).await;
        self.second_run(first, publication, report, began).await
    }

    async fn second_run(
        &self,
        first: Run,
        late: Option<Publication<'_>>,
        mut report: Report,
        began: WallTime,
    ) -> Result<Report, Failure> {
        let drill = self.drill;
        let lock = &drill.arguments.name;
        let limit = drill.arguments.run_timeout;
        let config = self.config(SECOND_CLIENT, SECOND_TTL)?;
        let (holder, mut env) = SecondHolder::acquire(config, lock.clone(), limit).await?;
        report.second = Some(env.token);
        drill
            .log(&format!("the lease expired; the second holder acquired {lock}, token {}", env.token))
            .await;
        let publication = self.claim_pointer(&mut env).await?;
        let mut second = Box::pin(self.start_run("second", env).await?.end(limit));
        let ended = tokio::select! {
            ended = &mut second => ended?,
            waited = self.command_waits() => {
                // The first run was frozen before it asked for the lock, so the drill begins again. If the second run were
                // killed, its session would block the lock.
                drop(first);
                holder.release().await;
                waited?;
                second.await?;
                return own_lock::start(drill).await;
            }
        };
        let lost = || (!holder.holds()).then(|| "the second holder lost the lock during its run".to_owned());
        if let Some(reason) = drill.second_run_problem(ended.as_ref()).or_else(lost) {
            holder.release().await;
            return drill.publish(report.inconclusive(reason), began, None).await;
        }
        if let Some(publication) = &publication {
            publishing::publish_second(drill, publication).await?;
        }
        let (verdict, ends) = drill.continue_first(first, late.as_ref()).await?;
        if let Some(database) = &self.database {
            database.finish_drill().await;
        }
        holder.release().await;
        report.verdict = verdict;
        if !matches!(report.verdict, Verdict::Inconclusive(_)) {
            drill.verify(&mut report).await?;
        }
        drill.publish(report, began, Some(ends)).await
    }

    fn config(&self, name: &str, ttl: Duration) -> Result<ClientConfig, Failure> {
        let mut config = client_config(self.drill.globals, Some(name))?;
        config.ttl = ttl;
        Ok(config)
    }

    async fn claim_pointer(&self, env: &mut LockEnv) -> Result<Option<Publication<'_>>, Failure> {
        let Some(destination) = &self.destination else { return Ok(None) };
        publishing::claim(self.drill, destination, env).await.map(Some)
    }

    async fn start_run(&self, name: &'static str, mut env: LockEnv) -> Result<Run, Failure> {
        if let Some(database) = &self.database {
            let held = [HeldSlot { lock: env.lock.clone(), slot: env.slot, token: env.token }];
            match database.claim(&cluster_id(&self.drill.observer).await?, &held).await {
                Ok(variables) => env.optional.extend(variables),
                // The drill goes on, to show what happens without the protection.
                Err(error) if error.is_unprotected() => self.drill.log(&format!("warning: {error}")).await,
                // Exit code 1 would mean that the late write was accepted.
                Err(error) if error.is_temporary() => return Err(error.into()),
                Err(error) => return Err(Failure::new(Exit::USAGE, error)),
            }
        }
        Ok(Run::with_lock(name, &self.drill.arguments.command, env, self.drill.globals.quiet).await?)
    }

    /// Returns when the command waits for the lock. With `--fence` or `--publish`, that is an error.
    async fn command_waits(&self) -> Result<(), Failure> {
        while waiters(self.drill).await.is_subset(&self.earlier_waiters) {
            sleep(POLL_INTERVAL).await;
        }
        if self.database.is_some() || self.destination.is_some() {
            let option = if self.database.is_some() { "--fence" } else { "--publish" };
            let error = anyhow!(
                "the command takes its own lock, so {option} cannot give it a token; remove one of them"
            );
            return Err(Failure::new(Exit::USAGE, error));
        }
        self.drill.log("the command takes its own lock, so the drill leaves the lock to it").await;
        Ok(())
    }
}

/// Returns the sessions that wait for the lock. If the cluster can't tell now, the drill goes on without them.
async fn waiters(drill: &Drill<'_>) -> BTreeSet<u64> {
    drill.lock().await.iter().flat_map(|lock| &lock.queue).map(|waiter| waiter.session).collect()
}
