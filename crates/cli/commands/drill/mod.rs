//! `palisade drill`: checks with the user's own command and resource whether a late write of a stale holder is rejected.
//!
//! A *holder* is a client that holds the lock (`holder.rs`). A *run* is one execution of the user's command with that holder's
//! token (`run.rs`). The drill starts the first run, and then freezes it together with its holder, so the lease expires. A second
//! holder gets the lock, and the second run executes to its end. Then the first run continues and makes its late write.
//!
//! Unlike `palisade lock`, the drill doesn't kill the first run after the lock is lost, because that would hide whether the
//! resource rejects its write.

mod holder;
mod run;
mod timeline;
mod verdict;

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use palisade_core::ids::LockName;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use self::holder::{FirstHolder, SecondHolder};
use self::run::{Run, StopCondition, StopReason};
use self::timeline::{FIRST_CLIENT, RunEnds, SECOND_CLIENT};
use self::verdict::{RejectionRule, Report, Verdict};
use super::endpoints::check_reachable;
use super::{Failure, client_config, console};
use crate::args::{Globals, duration};
use crate::exit::Exit;
use crate::output::Output;

/// Lease of the second holder. It is long, because this holder must not lose the lock.
const SECOND_TTL: Duration = Duration::from_secs(30);
/// Maximum number of characters to show of the output of `--verify`.
const VERIFY_CHARS_MAX: usize = 400;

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
    name: LockName,
    /// Lease of the first holder (2s to 24h)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2s")]
    ttl: Duration,
    /// Freeze the first run this long after its start
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1s", conflicts_with = "when")]
    after: Duration,
    /// Freeze the first run when it has printed this text to stdout
    #[arg(long, value_name = "TEXT")]
    when: Option<String>,
    /// Exit code of the command when the resource rejected its write [default: any but 0]
    #[arg(long, value_name = "CODE", value_parser = clap::value_parser!(u8).range(1..))]
    rejected_exit_code: Option<u8>,
    /// Text that the command prints to stdout when the resource rejected its write
    #[arg(long, value_name = "TEXT")]
    rejected_output: Option<String>,
    /// Shell command that checks the resource afterwards and returns 0 if its data is correct
    #[arg(long, value_name = "COMMAND")]
    verify: Option<String>,
    /// Maximum time for each run and for each wait for the lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s")]
    run_timeout: Duration,
    /// The command and its arguments, run without a shell
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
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

The command of --verify gets both tokens in PALISADE_DRILL_FIRST and PALISADE_DRILL_SECOND. Only --verify finds \
a resource that reports a rejection, but has written the data anyway.

The drill takes the lock and writes whatever COMMAND writes, so use a test environment.

Example:
  palisade drill orders/shard-7 --rejected-exit-code 22 -- sh -ec '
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

pub(crate) async fn run(globals: &Globals, arguments: &DrillArgs) -> Result<Exit, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    // On a signal, `select!` drops the `drill` future. That drops its `Run` values, which kills their processes.
    let report = tokio::select! {
        report = drill(globals, arguments) => report?,
        _ = terminate.recv() => return Ok(Exit::signalled(Signal::TERM.as_raw())),
        _ = interrupt.recv() => return Ok(Exit::signalled(Signal::INT.as_raw())),
    };
    crate::watchdog::start()?;
    Output::new(globals).report("palisade.drill/1", |output| report.to_text(output), || report.to_json())?;
    Ok(report.exit())
}

