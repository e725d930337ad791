//! Options that every command accepts.

pub(crate) mod files;
pub(crate) mod rule;
pub(crate) mod values;

use std::ffi::OsString;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Arg, ArgAction, Args, Command, ValueEnum};
use palisade_client::{Context, ContextError, ContextInUse};
use palisade_host::input;

pub(crate) use self::values::duration;
use self::values::without_names;

/// Options that every command accepts.
#[derive(Debug, Args)]
pub(crate) struct Globals {
    /// Context (node addresses and credentials) to use [default: the selected one]
    #[arg(
        long,
        global = true,
        value_name = "NAME|FILE",
        env = "PALISADE_CONTEXT",
        hide_env_values = true,
        help_heading = "Global options"
    )]
    context: Option<OsString>,
    /// Comma-separated node addresses (host:port); without --context, TLS is off
    #[arg(
        long,
        global = true,
        env = "PALISADE_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        help_heading = "Global options"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Output format; for many commands, the JSON matches the HTTP API
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, help_heading = "Global options")]
    pub(crate) output: Format,
    /// Give up if no node responds within this time; time spent waiting for a lock doesn't count
    #[arg(long, global = true, value_parser = duration, default_value = "10s", hide_short_help = true, help_heading = "Global options")]
    pub(crate) timeout: Duration,
    /// When to use colors; auto means on a terminal, unless NO_COLOR is set
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, hide_short_help = true, help_heading = "Global options")]
    pub(crate) color: Color,
    /// Hide progress messages; results and errors are still printed
    #[arg(short, long, global = true, conflicts_with = "verbose", help_heading = "Global options")]
    pub(crate) quiet: bool,
    /// Print log messages; -vv adds debug messages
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
        if let Some(private) = ContextInUse::of_tests() {
            return private;
        }
        let endpoints = without_names(&self.endpoints);
        let mut found = match self.named_context() {
            Some(path) if files::is_standard_stream(path) => {
                ContextInUse { context: context_from_stdin(path)?, path: None }
            }
            named => ContextInUse::find(named, &endpoints)?,
        };
        if !self.endpoints.is_empty() {
            found.context.endpoints = input::addresses(&endpoints, found.context.authority.is_some());
        }
        Ok(found)
    }
}

/// Returns the command as the user has typed it.
pub(crate) fn command_word<'a>(words: &'a [OsString], program: &Command) -> &'a str {
    let takes_value = |word: &str| {
        let is_named = |flag: &Arg| match word.strip_prefix("--") {
            Some(long) => flag.get_long() == Some(long),
            None => flag.get_short().is_some_and(|short| word.ends_with(short)),
        };
        word.starts_with('-')
            && program.get_arguments().any(|flag| is_named(flag) && flag.get_action().takes_values())
    };
    let mut pairs = words.windows(2).filter_map(|pair| pair[0].to_str().zip(pair[1].to_str()));
    pairs.find(|(before, word)| !word.starts_with('-') && !takes_value(before)).map_or("", |(_, word)| word)
}

/// A command asks for its context several times, but can read stdin only once.
fn context_from_stdin(path: &Path) -> Result<Context, ContextError> {
    static CONTEXT: OnceLock<Result<Context, ContextError>> = OnceLock::new();
    let unreadable =
        |error: std::io::Error| ContextError::Read { path: path.to_owned(), message: error.to_string() };
    CONTEXT.get_or_init(|| Context::parse(&files::read_text(path).map_err(unreadable)?, path)).clone()
}

/// Values of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable tables
    Table,
    /// Machine-readable JSON; many commands print the HTTP API's response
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
