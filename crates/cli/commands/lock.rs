//! `palisade lock`: runs a command while holding one or more locks.

use std::ffi::OsString;
use std::io::{self, IsTerminal};

use anyhow::ensure;
use clap::{ArgAction, Args};
use palisade_client::Part;
use palisade_core::ids::LockName;

use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::bucket::Address;
use crate::running::child::Kind;
use crate::running::locked::{self, EXIT_CODES, LockPlan, OnceArgs, RunLockedArgs, names};

/// Arguments of `palisade lock`.
#[derive(Debug, Args)]
#[command(
    override_usage = "palisade lock [OPTIONS] NAME... -- COMMAND [ARGUMENT]...
       palisade lock [OPTIONS] NAME COMMAND [ARGUMENT]...
       palisade lock [OPTIONS] NAME -c TEXT
       palisade lock [OPTIONS] NAME",
    after_help = EXIT_CODES,
    after_long_help = LOCK_HELP
)]
pub(crate) struct LockArgs {
    /// Name of the lock; if you give several, follow them with --
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Acquire the lock in shared mode
    ///
    /// Overlapping shared holders have the same fencing token, so use this mode only for reads.
    #[arg(short, long, conflicts_with_all = ["capacity", "slots"])]
    pub(crate) shared: bool,
    /// Acquire the lock in exclusive mode (the default)
    #[arg(short = 'x', short_alias = 'e', long, conflicts_with = "shared", hide_short_help = true)]
    exclusive: bool,
    /// Use the lock as a semaphore with this many slots, each with its own fencing tokens; all clients must use the same number
    #[arg(long, value_name = "SLOTS", hide_short_help = true, value_parser = crate::args::values::count::<u32>)]
    pub(crate) capacity: Option<u32>,
    /// Number of slots to acquire [default: 1]
    #[arg(long, value_name = "SLOTS", requires = "capacity", hide_short_help = true, value_parser = crate::args::values::count::<u32>)]
    pub(crate) slots: Option<u32>,
    /// Pass the previous holder's checkpoint to the command, and save the command's new checkpoint for the next holder (up to 4
    /// KiB)
    #[arg(
        long,
        conflicts_with_all = ["slots", "fence_command"],
        requires = "job",
        hide_short_help = true,
        help_heading = "Command"
    )]
    pub(crate) checkpoint: bool,
    #[command(flatten)]
    once: OnceArgs,
    /// Have the command write to $PALISADE_OUTPUT, and publish that output as the current run if it succeeds; see palisade bucket
    /// --help
    #[arg(
        long,
        value_name = "s3://BUCKET/PREFIX",
        value_parser = Address::parse,
        conflicts_with = "foreground",
        requires = "job",
        hide_short_help = true
    )]
    publish: Option<Address>,
    /// Text to publish about this holder, such as its address (up to 4 KiB)
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, hide_short_help = true)]
    pub(crate) metadata: String,
    /// Report when the lock is granted or busy, even if stderr isn't a terminal
    #[arg(long, env = "PALISADE_ANNOUNCE", value_parser = crate::args::values::boolean, hide_short_help = true)]
    announce: bool,
    #[command(flatten)]
    pub(crate) run: RunLockedArgs,
    /// Shell code to run with $SHELL -c, instead of a command
    #[arg(
        short = 'c',
        long = "command",
        value_name = "TEXT",
        group = "job",
        hide_short_help = true,
        help_heading = "Command"
    )]
    shell_text: Option<OsString>,
    /// Command to run, without a shell [default: hold until Ctrl-C]
    #[arg(last = true, group = "job", value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

const LOCK_HELP: &str = "\
palisade parses everything before the first --, so if your command contains a --, put another one in front of the command. \
Multiple locks are acquired atomically: all or none. If stderr isn't a terminal, palisade prints only errors and warnings.

The command runs in its own process group, controls the terminal, and receives the signals sent to palisade. If the lock is \
lost or the local lease ends, all of the command's processes receive SIGTERM, followed by SIGKILL after --kill-after. Only a \
fencing token check can stop writes that are already in flight.

When the command exits, any processes it leaves behind have --kill-after to finish, after which palisade lists and stops \
them. Daemons that have called setsid keep running without the lock, unless you use --publish or the command fails under \
--schedule or --once.

