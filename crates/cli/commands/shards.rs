//! `palisade shards`: joins a group, and runs a command for each shard of this member.

use std::cell::Cell;
use std::ffi::OsString;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use palisade_client::{Client, ContextInUse, Shard, Shards};
use palisade_core::limits::{CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN};
use palisade_host::{Clock, SystemClock};
use rustix::process::Signal;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::Instant;

use crate::args::{Globals, duration};
use crate::cluster::client_config;
use crate::cluster::endpoints::{check_reachable, with_connection_error};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::span;
use crate::running::child::{
    CommandFiles, Ended, Hold, Kind, Launch, LockEnv, ProcessGroup, Program, Signals, asks_to_end,
};
use crate::running::job::{self, Claims, FenceError, Fences, Running, Unprotected};
use crate::running::postgres::{FenceArg, HeldSlot};

/// A handover may take this much longer than the signals need to end the processes of a command.
const HANDOVER_SPARE: Duration = Duration::from_secs(30);

/// Longest time between two checks of a progress file.
const PROGRESS_CHECK_MAX: Duration = Duration::from_secs(1);

/// Arguments of `palisade shards`.
#[derive(Debug, Args)]
#[command(
    override_usage = "palisade shards [OPTIONS] GROUP --count SHARDS -- COMMAND [ARGUMENT]...",
    after_long_help = HELP
)]
pub(crate) struct ShardsArgs {
    /// Name of the group, which uses the locks GROUP/members and GROUP/shards
    group: String,
    /// Number of shards (1 to 10000); must be the same for all members
    #[arg(long, value_name = "SHARDS", value_parser = crate::args::values::count_in::<u32>(1..=u64::from(CAPACITY_MAX)))]
    count: u32,
    /// Lease TTL; an outage longer than about half of it can cost all shards (2s to 24h)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "10s")]
    ttl: Duration,
    #[command(flatten)]
    database: FenceArg,
    /// After a crash, leave the shards unassigned for this long (0s to 60s) [default: the cluster setting]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lock_delay: Option<Duration>,
    /// Time between SIGTERM and SIGKILL when a command must give up its shard
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    kill_after: Duration,
    /// Send SIGTERM and other signals only to the command's main process, so that it can let its workers finish
    ///
    /// The other processes receive SIGTERM once it exits. If a shard moves or is lost, all of them receive SIGKILL after
    /// --kill-after.
    #[arg(long, hide_short_help = true)]
    signal_first_only: bool,
    /// Stop a command that hasn't touched $PALISADE_PROGRESS_FILE for this long (1s to 30d) [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = progress_timeout)]
    progress_timeout: Option<Duration>,
    /// Name to show as the owner [default: host name and process ID]
    #[arg(long, value_name = "NAME", env = "PALISADE_CLIENT_NAME")]
    client_name: Option<String>,
    /// Command and arguments to run for each shard, without a shell
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn progress_timeout(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    let allowed = Duration::from_millis(DEADLINE_MIN.0)..=Duration::from_millis(DEADLINE_MAX.0);
    if allowed.contains(&limit) { Ok(limit) } else { Err("it must be between 1s and 30d".to_owned()) }
}

const HELP: &str = "\
Run the same command line on several machines. These members divide the shards evenly among themselves, and each runs one \
process per shard that it owns. If a shard moves or is lost, its processes receive SIGTERM, followed by SIGKILL after \
--kill-after.

If a command exits on its own, the member releases that shard and acquires one again after 1 s. If all of a member's \
commands keep failing, it leaves its shards to the other members for 30 s to 5 min. A member that loses its lease rejoins \
the group.

On SIGTERM or Ctrl-C, a member hands over all its shards without a lock-delay.

The command has no standard input. It receives the environment variables of `palisade lock` and the shard count. The most important are:

