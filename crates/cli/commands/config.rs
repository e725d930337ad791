//! `palisade config show`: the options that a command would use, and where each comes from. It needs no cluster.

use std::ffi::OsString;

use anyhow::Context;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, Subcommand};
use serde_json::{Value, json};

use crate::args::{Globals, command_word, rule};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::help::variables;
use crate::output::{Output, table};

/// `palisade config`
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show the options that a command would use
    Show(ShowArgs),
}

/// `palisade config show`
#[derive(Debug, Args)]
#[command(after_help = "Flags override environment variables, which override defaults.

Exit codes: 0 shown, 2 invalid command line.")]
pub(crate) struct ShowArgs {
    /// Show where each value comes from: flag, environment or default
    #[arg(long)]
    pub(crate) origin: bool,
    /// Command line to inspect, without the leading palisade; required arguments may be omitted
    #[arg(last = true, value_name = "COMMAND LINE")]
    pub(crate) line: Vec<OsString>,
}

/// An option of the command line.
struct Setting {
    name: String,
    values: Vec<String>,
    /// `flag`, `environment`, `default` or `not set`.
    origin: &'static str,
    /// The environment variable that sets this option, if there is one.
    variable: Option<String>,
}

pub(crate) fn run(globals: &Globals, command: &ConfigCommand, program: Command) -> Result<Exit, Failure> {
    let ConfigCommand::Show(arguments) = command;
    // If no command line follows `--`, parse that of `config show` itself, and show only its global options.
    let typed = if arguments.line.is_empty() {
        std::env::args_os().skip(1).collect()
    } else {
        arguments.line.clone()
    };
    let line: Vec<_> = std::iter::once(OsString::from("palisade")).chain(typed).collect();
    let matches = parse(&program, &line).map_err(|error| Failure::new(Exit::USAGE, error))?;
    // Find the innermost subcommand, such as `break` in `admin break`. Its matches include the global options.
    let (mut command, mut inner_matches) = (&program, &matches);
    while let Some((name, inner)) = inner_matches.subcommand() {
        command = command.find_subcommand(name).context("the parser returned an unknown command")?;
        inner_matches = inner;
    }
    let mut shown = settings(program.get_arguments().filter(|arg| arg.is_global_set()), inner_matches);
    if !arguments.line.is_empty() {
        shown.extend(settings(command.get_arguments().filter(|arg| !arg.is_global_set()), inner_matches));
    }
    let to_text = |_: Output| lines(&shown, arguments.origin);
    Output::new(globals).report("palisade.config/1", to_text, || to_json(&shown))?;
    Ok(Exit::OK)
}

/// Parses a command line that may lack required arguments. Fails for a value that the command would reject.
fn parse(program: &Command, line: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let parser = rule::without_empty_variables(program.clone());
    let matches = match parser.clone().try_get_matches_from(line) {
        Err(error) if matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue) => {
            return Err(variables::name_source(error, program.find_subcommand(command_word(line, program))));
        }
        Ok(_) | Err(_) => parser.ignore_errors(true).try_get_matches_from(line)?,
    };
    rule::check(program, &matches)?;
    Ok(matches)
}

fn settings<'a>(arguments: impl Iterator<Item = &'a Arg>, matches: &ArgMatches) -> Vec<Setting> {
    let known = arguments.filter(|arg| !matches!(arg.get_id().as_str(), "help" | "version"));
    let known = known.filter_map(|arg| {
        let id = arg.get_id().as_str();
        let raw = matches.try_get_raw(id).ok()?;
        let values = raw.into_iter().flatten().map(|value| value.to_string_lossy().into_owned()).collect();
        let origin = match matches.value_source(id) {
            Some(ValueSource::CommandLine) => "flag",
            Some(ValueSource::EnvVariable) => "environment",
            Some(ValueSource::DefaultValue) => "default",
            Some(_) | None => "not set",
        };
        let name = arg.get_long().map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
        let variable = arg.get_env().map(|name| name.to_string_lossy().into_owned());
        Some(Setting { name, values, origin, variable })
    });
    known.collect()
}

fn lines(settings: &[Setting], origin: bool) -> String {
    let rows = settings.iter().map(|setting| {
        let mut row = vec![setting.name.clone(), setting.values.join(",")];
        if origin {
            row.push(setting.origin.to_owned());
            row.push(setting.variable.clone().unwrap_or_else(|| "–".to_owned()));
        }
        row
    });
    let header: &[&str] =
        if origin { &["SETTING", "VALUE", "ORIGIN", "VARIABLE"] } else { &["SETTING", "VALUE"] };
    table(header, rows)
}

fn to_json(settings: &[Setting]) -> Value {
    let settings = settings.iter().map(|setting| {
        json!({
            "name": setting.name,
            "values": setting.values,
            "origin": setting.origin,
            "variable": setting.variable,
        })
    });
    json!({ "settings": settings.collect::<Vec<_>>() })
}
