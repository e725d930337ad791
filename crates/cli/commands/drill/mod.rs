//! `palisade drill`: checks with the user's own command and resource whether a late write of a stale holder is rejected.
//!
//! A *run* is one execution of the user's command (`run.rs`). The drill starts the first run, and then freezes it, so the lease
//! expires. The second run gets the lock, and executes to its end. Then the first run continues and makes its late write. Either the
//! drill holds the lock for each run (`given_lock.rs`), or the command takes it itself (`own_lock.rs`).
//!
//! Unlike `palisade lock`, the drill doesn't kill the first run after the lock is lost, because that would hide whether the
//! resource rejects its write.

mod args;
mod given_lock;
mod holder;
mod own_lock;
mod resources;
mod run;
mod timeline;
mod transcript;
mod verdict;

use std::ffi::OsString;
use std::process::Stdio;

use anyhow::Context;
use palisade_client::Client;
use palisade_core::ids::WallTime;
use palisade_host::{Clock, SystemClock};
use palisade_proto::v1;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

pub(crate) use self::args::DrillArgs;
use self::run::{BUFFERING, Ended, Run, Script, StopCondition};
use self::timeline::RunEnds;
use self::verdict::{RejectionRule, Report, Verdict};
use crate::args::Globals;
use crate::cluster::endpoints::check_reachable;
use crate::cluster::{client_config, console};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;
use crate::running::child::{Kind, Launch, ProcessGroup, Program};

/// Maximum number of characters to show of the output of `--verify`.
const VERIFY_CHARS_MAX: usize = 400;

pub(crate) async fn run(globals: &Globals, arguments: &DrillArgs) -> Result<Exit, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    // On a signal, `select!` drops the `drill` future. That drops its `Run` values, which kills their processes.
    let report = tokio::select! {
        report = Box::pin(drill(globals, arguments)) => report?,
        _ = terminate.recv() => return Ok(Exit::signalled(Signal::TERM.as_raw())),
        _ = interrupt.recv() => return Ok(Exit::signalled(Signal::INT.as_raw())),
    };
    crate::output::watchdog::start()?;
    Output::new(globals).report("palisade.drill/1", |output| report.to_text(output), || report.to_json())?;
    Ok(report.exit())
}

async fn drill(globals: &Globals, arguments: &DrillArgs) -> Result<Report, Failure> {
    check_reachable(globals).await?;
    let observer = Client::new(client_config(globals, None)?)?;
    // Each drill needs a new key, or a resource would ignore both runs as repeats of the previous drill.
    let new_key = || format!("{}:drill-{}", arguments.name, SystemClock.wall_micros()).into();
    let idempotency_key = std::env::var_os("PALISADE_IDEMPOTENCY_KEY").unwrap_or_else(new_key);
    let drill = Drill { globals, arguments, observer, idempotency_key };
    if arguments.own_lock { own_lock::start(&drill).await } else { given_lock::start(&drill).await }
}

/// What both kinds of drill share.
struct Drill<'a> {
    globals: &'a Globals,
    arguments: &'a DrillArgs,
    /// A client that holds no lock.
    observer: Client,
    /// Both runs get it, like two attempts of a scheduled job.
    idempotency_key: OsString,
}

