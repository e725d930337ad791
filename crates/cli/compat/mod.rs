//! Keeps the command lines of the release 6f68d71 working (crates/migrate/README.md).
//!
//! The earlier names are added to the parser here, so the commands and the help know only today's names.

pub(crate) mod json;
pub(crate) mod names;
pub(crate) mod storage;

use std::ffi::OsString;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, ValueEnum};
use palisade_proto::compat::{current_error_name, current_setting_name};

use self::names::{FLAGS, VARIABLES};
use crate::args::Format;

const JSON_V1: &str = "json-v1";

/// The workloads that `palisade bench` no longer has, and what replaces them in a clone of the repository.
const MOVED_WORKLOADS: [(&str, &str); 5] = [
    ("keepalive", "benches/peers/compare"),
    ("failover", "benches/peers/compare"),
    ("overload", "cargo bench --bench cluster -- overload"),
    ("soak", "cargo bench --bench cluster -- soak"),
    ("scale", "cargo bench --bench cluster -- scale"),
];
const MOVED_BENCH_FLAGS: &str =
    "--sessions --locks --hold --stale --signed --warmup --rounds --csv --svg --data-dir";

/// Adds the earlier names of commands, flags and variables.
pub(crate) fn add_names(program: Command) -> Command {
    let program = FLAGS.iter().fold(program, |program, (path, current, earlier)| {
        change_flag(program, path, current, &|flag| flag.alias(*earlier))
    });
    let is_set = |name| std::env::var_os(name).is_some();
    let set = VARIABLES.iter().filter(|(_, current, earlier)| is_set(earlier) && !is_set(current));
    let program = set.fold(program, |program, (flag, _, earlier)| {
        change_flag(program, "serve", flag, &|flag| flag.env(earlier))
    });
    let formats = Format::value_variants().iter().filter_map(Format::to_possible_value);
    let formats = PossibleValuesParser::new(formats.chain([PossibleValue::new(JSON_V1).hide(true)]))
        .try_map(|name| if name == JSON_V1 { Ok(Format::Json) } else { Format::from_str(&name, false) });
    let program = change_flag(program, "", "output", &|flag| flag.value_parser(formats.clone()));
    let ignored =
        Arg::new("rejections-kept").long("rejections-kept").env("PALISADE_REJECTIONS_KEPT").hide(true);
    program
        .mut_subcommand("serve", |serve| serve.arg(ignored))
        .mut_subcommand("incidents", |incidents| incidents.alias("audit"))
}

/// Unlike `mut_arg`, this keeps the order of the flags in the help.
fn change_flag(command: Command, path: &str, long: &str, change: &dyn Fn(Arg) -> Arg) -> Command {
    if path.is_empty() {
        return command.mut_args(|flag| if flag.get_long() == Some(long) { change(flag) } else { flag });
    }
    let (name, rest) = path.split_once(' ').unwrap_or((path, ""));
    command.mut_subcommands(|inner| {
        if inner.get_name() == name { change_flag(inner, rest, long, change) } else { inner }
    })
}

/// Replaces the earlier names among the values of a command line. Fails for what no longer exists.
pub(crate) fn translate(words: &[OsString], program: &Command) -> Result<Vec<OsString>, clap::Error> {
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    let command = command_word(words, program);
    let mut translated = Vec::new();
    for word in words {
        let Some(text) = word.to_str() else {
            translated.push(word.clone());
            continue;
        };
        let (name, value) = text.split_at(text.find('=').unwrap_or(text.len()));
        let name = match command {
            "explain" => current_error_name(name).unwrap_or(name),
            "admin" if has("settings") && !value.is_empty() => match current_setting_name(name) {
                Some(name) if text != "cluster_version=2" => name,
                _ => {
                    say!("palisade: warning: {text} no longer has an effect");
                    continue;
                }
            },
            "bench" if has("contend") && name == "--sessions" => "--tasks",
            "bench" if has("grant") && name == "--sessions" => "--connections",
            "bench" => check_bench(name).map(|()| name)?,
            _ => name,
        };
        translated.push(format!("{name}{value}").into());
    }
    Ok(translated)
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

fn check_bench(word: &str) -> Result<(), clap::Error> {
    let text = if let Some((_, replacement)) = MOVED_WORKLOADS.iter().find(|(name, _)| *name == word) {
        format!(
            "the workload {word} has moved out of `palisade bench`; in a clone of the repository, run: {replacement}"
        )
    } else if MOVED_BENCH_FLAGS.split(' ').any(|flag| flag == word) {
        format!(
            "`palisade bench` no longer has {word}; use --tasks, --duration and -o json, or benches/peers/compare in a clone of the \
             repository"
        )
    } else {
        return Ok(());
    };
    Err(clap::Error::raw(ErrorKind::UnknownArgument, format!("{text} (see docs/operate/upgrade.md)\n")))
}

/// Acts on the parsed command line. `words` are those before `translate`.
pub(crate) fn apply(matches: &ArgMatches, words: &[OsString], program: &Command) {
    if matches.subcommand_matches("serve").is_some_and(|serve| serve.contains_id("rejections-kept")) {
        say!("palisade: warning: --rejections-kept and PALISADE_REJECTIONS_KEPT no longer have an effect");
    }
    // Only the earlier release had the command `audit`, so its JSON is that of the earlier release.
    let is_named = matches.get_raw("output").into_iter().flatten().any(|format| format == JSON_V1);
    if is_named || command_word(words, program) == "audit" {
        json::select(matches);
    }
}
