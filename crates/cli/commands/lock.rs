//! `palisade lock`: runs a command while holding one or more locks.

use std::ffi::OsString;
use std::io::{self, IsTerminal};

use anyhow::anyhow;
use clap::builder::FalseyValueParser;
use clap::{ArgAction, Args};
use palisade_client::Part;
use palisade_core::ids::LockName;

use super::Failure;
use super::run_locked::{self, EXIT_CODES, LockPlan, RunLockedArgs, once_key};
use crate::args::Globals;
use crate::exit::Exit;

/// Arguments of `palisade lock`.
#[derive(Debug, Args)]
#[command(
    override_usage = "palisade lock [OPTIONS] NAME COMMAND [ARGUMENT]...
       palisade lock [OPTIONS] NAME... -- COMMAND [ARGUMENT]...
       palisade lock [OPTIONS] NAME -c TEXT
       palisade lock [OPTIONS] NAME",
    after_help = EXIT_CODES,
    after_long_help = LOCK_HELP
)]
pub(crate) struct LockArgs {
    /// Name of the lock; if you name several locks, write -- between them and the command
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Acquire the lock in shared mode
    ///
    /// Shared holders that overlap in time have the same token, so use this mode for reads only.
    #[arg(short, long, conflicts_with_all = ["capacity", "slots"])]
    pub(crate) shared: bool,
    /// Acquire the lock in exclusive mode, which is the default
    #[arg(short = 'x', short_alias = 'e', long, conflicts_with = "shared", hide_short_help = true)]
    exclusive: bool,
    /// Number of slots of the semaphore; must be the same for all its users
    #[arg(long, value_name = "SLOTS", hide_short_help = true)]
    pub(crate) capacity: Option<u32>,
    /// Number of slots to acquire [default: 1]
    #[arg(long, value_name = "SLOTS", requires = "capacity", hide_short_help = true)]
    pub(crate) slots: Option<u32>,
    /// Give the command the previous holder's checkpoint, and save its new checkpoint for the next holder (up to 4 KiB)
    #[arg(
        long,
        conflicts_with_all = ["slots", "fence_command"],
        requires = "job",
        hide_short_help = true,
        help_heading = "Command"
    )]
    pub(crate) checkpoint: bool,
    /// Skip the command if it has already succeeded with this key, for example today's date (up to 100 bytes)
    #[arg(
        long,
        value_name = "KEY",
        value_parser = once_key,
        conflicts_with_all = ["checkpoint", "fence_command"],
        requires = "job"
    )]
    once: Option<String>,
    /// Text that others can read about this holder, for example its address (up to 4 KiB)
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, hide_short_help = true)]
    pub(crate) metadata: String,
    /// Report the grant, or a lock that is busy, even if stderr isn't a terminal
    #[arg(long, env = "PALISADE_ANNOUNCE", value_parser = FalseyValueParser::new(), hide_short_help = true)]
    announce: bool,
    #[command(flatten)]
    pub(crate) run: RunLockedArgs,
    /// Text to run with $SHELL -c, instead of a command
    #[arg(
        short = 'c',
        long = "command",
        value_name = "TEXT",
        group = "job",
        hide_short_help = true,
        help_heading = "Command"
    )]
    shell_text: Option<OsString>,
    /// Command to run and its arguments, without a shell [default: hold the lock until Ctrl-C]
    #[arg(last = true, group = "job", value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

const LOCK_HELP: &str = "\
Examples:
  palisade lock nightly ./report.sh
  palisade lock nightly --nonblock ./report.sh
  palisade lock nightly --once \"$(date -u +%F)\" ./report.sh
  palisade lock billing --fence postgres -- python manage.py bill
  palisade lock orders/shard-7 --wait 30s --ttl 5s ./compact --shard 7
  palisade lock catalog --shared ./read-all.sh
  palisade lock gpu --capacity 4 ./train.sh
  palisade lock accounts/7 accounts/9 -- ./transfer.sh
  palisade lock nightly --checkpoint --hold-max 2h ./continue-from-checkpoint.sh
  palisade lock nightly