impl Drill<'_> {
    async fn log(&self, text: &str) {
        if !self.globals.quiet {
            say!("palisade: {text}");
            crate::output::stderr::flushed().await;
        }
    }

    async fn lock(&self) -> Result<v1::Lock, Failure> {
        Ok(self.observer.get_lock(&self.arguments.name).await?)
    }

    fn program(&self) -> Program<'_> {
        let DrillArgs { name, command, kill_after, .. } = self.arguments;
        let process_group = ProcessGroup::OwnGroup;
        Program {
            lock: name.as_str(),
            command,
            kill_after: *kill_after,
            process_group,
            kind: Kind::Job,
            signals_first_only: false,
        }
    }

    fn script<'a>(&self, name: &'static str, program: Program<'a>) -> Script<'a> {
        let mut wanted: Vec<_> =
            self.arguments.when.iter().chain(&self.arguments.rejected_output).cloned().collect();
        let needs_flushes = !wanted.is_empty();
        wanted.extend(resources::DATABASE_ERRORS.map(str::to_owned));
        Script {
            name,
            program,
            wanted,
            needs_flushes,
            is_quiet: self.globals.quiet,
            idempotency_key: self.idempotency_key.clone(),
        }
    }

    fn stop_condition(&self) -> StopCondition {
        self.arguments.when.clone().map_or(StopCondition::Time(self.arguments.after), StopCondition::Output)
    }

    fn rule(&self) -> RejectionRule {
        RejectionRule {
            code: self.arguments.rejected_exit_code,
            output: self.arguments.rejected_output.clone(),
        }
    }

    /// Returns why nothing can be concluded from a first run that has ended before it was frozen.
    async fn ended_early(&self, first: Run<'_>) -> Result<String, Failure> {
        let ended = first.end(self.arguments.run_timeout).await?;
        if let Some(failed) = ended.as_ref().filter(|ended| !ended.status.success()) {
            return Ok(format!(
                "the first run failed ({}) before it was stopped, although its token was current",
                failed.status
            ));
        }
        let status = ended.map(|ended| format!(" ({})", ended.status)).unwrap_or_default();
        let buffering = self.arguments.when.as_ref().map(|_| format!("; {BUFFERING}")).unwrap_or_default();
        Ok(format!(
            "the first run ended{status} before it was stopped, so it had no late write. Stop it earlier with --after or --when{buffering}"
        ))
    }

    /// Returns why nothing can be concluded, unless the second run has succeeded. `None` means that it didn't end.
    fn second_run_problem(&self, ended: Option<&Ended>) -> Option<String> {
        match ended {
            None => Some(format!(
                "the second run didn't end within {:?}. It may be waiting for a transaction or a file lock of the frozen run",
                self.arguments.run_timeout
            )),
            Some(ended) if ended.status.success() => None,
            Some(ended) => Some(format!(
                "the second run failed ({}), although its token is current. A resource that rejects everything proves nothing",
                ended.status
            )),
        }
    }

    /// Lets the first run make its late write. Its end is `None` if it doesn't come in time.
    async fn continue_first(&self, mut first: Run<'_>) -> Result<(Option<Ended>, RunEnds), Failure> {
        let second = console::now();
        self.log("the second run ended; the first one continues").await;
        first.resume()?;
        let ended = first.end(self.arguments.run_timeout).await?;
        Ok((ended, RunEnds { second, first: console::now() }))
    }

    fn endless_first_run(&self) -> Verdict {
        let limit = self.arguments.run_timeout;
        Verdict::Inconclusive(format!("the first run didn't end within {limit:?} after it continued"))
    }

    /// Runs the command of `--verify`. If it fails, the late write counts as accepted, even if the first run reported a rejection.
    async fn verify(&self, report: &mut Report) -> Result<(), Failure> {
        let (Some(command), Some(second)) = (&self.arguments.verify, report.second) else { return Ok(()) };
        let limit = self.arguments.run_timeout;
        let mut launch = Launch::new(&["sh".into(), "-c".into(), command.into()], ProcessGroup::OwnGroup)?;
        launch.command.stdin(Stdio::null()).stdout(Stdio::piped());
        launch.command.env("PALISADE_DRILL_FIRST", report.first.to_string());
        launch.command.env("PALISADE_DRILL_SECOND", second.to_string());
        launch.command.env("PALISADE_IDEMPOTENCY_KEY", &self.idempotency_key);
        let output = timeout(limit, launch.output()).await;
        let output = output.with_context(|| format!("--verify didn't end within {limit:?}"))??;
        if verdict::is_accident(output.status) {
            // An accepted write stays accepted.
            if matches!(report.verdict, Verdict::Rejected(_)) {
                report.verdict =
                    Verdict::Inconclusive(format!("--verify could not finish ({})", output.status));
            }
            return Ok(());
        }
        report.verified = Some(output.status.success());
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let text: String = text.trim().chars().take(VERIFY_CHARS_MAX).collect();
            report.verdict =
                Verdict::Accepted(format!("--verify found damaged data ({}): {text}", output.status));
        }
        Ok(())
    }

    /// Adds the writes to the timeline, and its address to the report. `ends` is `None` if there was no late write.
    async fn publish(
        &self,
        mut report: Report,
        began: WallTime,
        ends: Option<RunEnds>,
    ) -> Result<Report, Failure> {
        let lock = &self.arguments.name;
        let overview = console::find_overview(&client_config(self.globals, None)?.context.context).await;
        if let Some(ends) = ends
            && let Err(error) = timeline::report_writes(&self.observer, lock, &report, ends).await
        {
            self.log(&format!("could not add the writes to the timeline: {error}")).await;
        }
        report.console = overview.map(|overview| console::timeline(&overview, lock, began..console::now()));
        Ok(report)
    }
}