async fn drill(globals: &Globals, arguments: &DrillArgs) -> Result<Report, Failure> {
    check_reachable(globals).await?;
    let log = async |text: String| {
        if !globals.quiet {
            say!("palisade: {text}");
            crate::stderr::flushed().await;
        }
    };
    let (lock, limit) = (&arguments.name, arguments.run_timeout);
    let config = |name: &str, ttl| {
        let mut config = client_config(globals, Some(name))?;
        config.ttl = ttl;
        Ok::<_, Failure>(config)
    };
    let (first, env) =
        FirstHolder::acquire(config(FIRST_CLIENT, arguments.ttl)?, lock.clone(), limit).await?;
    let began = console::now();
    let mut report = Report {
        lock: lock.to_string(),
        first: env.token,
        second: None,
        stopped: None,
        verified: None,
        console: None,
        // This is a placeholder until the runs have ended.
        verdict: Verdict::Inconclusive(String::new()),
    };
    log(format!("the first holder acquired {lock}, token {}", env.token)).await;
    let mut first_run = Run::start("first", &arguments.command, env, globals.quiet)?;
    let condition =
        arguments.when.clone().map_or(StopCondition::Time(arguments.after), StopCondition::Output);
    let Some(stopped) = first_run.stop(&condition, limit).await? else {
        let status = match first_run.end(limit).await? {
            Some(ended) => format!(" ({})", ended.status),
            None => String::new(),
        };
        let reason = format!(
            "the first run ended{status} before it was stopped, so it had no late write. Stop it earlier with --after or --when"
        );
        return Ok(Report { verdict: Verdict::Inconclusive(reason), ..report });
    };
    let _frozen = first.freeze();
    report.stopped = Some(stopped);
    log(match stopped {
        StopReason::Itself => "the first run stopped itself; froze its holder as well".to_owned(),
        StopReason::Time | StopReason::Output => "stopped the first run and froze its holder".to_owned(),
    })
    .await;

    let (second, env) =
        SecondHolder::acquire(config(SECOND_CLIENT, SECOND_TTL)?, lock.clone(), limit).await?;
    report.second = Some(env.token);
    log(format!("the lease expired; the second holder acquired {lock}, token {}", env.token)).await;
    let ended = Run::start("second", &arguments.command, env, globals.quiet)?.end(limit).await?;
    let second_ended = console::now();
    report.verdict = match ended {
        None => Verdict::Inconclusive(format!(
            "the second run didn't end within {limit:?}. It may be waiting for a transaction or a file lock of the frozen run"
        )),
        Some(ended) if !ended.status.success() => Verdict::Inconclusive(format!(
            "the second run failed ({}), although its token is current. A resource that rejects everything proves nothing",
            ended.status
        )),
        Some(_) if !second.holds() => {
            Verdict::Inconclusive("the second holder lost the lock during its run".to_owned())
        }
        Some(_) => {
            log("the second run ended; the first one continues".to_owned()).await;
            first_run.resume()?;
            judge_late_write(arguments, first_run).await?
        }
    };
    let ends = RunEnds { second: second_ended, first: console::now() };
    second.release().await;
    verify(arguments, &mut report).await?;
    let config = client_config(globals, None)?;
    let overview = console::find_overview(&config.context.context).await;
    if let Err(error) = timeline::report_writes(config, lock, &report, ends).await {
        log(format!("could not add the writes to the timeline: {error}")).await;
    }
    report.console = overview.map(|overview| console::timeline(&overview, lock, began..console::now()));
    Ok(report)
}

/// Waits until the first run has ended, and decides from its exit status and output whether its late write was rejected.
async fn judge_late_write(arguments: &DrillArgs, run: Run) -> Result<Verdict, Failure> {
    let rule =
        RejectionRule { code: arguments.rejected_exit_code, output: arguments.rejected_output.clone() };
    Ok(match run.end(arguments.run_timeout).await? {
        Some(ended) => rule.judge(ended.status, &ended.output),
        None => Verdict::Inconclusive(format!(
            "the first run didn't end within {:?} after it continued",
            arguments.run_timeout
        )),
    })
}

/// Runs the command of `--verify`. If it fails, the late write counts as accepted, even if the first run reported a rejection.
async fn verify(arguments: &DrillArgs, report: &mut Report) -> Result<(), Failure> {
    let (Some(command), Some(second)) = (&arguments.verify, report.second) else { return Ok(()) };
    if matches!(report.verdict, Verdict::Inconclusive(_)) {
        return Ok(());
    }
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true);
    shell.env("PALISADE_DRILL_FIRST", report.first.to_string());
    shell.env("PALISADE_DRILL_SECOND", second.to_string());
    let output = timeout(arguments.run_timeout, shell.stderr(Stdio::inherit()).output()).await;
    let output =
        output.with_context(|| format!("--verify didn't end within {:?}", arguments.run_timeout))??;
    report.verified = Some(output.status.success());
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let text: String = text.trim().chars().take(VERIFY_CHARS_MAX).collect();
        report.verdict =
            Verdict::Accepted(format!("--verify found damaged data ({}): {text}", output.status));
    }
    Ok(())
}
