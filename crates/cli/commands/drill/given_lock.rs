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
use super::resources::{self, Circumstances};
use super::run::{Ended, Run, StopReason};
use super::timeline::{FIRST_CLIENT, RunEnds, SECOND_CLIENT};
use super::verdict::{Report, Resource, Verdict};
use super::{Drill, own_lock};
use crate::cluster::{client_config, console};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::child::{Kind, LockEnv, Program};
use crate::running::job::{self, Claims, FenceError, Fences, Outcome, Unprotected};
use crate::running::postgres::{HeldSlot, LateWork, Witness};

/// Lease of the second holder. It is long, because this holder must not lose the lock.
const SECOND_TTL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct GivenLock<'a> {
    drill: &'a Drill<'a>,
    fences: Fences,
    /// The sessions that waited for the lock before the drill started.
    earlier_waiters: BTreeSet<u64>,
}

/// The first run, from the moment at which it is frozen.
struct First<'a> {
    run: Run<'a>,
    claims: Claims<'a>,
    /// `None` unless the run has claimed in a database.
    witness: Option<Witness<'a>>,
}

/// How the time of the second holder has ended.
enum Second<'a> {
    /// The times are `None` if there was no late write.
    Judged(Option<RunEnds>),
    /// Its run waits for the lock.
    TakesOwnLock(std::pin::Pin<Box<dyn Future<Output = anyhow::Result<Option<Ended>>> + 'a>>),
}

pub(super) async fn start(drill: &Drill<'_>) -> Result<Report, Failure> {
    let fences =
        Fences::prepare(&drill.arguments.database, drill.arguments.publish.as_ref()).map_err(failure)?;
    let earlier_waiters = waiters(drill).await;
    GivenLock { drill, fences, earlier_waiters }.first_holder().await
}

