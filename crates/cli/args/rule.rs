//! Applies one rule to the options of all commands: an empty variable is unset, and a value that can't be meant is an error
//! (docs/reference/input.md).
//!
//! Environment files, systemd units and YAML pass on text that a shell would have interpreted, such as quotes, comments and `$HOME`.
//! The parser of a number rejects such text, but that of a path or a name doesn't, so a node would start in a new, empty directory.
//! Call [`without_empty_variables`] before parsing, and [`check`] afterward.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use palisade_core::ids::{ClusterName, NodeName, is_invisible};
use palisade_host::tls::has_private_key;

/// The options that take any text: commands, requests, job keys, lock and client names, SQL names and connection strings.
pub(super) const FREE_TEXT: &str = "accept after body claim client-name command delete fence-also fence-command header lock metadata once \
                                    other-lock prefix read rejected-output restart role schedule value verify when write";
const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Returns the value of a variable, or `None` if it is unset, empty or blank. Compose passes an unset variable on as an empty one.
pub(crate) fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.as_encoded_bytes().trim_ascii().is_empty())
}

/// Makes a command and its subcommands treat empty variables as unset.
pub(crate) fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some() && variable(name).is_none();
    command
        .mut_args(|arg| if arg.get_env().is_some_and(is_empty) { arg.env(None) } else { arg })
        .mut_subcommands(without_empty_variables)
}

/// Fails for the first value that can't be meant. The error names the option, and the variable if the value comes from one.
pub(crate) fn check(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let inner = matches.subcommand().and_then(|(name, inner)| command.find_subcommand(name).zip(Some(inner)));
    // Hidden commands are help topics and helper processes. A helper inherits variables that its parent's flags have overridden.
    if inner.is_some_and(|(subcommand, _)| subcommand.is_hide_set()) {
        return Ok(());
    }
    command.get_arguments().try_for_each(|arg| check_argument(arg, matches))?;
    inner.map_or(Ok(()), |(subcommand, inner)| check(subcommand, inner))
}

fn check_argument(arg: &Arg, matches: &ArgMatches) -> Result<(), clap::Error> {
    let id = arg.get_id().as_str();
    // A data directory stores these names, however odd they are, and a node refuses to start with others.
    if matches!(id, "cluster" | "name") && has_data(matches) {
        return Ok(());
    }
    let Ok(Some(mut values)) = matches.try_get_raw(id) else { return Ok(()) };
    let Some(why) = values.find_map(|value| fault(arg, &value.to_string_lossy())) else { return Ok(()) };
    let option = arg.get_long().map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
    let source = arg.get_env().filter(|_| matches.value_source(id) == Some(ValueSource::EnvVariable));
    let source = source.map(|name| format!(" from the variable {}", name.display())).unwrap_or_default();
    Err(clap::Error::raw(ErrorKind::ValueValidation, format!("invalid value for {option}{source}: {why}\n")))
}

fn has_data(matches: &ArgMatches) -> bool {
    let directory = matches.try_get_one::<PathBuf>("data_dir").ok().flatten();
    directory.is_some_and(|directory| directory.join("snapshots").exists())
}

/// Explains why a value of this argument can't be meant. The text repeats the value unless it is a secret.
pub(super) fn fault(arg: &Arg, value: &str) -> Option<String> {
    if is_free_text(arg) {
        return None;
    }
    if is_secret(value) {
        return Some("it must name a file, but has that file's contents instead of a path".to_owned());
    }
    if value.is_empty() && has_type::<PathBuf>(arg) {
        return Some("the path is empty".to_owned());
    }
    let why = if keeps_blanks(arg) { mistake(value) } else { value.split_whitespace().find_map(mistake) }?;
    Some(format!("{value:?} {why}"))
}

/// Positional arguments other than paths are the user's command, or name something in the cluster byte for byte, such as a lock.
pub(super) fn is_free_text(arg: &Arg) -> bool {
    match arg.get_long() {
        Some(long) => FREE_TEXT.split(' ').any(|free| free == long),
        None => !has_type::<PathBuf>(arg),
    }
}

/// Returns whether blanks would become part of the value. In a list they separate items, and the parsers of numbers skip them.
pub(super) fn keeps_blanks(arg: &Arg) -> bool {
    let texts = [
        has_type::<PathBuf>,
        has_type::<String>,
        has_type::<OsString>,
        has_type::<NodeName>,
        has_type::<ClusterName>,
    ];
    arg.get_value_delimiter().is_none() && texts.iter().any(|has_type| has_type(arg))
}

pub(super) fn has_type<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Returns whether a value is the contents of a key or a context.
fn is_secret(text: &str) -> bool {
    has_private_key(text)
        || (text.contains('{') && ["\"secret\"", "\"token\""].iter().any(|field| text.contains(field)))
}

fn mistake(text: &str) -> Option<&'static str> {
    // A number sign before a digit is part of a name, as in `disk #2`.
    let is_comment = |word: &str| {
        word.strip_prefix('#').is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    let is_variable = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c));
    if text.contains(char::is_control) || text.trim_matches(is_invisible) != text {
        Some("contains a line break or another invisible character; remove it")
    } else if text.trim() != text {
        Some("begins or ends with a space; remove it")
    } else if text.starts_with(QUOTES) || (text.ends_with(QUOTES) && text.matches(QUOTES).count() == 1) {
        Some("includes quotes, which only a shell would strip; remove them")
    } else if text.split_whitespace().any(is_comment) {
        Some("includes a comment; move it to its own line")
    } else if text.starts_with('~') {
        Some("begins with ~, which only a shell would expand; write the full path")
    } else if text.split('$').skip(1).any(is_variable) || text.contains("{{") {
        Some("contains a variable that wasn't expanded; write its value instead")
    } else {
        None
    }
}
