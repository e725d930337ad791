//! Warns of environment variables that look like a misspelling of ours, and names those that cause an error.
//!
//! Other names with our prefix get no warning: users have their own, and Kubernetes sets `PALISADE_PORT` for a service `palisade`.

use std::collections::BTreeSet;

use crate::args::rule;
use crate::help::hints;
use crate::help::topics::ENVIRONMENT;

const PREFIX: &str = "PALISADE_";
/// The variables that `palisade lock` sets, besides those in [`ENVIRONMENT`].
const SET_FOR_COMMANDS: &str = "LOCK TOKEN SLOT HELD SEQUENCER_FILE SESSION SAFE_UNTIL_BOOTTIME_NS PREVIOUS_TOKEN PREVIOUS_ENDED \
                                CHECKPOINT_FILE PROGRESS_FILE LOST_FD IDEMPOTENCY_KEY FENCE_CLIENT SHARD_COUNT POSTGRES_HOLD";

/// Returns the variables through which a command learns of a lock that is held for it.
pub(crate) fn of_holds() -> impl Iterator<Item = String> {
    SET_FOR_COMMANDS.split_whitespace().chain(["SEQUENCER"]).map(|end| format!("{PREFIX}{end}"))
}

/// Names the variable whose value a parser of this command, or of one of its subcommands, has rejected.
pub(crate) fn name_source(error: clap::Error, command: Option<&clap::Command>) -> clap::Error {
    let subcommands = command.into_iter().flat_map(clap::Command::get_subcommands);
    subcommands.map(Some).fold(hints::with_variable(error, command), name_source)
}

/// Adds to an error of `palisade serve` which of the options that it mentions come from variables. The node knows only the options.
pub(crate) fn with_sources(message: &str) -> String {
    let is_flag = |option: &str| {
        std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(option))
    };
    let source = |option: &str| {
        let name = format!("{PREFIX}{}", option.strip_prefix("--")?.to_uppercase().replace('-', "_"));
        let is_source = rule::variable(&name).is_some() && !is_flag(option);
        is_source.then(|| format!("; {option} comes from the variable {name}"))
    };
    let words: BTreeSet<&str> = message.split(|c: char| !c.is_ascii_lowercase() && c != '-').collect();
    std::iter::once(message.to_owned()).chain(words.into_iter().filter_map(source)).collect()
}

pub(crate) fn warn_of_misspellings() {
    for (name, _) in std::env::vars_os() {
        if let Some((name, meant)) = name.to_str().and_then(|name| Some((name, meant_by(name)?))) {
            say!(
                "palisade: warning: the variable {} has no effect; did you mean {meant}?",
                name.escape_debug()
            );
        }
    }
}

/// Returns the variable that this name probably stands for. `None` if the name is right, or similar to none.
fn meant_by(name: &str) -> Option<String> {
    let upper = name.to_uppercase();
    if !upper.starts_with("PAL") {
        return None;
    }
    let read = ENVIRONMENT
        .split(|c: char| !c.is_ascii_uppercase() && c != '_')
        .filter_map(|word| word.strip_prefix(PREFIX));
    let known: Vec<String> =
        read.chain(SET_FOR_COMMANDS.split_whitespace()).map(|end| format!("{PREFIX}{end}")).collect();
    if known.iter().any(|known| known == name) {
        return None;
    }
    let bare =
        ["_FILE", "_PATH", "_DIR"].iter().find_map(|suffix| upper.strip_suffix(suffix)).unwrap_or(&upper);
    let distance = |known: &str| {
        strsim::damerau_levenshtein(known, &upper).min(strsim::damerau_levenshtein(known, bare))
    };
    // Short names differ from each other in few letters.
    let distance_max = if upper.len() <= PREFIX.len() + 5 { 1 } else { 2 };
    known.into_iter().min_by_key(|known| distance(known)).filter(|known| distance(known) <= distance_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_are_similar_to_ours_are_reported() {
        for (name, meant) in [
            ("PALISADE_ENDPOINT", "PALISADE_ENDPOINTS"),
            ("PALISADE_DATADIR", "PALISADE_DATA_DIR"),
            ("PALLISADE_CONTEXT", "PALISADE_CONTEXT"),
            ("palisade_join", "PALISADE_JOIN"),
            ("PALISADE_KEY_FILE", "PALISADE_KEY"),
        ] {
            assert_eq!(meant_by(name).as_deref(), Some(meant));
        }
        for name in [
            "PALISADE_JOIN",
            "PALISADE_LOST_FD",
            "PALISADE_PORT",
            "PALISADE_SERVICE_HOST",
            "PALISADE_BIN",
            "PATH",
        ] {
            assert_eq!(meant_by(name), None, "{name}");
        }
    }
}
