//! Ignores an unusable value in some environment variables of `palisade serve`, with a warning. docs/reference/server.md lists them.

use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, Command};
use palisade_server::Timing;

const TIMING: [&str; 3] = ["heartbeat", "election_min", "election_max"];
const OTHERS: [&str; 8] = [
    "log_format",
    "replace_after",
    "snapshot_catchup_entries",
    "snapshot_count",
    "tokens_above",
    "watch_buffer",
    "watch_history",
    "watches_max",
];

/// Returns the parser for the command line `words`, without the variables that would keep the node from starting.
pub(crate) fn without_unusable(program: Command, words: &[OsString]) -> Command {
    let program = ignore(program, &|option| {
        let id = option.get_id().as_str();
        let value =
            std::env::var_os(option.get_env()?).filter(|_| TIMING.contains(&id) || OTHERS.contains(&id))?;
        why_invalid(option, &value)
    });
    let Some((why, from_variables)) = timing_conflict(&program, words) else { return program };
    // The timeouts only make sense together, so none of their variables stays.
    ignore(program, &|option| from_variables.contains(&option.get_id().as_str()).then(|| why.to_owned()))
}

/// Removes the variable of each option for which `reason` returns one, and warns of it.
fn ignore(program: Command, reason: &dyn Fn(&Arg) -> Option<String>) -> Command {
    let check = |option: Arg| {
        let Some((why, name)) = reason(&option).zip(option.get_env()) else { return option };
        let value = std::env::var_os(name).unwrap_or_default();
        say!("palisade: warning: ignoring {}={value:?}: {why}", name.display());
        option.env(None)
    };
    program.mut_subcommand("serve", |serve| serve.mut_args(check))
}

fn why_invalid(option: &Arg, value: &OsStr) -> Option<String> {
    if value.as_encoded_bytes().trim_ascii().is_empty() {
        return Some("it is empty".to_owned());
    }
    let alone = Command::new("serve")
        .no_binary_name(true)
        .arg(Arg::new("value").value_parser(option.get_value_parser().clone()));
    let error = alone.try_get_matches_from([OsStr::new("--"), value]).err()?;
    Some(error.source().map_or_else(|| error.kind().to_string(), ToString::to_string))
}

/// Returns what is wrong with the timeouts, and which of them come from variables.
fn timing_conflict(program: &Command, words: &[OsString]) -> Option<(&'static str, Vec<&'static str>)> {
    let matches = program.clone().ignore_errors(true).try_get_matches_from(words).ok()?;
    let serve = matches.subcommand_matches("serve")?;
    let [heartbeat, election_min, election_max] = TIMING.map(|id| serve.get_one::<Duration>(id).copied());
    let timing = Timing { heartbeat: heartbeat?, election_min: election_min?, election_max: election_max? };
    let from_variables =
        TIMING.into_iter().filter(|id| serve.value_source(id) == Some(ValueSource::EnvVariable));
    Some((timing.check().err()?, from_variables.collect()))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn every_option_has_the_variable_of_its_name() {
        let program = crate::Cli::command();
        for option in program.find_subcommand("serve").unwrap().get_arguments() {
            let expected =
                format!("PALISADE_{}", option.get_long().unwrap().to_uppercase().replace('-', "_"));
            assert_eq!(option.get_env(), Some(expected.as_ref()));
        }
    }
}