impl GivenLock<'_> {
    async fn first_holder(&self) -> Result<Report, Failure> {
        let drill = self.drill;
        let lock = &drill.arguments.name;
        let config = self.config(FIRST_CLIENT, drill.arguments.ttl)?;
        let (holder, env) = FirstHolder::acquire(config, lock.clone(), drill.arguments.run_timeout).await?;
        let began = console::now();
        let mut report = Report::new(lock, env.token);
        drill.log(&format!("the first holder acquired {lock}, token {}", env.token)).await;
        let (mut run, claims, takes_own_lock) = match self.first_run(env, &mut report).await {
            Ok(stopped) => stopped,
            Err(failure) => {
                holder.release().await;
                return Err(failure);
            }
        };
        if takes_own_lock {
            holder.release().await;
            // The signal may have been sent already.
            run.resume()?;
            return own_lock::continue_with(drill, run, report.first).await;
        }
        // A run that has ended still has its publication to do, but no other write.
        if report.stopped.is_none() && (!self.fences.publishes() || self.fences.database.is_some()) {
            let reason = drill.ended_early(run).await;
            holder.release().await;
            return Ok(report.inconclusive(format!("{}. If it takes its own lock, add --own-lock", reason?)));
        }
        let _frozen = holder.freeze();
        let what = match report.stopped {
            None => "the first run ended; froze its holder before the publication",
            Some(StopReason::Itself) => "the first run stopped itself; froze its holder as well",
            Some(StopReason::Time | StopReason::Output) => "stopped the first run and froze its holder",
        };
        drill.log(what).await;
        let witness = match self.fences.database.as_ref().filter(|_| claims.unprotected.is_none()) {
            Some(database) => Some(Witness::of_frozen(database, report.first).await),
            None => None,
        };
        Box::pin(self.second_holder(First { run, claims, witness }, report, began)).await
    }

    /// Starts the first run, and stops it. The flag says that it waits for the lock instead.
    async fn first_run(
        &self,
        env: LockEnv,
        report: &mut Report,
    ) -> Result<(Run<'_>, Claims<'_>, bool), Failure> {
        let (mut run, claims) = self.start_run("first", env).await?;
        let condition = self.drill.stop_condition();
        tokio::select! {
            stopped = run.stop(&condition, self.drill.arguments.run_timeout) => report.stopped = stopped?,
            waited = self.command_waits() => return waited.map(|()| (run, claims, true)),
        }
        Ok((run, claims, false))
    }

    async fn second_holder(
        &self,
        first: First<'_>,
        mut report: Report,
        began: WallTime,
    ) -> Result<Report, Failure> {
        let drill = self.drill;
        let lock = &drill.arguments.name;
        let config = self.config(SECOND_CLIENT, SECOND_TTL)?;
        let (holder, env) = SecondHolder::acquire(config, lock.clone(), drill.arguments.run_timeout).await?;
        report.second = Some(env.token);
        drill
            .log(&format!("the lease expired; the second holder acquired {lock}, token {}", env.token))
            .await;
        let second = self.second_run(&holder, env, first, &mut report).await;
        holder.release().await;
        match second? {
            Second::Judged(ends) => {
                if report.has_late_run() {
                    drill.verify(&mut report).await?;
                }
                drill.publish(report, began, ends).await
            }
            // The first run was frozen before it asked for the lock, so the drill begins again. If the second run were killed,
            // its session would block the lock.
            Second::TakesOwnLock(ending) => {
                ending.await?;
                own_lock::start(drill).await
            }
        }
    }

    async fn second_run(
        &self,
        holder: &SecondHolder,
        env: LockEnv,
        first: First<'_>,
        report: &mut Report,
    ) -> Result<Second<'_>, Failure> {
        let (run, claims) = self.start_run("second", env).await?;
        let mut ending = Box::pin(run.end(self.drill.arguments.run_timeout));
        let ended = tokio::select! {
            ended = &mut ending => ended?,
            waited = self.command_waits() => return waited.map(|()| Second::TakesOwnLock(ending)),
        };
        let lost = || (!holder.holds()).then(|| "the second holder lost the lock during its run".to_owned());
        let published = match (self.drill.second_run_problem(ended.as_ref()).or_else(lost), ended) {
            (None, Some(ended)) => self.publish_second(&claims, &ended).await?,
            (problem, _) => Err(problem.unwrap_or_default()),
        };
        match published {
            Ok(has_published) => Ok(Second::Judged(Some(self.judge(first, has_published, report).await?))),
            Err(reason) => {
                report.verdict = Verdict::Inconclusive(reason);
                Ok(Second::Judged(None))
            }
        }
    }

    /// Returns whether the run has become current, or why the drill can't go on.
    async fn publish_second(
        &self,
        claims: &Claims<'_>,
        ended: &Ended,
    ) -> Result<Result<bool, String>, Failure> {
        let Some(publication) = &claims.publication else { return Ok(Ok(false)) };
        let outcome = job::publish(publication, &ended.end).await;
        Ok(match outcome.map_err(|error| failure(FenceError::Bucket(error)))? {
            Outcome::Current(_) => {
                self.drill.log(&format!("published {}", publication.output())).await;
                Ok(true)
            }
            Outcome::Empty => Ok(false),
            Outcome::Flawed(reason) => Err(format!("the second run isn't published, because {reason}")),
            Outcome::Rejected(error) => Err(format!("the second run isn't published: {error}")),
        })
    }

    /// Lets the first run make its late writes, and judges each resource.
    async fn judge(
        &self,
        first: First<'_>,
        has_second_published: bool,
        report: &mut Report,
    ) -> Result<RunEnds, Failure> {
        let First { run, claims, mut witness } = first;
        if let Some(witness) = &mut witness {
            witness.before_continuing().await;
        }
        let (ended, ends) = self.drill.continue_first(run).await?;
        let seen = match witness {
            Some(witness) => Some(witness.finish().await),
            None => None,
        };
        let Some(ended) = ended else {
            report.verdict = self.drill.endless_first_run();
            return Ok(ends);
        };
        let mut findings = Vec::from_iter(self.judge_writes(&ended, seen, report.stopped.is_some()));
        if let Some(publication) = &claims.publication {
            let is_rejected_elsewhere =
                findings.iter().any(|(_, verdict)| matches!(verdict, Verdict::Rejected(_)));
            let known = Circumstances { has_second_published, is_rejected_elsewhere };
            let verdict = resources::bucket(&ended, publication, known).await;
            findings.push((Resource::Bucket, verdict.map_err(|error| failure(FenceError::Bucket(error)))?));
        }
        report.conclude(findings);
        Ok(ends)
    }

    /// Judges the resource to which the command writes by itself. With only `--publish`, there is none.
    fn judge_writes(
        &self,
        ended: &Ended,
        seen: Option<LateWork>,
        was_frozen: bool,
    ) -> Option<(Resource, Verdict)> {
        let rule = self.drill.rule();
        Some(match seen {
            Some(seen) => (Resource::Database, resources::database(self.drill, ended, seen)),
            None if self.fences.database.is_some() => (Resource::Database, rule.judge_run(ended)),
            None if self.fences.publishes() && !rule.is_given() => return None,
            None if was_frozen => (Resource::Command, rule.judge_run(ended)),
            None => {
                let reason = "the first run ended before it was stopped, so only its publication was late";
                (Resource::Command, Verdict::Inconclusive(reason.to_owned()))
            }
        })
    }

    fn config(&self, name: &str, ttl: Duration) -> Result<ClientConfig, Failure> {
        let mut config = client_config(self.drill.globals, Some(name))?;
        config.ttl = ttl;
        Ok(config)
    }

    async fn start_run(&self, name: &'static str, env: LockEnv) -> Result<(Run<'_>, Claims<'_>), Failure> {
        let held =
            [HeldSlot { lock: env.lock.clone(), slot: env.slot, token: env.token, is_after_release: false }];
        let claims =
            self.fences.claim(&self.drill.observer, &held, Unprotected::Start).await.map_err(failure)?;
        if let Some(error) = &claims.unprotected {
            self.drill.log(&format!("warning: {error}")).await;
        }
        let program = Program { kind: self.fences.kind(Kind::Job), ..self.drill.program() };
        Ok((Run::with_lock(self.drill.script(name, program), env, &claims).await?, claims))
    }

    /// Returns when the command waits for the lock. With `--fence` or `--publish`, that is an error.
    async fn command_waits(&self) -> Result<(), Failure> {
        while waiters(self.drill).await.is_subset(&self.earlier_waiters) {
            sleep(POLL_INTERVAL).await;
        }
        if !self.fences.is_empty() {
            let option = if self.fences.database.is_some() { "--fence" } else { "--publish" };
            let error = anyhow!(
                "the command takes its own lock, so {option} cannot give it a token; remove one of them"
            );
            return Err(Failure::new(Exit::USAGE, error));
        }
        self.drill.log("the command takes its own lock, so the drill leaves the lock to it").await;
        Ok(())
    }
}

/// Exit code 1 would mean that the late write was accepted.
fn failure(error: FenceError) -> Failure {
    let mut failure = Failure::from(error);
    if failure.exit != Exit::UNAVAILABLE {
        failure.exit = Exit::USAGE;
    }
    failure
}

/// Returns the sessions that wait for the lock. If the cluster can't tell now, the drill goes on without them.
async fn waiters(drill: &Drill<'_>) -> BTreeSet<u64> {
    drill.lock().await.iter().flat_map(|lock| &lock.queue).map(|waiter| waiter.session).collect()
}