  PALISADE_SLOT           shard number, starting at 0
  PALISADE_TOKEN          fencing token; comparable only within one shard
  PALISADE_SHARD_COUNT    value of --count
  PALISADE_PROGRESS_FILE  with --progress-timeout: touch it to report progress

Exit codes:
  0    the member left the group after a signal
  125  palisade itself failed, for example because --count doesn't match
  126  the command could not be executed
  127  the command was not found";

/// What the commands of all shards have in common.
struct Workers {
    group: String,
    count: u32,
    command: Vec<OsString>,
    kill_after: Duration,
    signals_first_only: bool,
    progress_timeout: Option<Duration>,
    context: ContextInUse,
    client: Client,
    fences: Fences,
    is_quiet: bool,
}

/// When a command has stopped making progress.
#[derive(Clone, Copy)]
enum Stall {
    FromTheStart,
    AfterProgress,
}

/// Runs `palisade shards`.
///
/// Call this on the main thread, because the kernel kills a command when the thread that started it ends (see
/// [`crate::running::child::spawn`]).
pub(crate) async fn run(globals: &Globals, arguments: &ShardsArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::catch()?;
    let mut config = client_config(globals, arguments.client_name.as_deref())?;
    config.ttl = arguments.ttl;
    let ShardsArgs { group, count, command, kill_after, .. } = arguments;
    let context = config.context.clone();
    let client = Client::new(config)?;
    let workers = Workers {
        group: group.clone(),
        count: *count,
        command: command.clone(),
        kill_after: *kill_after,
        signals_first_only: arguments.signal_first_only,
        progress_timeout: arguments.progress_timeout,
        context,
        client: client.clone(),
        fences: Fences::prepare(&arguments.database, None)?,
        is_quiet: globals.quiet,
    };
    // `child::watch` gives up before this time.
    let mut member = client.shards(group, *count).handover_timeout(*kill_after * 2 + HANDOVER_SPARE);
    if let Some(delay) = arguments.lock_delay {
        member = member.lock_delay(delay);
    }
    let needing_group = |failure: Failure| failure.needing_locks_under(&format!("{group}/"));
    let joining = async {
        check_reachable(globals).await?;
        member.join().await.map_err(|error| Failure::new(Exit::FAILED, error))
    };
    let shards = tokio::select! {
        shards = joining => shards.map_err(needing_group)?,
        _ = signals.next_ending() => return Ok(Exit::OK),
    };
    let workers = Rc::new(workers);
    let member = Box::pin(be_member(shards, workers.clone(), &mut signals));
    LocalSet::new().run_until(workers.fences.beside(&client, member)).await.map_err(needing_group)
}

async fn be_member(mut shards: Shards, workers: Rc<Workers>, signals: &mut Signals) -> Result<Exit, Failure> {
    let mut running = JoinSet::new();
    let result = loop {
        tokio::select! {
            biased;
            signal = signals.next() => match signal {
                _ if asks_to_end(signal) => break Ok(Exit::OK),
                Signal::TSTP => say!("palisade: ignoring Ctrl-Z, because the commands would continue without a lease"),
                _ => {}
            },
            Some(ended) = running.join_next() => if let Some(exit) = ended.unwrap_or(Some(Exit::FAILED)) {
                break Ok(exit);
            },
            shard = shards.next() => match shard {
                Ok(Some(shard)) => drop(running.spawn_local(workers.clone().run(shard))),
                Ok(None) => break Ok(Exit::FAILED),
                Err(error) => break Err(Failure::new(Exit::FAILED, error)),
            },
        }
    };
    let (exits, ()) = tokio::join!(running.join_all(), shards.leave());
    result.map(|exit| exits.into_iter().flatten().next().filter(|_| exit == Exit::OK).unwrap_or(exit))
}

impl Workers {
    /// Runs the command for one shard. Returns an exit code if the member must leave.
    async fn run(self: Rc<Self>, shard: Shard) -> Option<Exit> {
        let name = format!("shard {} of {}", shard.slot(), self.group);
        if !self.is_quiet {
            say!("palisade: acquired {name}, token {}", shard.token());
        }
        let (command, kill_after) = (&self.command, self.kill_after);
        let program = Program {
            lock: &name,
            command,
            kill_after,
            process_group: ProcessGroup::OwnGroup,
            kind: Kind::Service,
            signals_first_only: self.signals_first_only,
        };
        let (running, files, mut signals) = match self.start(&program, &shard).await {
            Ok(started) => started,
            Err(error) => {
                say!("palisade: could not start the command for {name}: {error:#}");
                // A wrong password or a missing right would fail for each shard, until an admin has acted.
                let is_lasting = matches!(error.downcast_ref(), Some(FenceError::Database(error)) if !error.is_temporary());
                shard.fail();
                return is_lasting.then_some(Exit::FAILED);
            }
        };
        let stall = Cell::new(None);
        let sequencer_file = running.exposed.sequencer_file();
        let stop = async {
            tokio::select! {
                () = shard.leaving() => {}
                never = sequencer_file.refresh(shard.guard()) => never,
                stalled = self.until_stalled(&name, &files) => stall.set(Some(stalled)),
            }
        };
        let hold = Hold { lost: until_lost(&self.client, &shard), is_held: || shard.check().is_ok(), stop };
        match running.watch(&program, &mut signals, None, hold).await {
            Ok(ended) if ended.has_failed_to_execute => {
                return Some(ended.exit).filter(|exit| *exit != Exit::LOST);
            }
            Ok(ended) if ended.survivors == 0 => self.release(&name, shard, &ended, stall.get()),
            Ok(_) | Err(_) => {
                say!(
                    "palisade: could not stop all processes for {name}, so it stays locked until its lease and lock-delay have passed"
                );
                // Dropping the shard would release it.
                std::mem::forget(shard);
                return Some(Exit::FAILED);
            }
        }
        None
    }

