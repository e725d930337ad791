//! Options that every command accepts, and the parser for durations.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use palisade_client::{ContextError, ContextInUse};

/// Options that every command accepts.
#[derive(Debug, Args)]
pub(crate) struct Globals {
    /// Context with the nodes and your access token [default: the selected one]
    #[arg(
        long,
        global = true,
        value_name = "NAME|FILE",
        env = "PALISADE_CONTEXT",
        hide_env_values = true,
        help_heading = "Global options"
    )]
    context: Option<OsString>,
    /// Addresses of the nodes, host:port, separated by commas; without --context, TLS is off
    #[arg(
        long,
        global = true,
        env = "PALISADE_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        help_heading = "Global options"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, help_heading = "Global options")]
    pub(crate) output: Format,
    /// Give up if no node responds within this time; waiting for a lock doesn't count
    #[arg(long, global = true, value_parser = duration, default_value = "10s", hide_short_help = true, help_heading = "Global options")]
    pub(crate) timeout: Duration,
    /// When to use colors; auto respects NO_COLOR
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, hide_short_help = true, help_heading = "Global options")]
    pub(crate) color: Color,
    /// Hide progress messages; results and errors are still printed
    #[arg(short, long, global = true, conflicts_with = "verbose", help_heading = "Global options")]
    pub(crate) quiet: bool,
    /// Print log messages as well; -vv prints debug messages
    #[arg(short, long, global = true, action = ArgAction::Count, hide_short_help = true, help_heading = "Global options")]
    pub(crate) verbose: u8,
}

impl Globals {
    /// Returns the value of `--context` or `PALISADE_CONTEXT`. An empty one counts as missing.
    pub(crate) fn named_context(&self) -> Option<&Path> {
        self.context.as_deref().filter(|named| !named.is_empty()).map(Path::new)
    }

    /// Reads the context that this command uses. With both `--context` and `--endpoints`, it returns that context, but with
    /// the endpoints of the flag. With only `--endpoints`, it returns a context without TLS and without an access token.
    pub(crate) fn context(&self) -> Result<ContextInUse, ContextError> {
        let mut found = ContextInUse::find(self.named_context(), &self.endpoints)?;
        if !self.endpoints.is_empty() {
            found.context.endpoints.clone_from(&self.endpoints);
        }
        Ok(found)
    }
}

/// Values of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Tables for people
    Table,
    /// JSON for programs; many commands print the response of the HTTP API
    Json,
}

/// Values of `--color`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// Only on a terminal
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// Parses a duration such as 500ms, 1.5m, 1m30s or 1d. Only 0 needs no unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let (mut total, mut rest) = (Duration::ZERO, text);
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_digit(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_digit).unwrap_or(tail.len()));
        let seconds = match unit {
            "ms" => 0.001,
            "s" => 1.0,
            "m" | "min" => 60.0,
            "h" => 3_600.0,
            "d" => 86_400.0,
            "" => return Err("a duration needs a unit, for example 500ms, 10s or 1m30s".to_owned()),
            other => return Err(format!("unknown unit {other:?}; use ms, s, m, h or d")),
        };
        let number: f64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
        let part = Duration::try_from_secs_f64(number * seconds).map_err(|error| error.to_string())?;
        total = total.checked_add(part).ok_or("the duration is too long")?;
        if tail.is_empty() {
            return Ok(total);
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_can_have_several_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5m"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1h2m3s"), Ok(Duration::from_secs(3_723)));
        assert_eq!(duration("0s"), Ok(Duration::ZERO));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
    }

    #[test]
    fn duration_without_number_or_unit_is_an_error() {
        for bad in ["", "10", "s", "1.2.3s", "10y", "-1s", "1m30", "1m s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