Without a command, palisade holds the lock until you press Ctrl-C.

Like flock, palisade prints only errors and warnings if stderr isn't a terminal, so cron sends no mail. To see grants and
busy locks in a log, add --announce.

If -- appears anywhere, everything before it belongs to palisade. So write -- before a command that has a -- itself:
palisade lock nightly -- git log -- README.md

Several locks are acquired together or not at all. While palisade waits for them, it holds none. With --capacity, the
lock is a semaphore with this number of slots. Each slot has its own tokens.

The command runs without a shell in its own process group. It gets the terminal, and palisade forwards signals such as
SIGTERM and SIGINT to it. When the lock is lost, the group gets SIGTERM and, after --kill-after, SIGKILL. Processes that
the command leaves behind in its group are stopped before the lock is released. Stopping the command can't stop writes that
were already on their way. Send PALISADE_TOKEN or the sequencer to the resource with each write, so that it can reject them.

If palisade can't reach the cluster, it sends SIGTERM when its local lease ends. The command can run on for --kill-after,
while the next holder only waits for the lock-delay. So --lock-delay should be at least --kill-after.

Environment of the command:
  PALISADE_LOCK                    name of the lock
  PALISADE_TOKEN                   its fencing token
  PALISADE_SLOT                    number of the slot, from 0
  PALISADE_HELD                    all held slots as JSON: lock, slot, token, sequencer
  PALISADE_SEQUENCER               signed proof of the hold, a JWT; empty if the cluster has no key
  PALISADE_SEQUENCER_FILE          private file with the sequencer; it is removed when the lock is lost
  PALISADE_SESSION                 ID of the session that holds the lock
  PALISADE_CONTEXT                 path of the context, if one is in use
  PALISADE_ENDPOINTS               addresses of the nodes
  PALISADE_SAFE_UNTIL_BOOTTIME_NS  end of the local lease, by CLOCK_BOOTTIME; set once, when the command starts
  PALISADE_PREVIOUS_TOKEN          token of the previous holder, if the cluster remembers it
  PALISADE_PREVIOUS_ENDED          how the previous hold ended: released, expired, ...
  PALISADE_CHECKPOINT_FILE         with --checkpoint: the previous holder's checkpoint; write a new one to this file
  PALISADE_PROGRESS_FILE           with --progress-timeout: touch this file to report progress
  PALISADE_IDEMPOTENCY_KEY         with --once: NAME:KEY, which is the same if the job has to be repeated
  PALISADE_FENCE_CLIENT            for the --fence-command: the earlier holder to stop, or empty if it is unknown
  PALISADE_POSTGRES_HOLD           with --fence postgres: the value of the setting palisade.hold, which is also in PGOPTIONS
  PALISADE_LOST_FD                 descriptor of a pipe that closes when the lock is lost;
                                   in a shell: cat /dev/fd/$PALISADE_LOST_FD

Exit codes:
  the code of the command, or 128+n if signal n ended it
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
/// [`crate::child::spawn`]).
pub(crate) async fn run(globals: &Globals, arguments: &LockArgs) -> Result<Exit, Failure> {
    let usage = |error: anyhow::Error| Failure::new(Exit::USAGE, error);
    let count = arguments.names.len();
    if arguments.checkpoint && count > 1 {
        return Err(usage(anyhow!("--checkpoint works with one lock, but {count} are named")));
    }
    let is_single = count == 1 && !arguments.shared && arguments.capacity.is_none_or(|slots| slots == 1);
    if !is_single && (arguments.once.is_some() || arguments.run.fence_command.is_some()) {
        let option = if arguments.once.is_some() { "--once" } else { "--fence-command" };
        return Err(usage(anyhow!("{option} works only with one exclusive lock that has one slot")));
    }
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
        once: arguments.once.as_deref(),
        command: &command,
        grant_verb: "acquired",
        restart: false,
        is_silent: !is_watched && !command.is_empty(),
    };
    run_locked::run(globals, &plan, &arguments.run).await
}
