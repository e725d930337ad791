//! The arguments and the help of `palisade drill`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use palisade_core::ids::LockName;

use crate::args::duration;
use crate::running::bucket::Address;
use crate::running::postgres::FenceArg;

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
    /// Lease TTL for the first holder (2s to 24h)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2s")]
    pub(super) ttl: Duration,
    #[command(flatten)]
    pub(super) database: FenceArg,
    /// Publish each run like `palisade lock --publish`, and treat the first run's publication as the late write
    #[arg(long, value_name = "s3://BUCKET/PREFIX", value_parser = Address::parse, conflicts_with = "own_lock", hide_short_help = true)]
    pub(super) publish: Option<Address>,
    /// Let the command acquire the lock itself [default: detected if the command waits for the lock]
    #[arg(long, conflicts_with = "fence", hide_short_help = true)]
    pub(super) own_lock: bool,
    /// Freeze the first run this long after it acquires the lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1s", conflicts_with = "when")]
    pub(super) after: Duration,
    /// Freeze the first run once it prints this text to stdout or stderr
    #[arg(long, value_name = "TEXT")]
    pub(super) when: Option<String>,
    /// Exit code that means the command's write was rejected [default: any nonzero code]
    #[arg(long, value_name = "CODE", value_parser = crate::args::values::count_in::<u8>(1..=255))]
    pub(super) rejected_exit_code: Option<u8>,
    /// Text that the command prints when its write is rejected
    #[arg(long, value_name = "TEXT")]
    pub(super) rejected_output: Option<String>,
    /// Shell command that checks the resource afterward and exits with 0 if the data is correct
    #[arg(long, value_name = "COMMAND")]
    pub(super) verify: Option<String>,
    /// Timeout for each run and for each wait for the lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s", hide_short_help = true)]
    pub(super) run_timeout: Duration,
    /// Grace period for processes that outlive the command, as in `palisade lock`
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s", hide_short_help = true)]
    pub(super) kill_after: Duration,
    /// Command to run and its arguments, without a shell
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

const DRILL_HELP: &str = "\
Steps:
  1. The first holder acquires the lock and runs COMMAND.
  2. The drill freezes COMMAND (SIGSTOP) and its holder, so the lease expires.
  3. A second holder acquires the lock and runs COMMAND to completion.
  4. The first run resumes, unaware that it has lost the lock.

The command must:
  - write to the resource with its fencing token or sequencer, and then exit
  - exit with 0 only if the resource accepted all its writes
  - still have a write left to do when it is frozen

COMMAND receives the same environment as under `palisade lock`, with one PALISADE_IDEMPOTENCY_KEY for both runs. \
In addition, PALISADE_DRILL is `first` in the first run and \
`second` in the second, so a shell script can freeze the first run at the right moment with this line:

  [ \"$PALISADE_DRILL\" != first ] || kill -STOP 0

By default, any nonzero exit code from the first run counts as a rejection. Use --rejected-exit-code or --rejected-output to \
tell a rejection from other failures. If the first run exits with 0, its late write counts as accepted.

With --fence or --publish, the drill inspects the database or the bucket's pointer directly, and passes only if every \
resource rejected the first run.

If COMMAND acquires the lock itself, the drill waits out its lease and lock-delay. The command's client may then notice the \
loss and fail before it writes, so a failure counts as a rejection only if it matches --rejected-exit-code or \
--rejected-output, or if the resource reports it.

The --verify command receives the two tokens in PALISADE_DRILL_FIRST and PALISADE_DRILL_SECOND. It is the only way to catch \
a resource that reports a rejection but writes the data anyway.

The drill takes the real lock and COMMAND makes real writes, so run it in a test environment.

A complete drill for an HTTP service:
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
  1  the resource accepted the late write, so it isn't protected
  2  inconclusive: the command exited too early or failed for another reason
  3  no response from the cluster in time";