    /// Tells the member how the work has ended, so that it notices if it gets nothing done.
    fn release(&self, name: &str, shard: Shard, ended: &Ended, stall: Option<Stall>) {
        match stall {
            _ if ended.exit == Exit::LOST => {}
            Some(Stall::FromTheStart) => shard.fail_without_progress(),
            Some(Stall::AfterProgress) => shard.fail(),
            None if ended.interrupted && shard.is_leaving() => {
                if !self.is_quiet {
                    say!("palisade: handing over {name}");
                }
            }
            None => {
                if ended.exit != Exit::OK || !self.is_quiet {
                    say!(
                        "palisade: the command for {name} exited with {}; releasing the shard",
                        ended.exit.code()
                    );
                }
                if ended.exit == Exit::OK { shard.succeed() } else { shard.fail() }
            }
        }
    }

    /// Waits until a command hasn't touched its file for `--progress-timeout`.
    async fn until_stalled(&self, name: &str, files: &CommandFiles) -> Stall {
        let Some(limit) = self.progress_timeout else { return std::future::pending().await };
        let mut stall = Stall::FromTheStart;
        let mut seen = files.progress();
        let mut deadline = Instant::now() + limit;
        loop {
            tokio::time::sleep((limit / 4).min(PROGRESS_CHECK_MAX)).await;
            let touched = files.progress();
            if touched != seen {
                seen = touched;
                stall = Stall::AfterProgress;
                deadline = Instant::now() + limit;
            } else if Instant::now() >= deadline {
                say!(
                    "palisade: the command for {name} has made no progress for {}; stopping it",
                    span(limit)
                );
                return stall;
            }
        }
    }

    async fn start(
        &self,
        program: &Program<'_>,
        shard: &Shard,
    ) -> anyhow::Result<(Running, CommandFiles, Signals)> {
        let claims = self.claim(shard).await?;
        let safe_until = SystemClock.now() + shard.remaining().unwrap_or_default();
        let guards = std::iter::once(shard.guard());
        let mut environment =
            LockEnv::of(guards, shard.acquisition().session, &self.context, safe_until).await?;
        environment.optional.push(("PALISADE_SHARD_COUNT", self.count.to_string().into()));
        let files = CommandFiles::new(None, self.progress_timeout.is_some())?;
        let signals = Signals::catch_harmless()?;
        Ok((job::start(program, environment, &claims, &files, Launch::close_input).await?, files, signals))
    }

    /// Claims, unless the shard is lost or moves first.
    async fn claim(&self, shard: &Shard) -> anyhow::Result<Claims<'_>> {
        if self.fences.is_empty() {
            return Ok(Claims::default());
        }
        let held = [HeldSlot::of(shard.guard())];
        tokio::select! {
            biased;
            reason = until_lost(&self.client, shard) => anyhow::bail!("the shard is lost: {reason}"),
            () = shard.leaving() => anyhow::bail!("the shard is being handed over"),
            claimed = self.fences.claim(&self.client, &held, Unprotected::Fail) => Ok(claimed?),
        }
    }
}

/// Waits until a shard is lost, and returns the reason.
async fn until_lost(client: &Client, shard: &Shard) -> String {
    shard.suspended().await;
    let reason =
        shard.ensure_held().err().map_or_else(|| "its lease has ended".to_owned(), |lost| lost.to_string());
    with_connection_error(&reason, client)
}
