//! Options that `palisade lock` and `palisade elect` have in common.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

use crate::args::duration;
use crate::exit::Exit;
use crate::running::postgres::FenceArg;

/// Exit codes, for the short help.
pub(crate) const EXIT_CODES: &str = "\
Exit codes: the command's own, or 123 lock lost, 124 not acquired in time, 125 palisade failed, 126 command not executable, \
127 command not found, 128+n command killed by signal n";

/// Options of `palisade lock` and `palisade elect`.
#[derive(Debug, Args)]
pub(crate) struct RunLockedArgs {
    /// Give up after this long, such as 30, 30s or 1m30s; 0 means don't wait [default: wait forever]
    ///
    /// With this option, palisade also keeps waiting while the cluster is down.
    #[arg(short, long, value_name = "DURATION", value_parser = wait_limit, conflicts_with = "nonblock")]
    pub(crate) wait: Option<Duration>,
    /// Fail immediately if the lock is not free
    #[arg(short, long, aliases = ["nb", "nonblocking"])]
    pub(crate) nonblock: bool,
    /// Exit code to return if the lock isn't acquired in time
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = Exit::NOT_ACQUIRED.code(), hide_short_help = true, value_parser = crate::args::values::count::<u8>)]
    pub(crate) conflict_exit_code: u8,
    /// Lease TTL; an outage longer than about half of it can cost the lock (2s to 24h)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "10s")]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) database: FenceArg,
    /// After a crash, keep the lock unavailable for this long (0s to 60s) [default: the cluster setting]
    ///
    /// If your resource doesn't check fencing tokens, set this to at least --kill-after. Otherwise, the next holder can start
    /// while the old command is still shutting down.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) lock_delay: Option<Duration>,
    /// Resources that check fencing tokens; the lock-delay ends early once all of them confirm that they reject this holder's
    /// token
    ///
    /// List every resource that the lock protects, separated by commas.
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',', hide_short_help = true)]
    pub(crate) fenced_by: Vec<String>,
    /// Shell command that stops the earlier holder named in $PALISADE_FENCE_CLIENT; if it fails, your command doesn't start
    ///
    /// It runs once for each earlier holder that may still be running. The first time the lock is used, it runs with an empty
    /// name.
    #[arg(
        long,
        value_name = "TEXT",
        value_parser = OsStringValueParser::new().try_map(script),
        requires = "job",
        conflicts_with = "foreground",
        hide_short_help = true,
        help_heading = "Command"
    )]
    pub(crate) fence_command: Option<OsString>,
    /// Treat --fence-command as failed if it takes longer than this
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s", requires = "fence_command", hide_short_help = true, help_heading = "Command")]
    pub(crate) fence_timeout: Duration,
    /// Stop the command after this long (1s to 30d) [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration, hide_short_help = true, help_heading = "Command")]
    pub(crate) hold_max: Option<Duration>,
    /// Stop the command if it hasn't touched $PALISADE_PROGRESS_FILE for this long [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "job", hide_short_help = true, help_heading = "Command")]
    pub(crate) progress_timeout: Option<Duration>,
    /// Time between SIGTERM and SIGKILL when stopping the command
    ///
    /// With `lock`, processes that outlive the command also have this long to finish before they are stopped.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s", hide_short_help = true, help_heading = "Command")]
    pub(crate) kill_after: Duration,
    /// Send SIGTERM and other signals only to the command's main process, so that it can let its workers finish
    ///
    /// The other processes receive SIGTERM once it exits. If the lock is lost, all of them receive SIGKILL after --kill-after.
    #[arg(long, hide_short_help = true, help_heading = "Command")]
    pub(crate) signal_first_only: bool,
    /// Run the command in palisade's own process group; palisade then doesn't stop the command's child processes
    #[arg(long, hide_short_help = true, help_heading = "Command")]
    pub(crate) foreground: bool,
    /// Name to show as the holder [default: host name and process ID]
    #[arg(long, value_name = "NAME", env = "PALISADE_CLIENT_NAME", hide_short_help = true)]
    pub(crate) client_name: Option<String>,
}

/// Parses a duration. A plain number means seconds, as in `flock -w 30`.
fn seconds_or_duration(text: &str) -> Result<Duration, String> {
    crate::args::values::count(text).map(Duration::from_secs).or_else(|_| match text.trim().parse() {
        Ok(seconds) if seconds >= 0.0 => {
            Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
        }
        _ => duration(text),
    })
}

/// An empty script would succeed without stopping anybody.
fn script(text: OsString) -> Result<OsString, &'static str> {
    if text.as_encoded_bytes().trim_ascii().is_empty() { Err("the command is empty") } else { Ok(text) }
}

fn wait_limit(text: &str) -> Result<Duration, String> {
    let wait = seconds_or_duration(text)?;
    if wait > Duration::from_millis(palisade_core::limits::WAIT_MAX.0) {
        return Err("it must be at most 24h; to wait forever, leave it out".to_owned());
    }
    Ok(wait)
}
