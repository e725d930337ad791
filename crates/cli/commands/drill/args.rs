//! The arguments and the help of `palisade drill`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use palisade_core::ids::LockName;

use crate::args::duration;
use crate::bucket::Address;
use crate::postgres::FenceArg;

/// `palisade drill`
#[derive(Debug, Args)]
#[command(
    override_usage = "palisade drill [OPTIONS] NAME -- COMMAND [ARGUMENT]...",
    after_help = "Exit codes: 0 the late write was rejected, 1 it was accepted, 2 inconclusive, 3 no response from the cluster.",
    after_long_help = DRILL_HELP
)]
pub(crate) struct DrillArgs {
    /// Name of the lock
    #[arg(value_parser = LockName::new)]
    pub(super) name: LockName,
    /// Lease of the first holder (2s to 24h)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2s")]
    pub(super) ttl: Duration,
    #[command(flatten)]
    pub(super) database: FenceArg,
    /// Publish each run as `palisade lock --publish` does; the late write is then the first run's publication
    #[arg(long, value_name = "s3://BUCKET/PREFIX", value_parser = Address::parse, conflicts_with = "own_lock", hide_short_help = true)]
    pub(super) publish: Option<Address>,
    /// Let the command take the lock itself [default: if it waits for the lock]
    #[arg(long, conflicts_with = "fence", hide_short_help = true)]
    pub(super) own_lock: bool,
    /// Freeze the first run this long after it got the lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1s", conflicts_with = "when")]
    pub(super) after: Duration,
    /// Freeze the first run when it has printed this text, to stdout or stderr
    #[arg(long, value_name = "TEXT")]
    pub(super) when: Option<String>,
    /// Exit code of the command when the resource rejected its write [default: any but 0]
    #[arg(long, value_name = "CODE", value_parser = crate::values::count_in::<u8>(1..=255))]
    pub(super) rejected_exit_code: Option<u8>,
    /// Text that the command prints when the resource rejected its write
    #[arg(long, value_name = "TEXT")]
    pub(super) rejected_output: Option<String>,
    /// Shell command that checks the resource afterwards and returns 0 if its data is correct
    #[arg(long, value_name = "COMMAND")]
    pub(super) verify: Option<String>,
    /// Maximum time for each run and for each wait for the lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s", hide_short_help = true)]
    pub(super) run_timeout: Duration,
    /// Time for the processes that outlive the command, as under `palisade lock`
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s", hide_short_help = true)]
    pub(super) kill_after: Duration,
    /// The command and its arguments, run without a shell
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

const DRILL_HELP: &str = "\
Steps:
  1. The first holder acquires the lock and runs COMMAND.
  2. The drill freezes COMMAND (SIGSTOP) and its holder, so the lease expires.
  3. A second holder acquires the lock and runs COMMAND to its end.
  4. The first run continues. It doesn't know that it lost the lock.

Requirements for the command:
  - It writes to the resource with its token or sequencer, and then ends.
  - It ends with 0 only if the resource accepted all its writes.
  - When it is stopped, it still has a write to do.

COMMAND has the environment of `palisade lock`. PALISADE_DRILL is `first` in the first run and `second` in the other, so \
this line of a shell script stops the first run at the right moment:

  [ \"$PALISADE_DRILL\" != first ] || kill -STOP 0

By default, any exit code but 0 of the first run counts as a rejection. --rejected-exit-code and --rejected-output \
distinguish it from other failures. If the first run ends with 0, its late write counts as accepted.

With --fence and --publish, the drill looks at the database and the pointer themselves. It passes only if each resource has \
rejected the first run.

If COMMAND takes the lock itself, the drill waits for its lease and lock-delay. Its client may notice the loss and fail \
before it writes. So only those two options, or a report of the resource, then count as a rejection.

The command of --verify gets both tokens in PALISADE_DRILL_FIRST and PALISADE_DRILL_SECOND. Only --verify finds \
a resource that reports a rejection, but has written the data anyway.

The drill takes the lock and writes whatever COMMAND writes, so use a test environment.

A whole drill of an HTTP service:
  palisade drill orders/shard-7 --rejected-output 'error: 412' -- sh -ec '
    post() {
      curl -sS -f -H \"Palisade-Sequencer: $PALISADE_SEQUENCER\" \\
        -d \"$2\" http://127.0.0.1:8080$1
    }
    post /claim \"\"
    [ \"$PALISADE_DRILL\" != first ] || kill -STOP 0
    post /orders \"an order of the $PALISADE_DRILL holder\"'

Exit codes:
  0  the resource rejected the late write (and --verify found correct data)
  1  the resource accepted it, so it isn't protected
  2  inconclusive: the command ended too early or failed for another reason
  3  no response from the cluster in time";