Environment variables set for the command:
  PALISADE_LOCK             lock name
  PALISADE_TOKEN            fencing token
  PALISADE_SLOT             slot number, starting at 0
  PALISADE_HELD             all held slots as JSON: lock, slot, token, sequencer
  PALISADE_SEQUENCER        signed token (a JWT); empty without a cluster key
  PALISADE_SEQUENCER_FILE   private file containing the sequencer; removed when
                            the lock is lost
  PALISADE_SESSION          session ID
  PALISADE_CONTEXT          path to the context, if any
  PALISADE_ENDPOINTS        node addresses
  PALISADE_PREVIOUS_TOKEN   previous holder's token, if known
  PALISADE_PREVIOUS_ENDED   how the previous hold ended: released, expired, ...
  PALISADE_CHECKPOINT_FILE  --checkpoint: file to read and then overwrite
  PALISADE_PROGRESS_FILE    see --progress-timeout
  PALISADE_IDEMPOTENCY_KEY  --schedule, --once: NAME:KEY, unchanged on a retry
  PALISADE_FENCE_CLIENT     see --fence-command; empty if unknown
  PALISADE_POSTGRES_HOLD    --fence postgres: palisade.hold, also in PGOPTIONS
  PALISADE_OUTPUT           --publish: s3:// path that this run writes to
  PALISADE_INPUT            --publish: path of the current run; empty if none
  PALISADE_LOST_FD          pipe that closes when the lock is lost:
                            cat /dev/fd/$PALISADE_LOST_FD
  PALISADE_SAFE_UNTIL_BOOTTIME_NS
                            end of the local lease on CLOCK_BOOTTIME; set once

Exit codes:
  the command's exit code, or 128+n if it was killed by signal n
  123  the lock was lost while the command ran
  124  the lock was not acquired in time (-E changes this code)
  125  palisade itself failed
  126  the command could not be executed
  127  the command was not found";

/// Changes the parser for a command line without `--`: the first word is the lock, and the second one starts the command.
pub(crate) fn without_separator(lock: clap::Command) -> clap::Command {
    lock.mut_arg("names", |names| names.num_args(1).action(ArgAction::Set))
        .mut_arg("command", |command| command.last(false).trailing_var_arg(true))
}

/// Runs `palisade lock`.
///
/// Call this on the main thread, because the kernel kills the command when the thread that started it ends (see
/// [`crate::running::child::spawn`]).
pub(crate) async fn run(globals: &Globals, arguments: &LockArgs) -> Result<Exit, Failure> {
    let usage = |error: anyhow::Error| Failure::new(Exit::USAGE, error);
    names::check(&arguments.names, &arguments.command).map_err(usage)?;
    check_locks(arguments).map_err(usage)?;
    check_shell_text(arguments).map_err(usage)?;
    let once = arguments.once.prepare(&arguments.metadata).map_err(usage)?;
    let parts = arguments.names.iter().map(|text| {
        let name = LockName::new(text).map_err(|error| usage(error.into()))?;
        let mut part = Part::new(name.clone());
        if arguments.shared {
            part = part.shared();
        }
        if let Some(capacity) = arguments.capacity {
            part = part.capacity(capacity).slots(arguments.slots.unwrap_or(1));
        }
        Ok((name, part))
    });
    let shell =
        std::env::var_os("SHELL").filter(|shell| !shell.is_empty()).unwrap_or_else(|| "/bin/sh".into());
    let command = arguments
        .shell_text
        .clone()
        .map_or_else(|| arguments.command.clone(), |text| vec![shell, "-c".into(), text]);
    let is_watched = io::stderr().is_terminal() || arguments.announce || globals.verbose > 0;
    let plan = LockPlan {
        display_names: arguments.names.join(", "),
        parts: parts.collect::<Result<_, Failure>>()?,
        shared: arguments.shared,
        semaphore: arguments.capacity.is_some_and(|slots| slots > 1),
        metadata: &arguments.metadata,
        checkpoint: arguments.checkpoint,
        once: once.as_ref(),
        command: &command,
        publish: arguments.publish.as_ref(),
        kind: if once.is_some() { Kind::Repeated } else { Kind::Job },
        grant_verb: "acquired",
        restart: false,
        is_silent: !is_watched && !command.is_empty(),
    };
    locked::run(globals, &plan, &arguments.run).await
}

/// Fails if an option doesn't work with these locks.
fn check_locks(arguments: &LockArgs) -> anyhow::Result<()> {
    let count = arguments.names.len();
    ensure!(
        !arguments.checkpoint || count == 1,
        "--checkpoint works with one lock, but {count} are named{}",
        names::advice(&arguments.names)
    );
    let is_single = count == 1 && !arguments.shared && arguments.capacity.is_none_or(|slots| slots == 1);
    let fence_command = arguments.run.fence_command.as_ref().map(|_| "--fence-command");
    let publish = arguments.publish.as_ref().map(|_| "--publish");
    if let Some(option) = arguments.once.option().or(fence_command).or(publish) {
        ensure!(
            is_single,
            "{option} works only with one exclusive lock that has one slot{}",
            names::advice(&arguments.names)
        );
    }
    Ok(())
}

/// With an unset variable as its text, a job would be done without any work.
fn check_shell_text(arguments: &LockArgs) -> anyhow::Result<()> {
    let is_empty =
        arguments.shell_text.as_ref().is_some_and(|text| text.as_encoded_bytes().trim_ascii().is_empty());
    let records_run = arguments.once.option().is_some();
    ensure!(!(is_empty && records_run), "the text of -c is empty; to record a run without work, use `true`");
    Ok(())
}
