//! `--watch`: repeats a command until it is interrupted or nobody reads its output any longer.

use std::pin::pin;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use super::terminal::stdout_closed;
use crate::args::{Globals, duration};
use crate::cluster::endpoints::check_reachable;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// Options of commands that can repeat.
#[derive(Debug, Args)]
pub(crate) struct RepeatArgs {
    /// Refresh every second, or at this interval, until interrupted
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "1s", value_parser = duration)]
    pub(crate) watch: Option<Duration>,
}

/// Calls `query` once. With `--watch`, calls it repeatedly until a signal arrives or nobody reads stdout any longer.
///
/// If no node responds, the command fails. With `--watch`, it prints the error instead and tries again after the interval.
pub(crate) async fn repeat(
    globals: &Globals,
    arguments: &RepeatArgs,
    mut query: impl AsyncFnMut(Output) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let Some(interval) = arguments.watch else {
        check_reachable(globals).await?;
        return query(Output::new(globals)).await;
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    crate::output::watchdog::start()?;
    let mut stdout_closed = pin!(stdout_closed());
    let output = Output::repeated(globals);
    loop {
        let query_and_sleep = async {
            let result = match check_reachable(globals).await {
                Ok(()) => query(output).await,
                Err(failure) => Err(failure),
            };
            match result {
                Err(failure) if failure.is_closed_pipe() => return Err(failure),
                Err(failure) if failure.exit == Exit::UNAVAILABLE => say!("palisade: {failure}"),
                Err(failure) => return Err(failure),
                Ok(_) => {}
            }
            tokio::time::sleep(interval).await;
            Ok(())
        };
        tokio::select! {
            result = query_and_sleep => match result {
                Err(failure) if failure.is_closed_pipe() => return Ok(Exit::OK),
                other => other?,
            },
            () = &mut stdout_closed => return Ok(Exit::OK),
            _ = terminate.recv() => return Ok(Exit::OK),
            _ = interrupt.recv() => return Ok(Exit::OK),
        }
    }
}
