//! The `palisade` program: parses the arguments, runs the command, and returns its exit code.
//!
//! `startup::command_line` lists the commands, and the module `commands` implements them. `running::child` manages the
//! process that `palisade lock` starts.

// `println!` and `eprintln!` panic if the output is closed. In `palisade lock`, such a panic would release the lock while the
// command is still running. Use `say!` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
mod output;

mod args;
mod backups;
mod cluster;
mod commands;
mod display;
mod exit;
mod help;
mod running;
mod startup;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};

use args::{rule, values};
use exit::Exit;
use help::variables;
use output::{json_log, stderr};
use running::{child, locked};
use startup::command_line::{Cli, Command};
use startup::{dispatch, logging};

/// A node makes many small allocations. This allocator gives 8 % more acquisitions per second than the default one, but needs
/// more memory (measured with `benches/peers/compare` and 64 tasks).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Writes the queued messages when `main` ends, also after a panic.
struct FlushStderr;

impl Drop for FlushStderr {
    fn drop(&mut self) {
        stderr::flush();
    }
}

fn main() -> ExitCode {
    let _flush = FlushStderr;
    let cli = match parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(error) => {
            variables::warn_of_misspellings();
            return usage(&error).into();
        }
    };
    if let Command::ExecChild(arguments) = &cli.command {
        return child::exec(arguments).into();
    }
    if cli.command.must_not_block() {
        stderr::start_queue();
    }
    logging::start(&cli);
    variables::warn_of_misspellings();
    if matches!(cli.command, Command::Serve(_)) {
        commands::serve::prepare_process();
    }
    let result = dispatch::run(&cli);
    let runs_command = match &cli.command {
        Command::Lock(_) | Command::Shards(_) => true,
        Command::Elect(arguments) => !arguments.observe,
        Command::Dev(arguments) => !arguments.command.is_empty(),
        _ => false,
    };
    if runs_command && matches!(result, Ok(Exit::INTERRUPTED)) && std::io::stdin().is_terminal() {
        // After Ctrl-C, a shell script stops only if this process dies of SIGINT. An exit code isn't enough.
        stderr::flush();
        child::die_of_sigint();
    }
    match result {
        Ok(exit) => exit,
        Err(failure) if !runs_command && failure.is_closed_pipe() => Exit::OK,
        Err(failure) => {
            say!("palisade: {failure}");
            if runs_command { Exit::FAILED } else { failure.exit }
        }
    }
    .into()
}

/// Parses the command line. The syntax of `palisade lock` depends on whether it contains `--`.
fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let program = rule::without_empty_variables(help::for_terminal(Cli::command()));
    let mut program = values::allow_negative_numbers(program);
    let command = args::command_word(&words, &program);
    if command == "serve" {
        json_log::select(&words);
    }
    if !words.iter().any(|word| word == "--") {
        program = program.mut_subcommand("lock", commands::lock::without_separator);
    }
    let matches = program.try_get_matches_from_mut(&words).map_err(|error| {
        variables::name_source(help::hints::with_hint(error, command), program.find_subcommand(command))
    })?;
    rule::check(&program, &matches)?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut program))?;
    // Ignore PALISADE_ENDPOINTS if it lists nothing, or if `--context` or PALISADE_CONTEXT names a context. The endpoints of such a
    // context can be replaced only by the flag `--endpoints`.
    let ignore_variable = cli.globals.named_context().is_some()
        || cli.globals.endpoints.iter().all(|item| item.trim().is_empty());
    if ignore_variable && matches.value_source("endpoints") == Some(ValueSource::EnvVariable) {
        cli.globals.endpoints.clear();
    }
    Ok(cli)
}

/// Prints a usage error or the help, and returns the exit code. `lock`, `elect` and `shards` exit with 125, because 2
/// could be mistaken for the exit code of their command.
fn usage(error: &clap::Error) -> Exit {
    if json_log::is_selected() && error.use_stderr() {
        say!("{}", error.to_string().trim_start_matches("error: "));
    } else {
        // There is nobody to report to if the output is closed.
        let _ = error.print();
    }
    let program = Cli::command();
    let subcommand = std::env::args_os().skip(1).find(|word| program.find_subcommand(word).is_some());
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Exit::OK,
        _ if subcommand.as_ref().is_some_and(|name| name == "lock") => {
            // The shell replaces the stars of a schedule without quotes by file names, which can look like commands.
            let hint = locked::names::hint(&std::env::args_os().collect::<Vec<_>>());
            if let Some(hint) = hint.filter(|_| !error.to_string().contains("for '--schedule")) {
                say!("palisade: {hint}");
            }
            Exit::FAILED
        }
        _ if subcommand.is_some_and(|name| name == "elect" || name == "shards") => Exit::FAILED,
        _ => Exit::USAGE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(words: &[&str]) -> Result<commands::lock::LockArgs, clap::Error> {
        let words = ["palisade", "lock"].iter().chain(words).map(OsString::from).collect();
        match parse(words)?.command {
            Command::Lock(lock) => Ok(lock),
            other => panic!("not a lock command: {other:?}"),
        }
    }

    #[test]
    fn definition_of_the_arguments_is_consistent() {
        Cli::command().debug_assert();
        Cli::command().mut_subcommand("lock", commands::lock::without_separator).debug_assert();
    }

    #[test]
    fn words_after_the_separator_are_the_command() {
        let parsed = lock(&["nightly", "-n", "--", "sh", "-c", "exit 3", "--", "x"]).unwrap();
        assert_eq!(parsed.command, ["sh", "-c", "exit 3", "--", "x"]);
        assert!(parsed.run.nonblock);
        assert_eq!(lock(&["a", "b", "--", "true"]).unwrap().names, ["a", "b"]);
        assert!(lock(&["nightly", "-n", "-w", "1s", "--", "true"]).is_err());
    }

    #[test]
    fn second_word_starts_the_command_without_a_separator() {
        let parsed = lock(&["nightly", "-n", "rsync", "-n", "a", "b"]).unwrap();
        assert_eq!((parsed.names, parsed.run.nonblock), (vec!["nightly".to_owned()], true));
        assert_eq!(parsed.command, ["rsync", "-n", "a", "b"]);
        assert!(lock(&["nightly"]).unwrap().command.is_empty());
    }

    #[test]
    fn a_stray_character_is_an_error_at_every_level() {
        for (line, option) in [
            ("--context ~/a.json status", "--context"),
            ("status --endpoints 'a:1,b:1'", "--endpoints"),
            ("serve --name n1 --join a:1 --data-dir $STATE/data", "--data-dir"),
            ("serve --name n1 --join a:1 --data-dir data --key=", "--key"),
            ("key new \"cluster.key\"", "FILE"),
        ] {
            let words = ["palisade"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
            let error = parse(words).unwrap_err().to_string();
            assert!(error.contains(&format!("invalid value for {option}: ")), "{line}: {error}");
        }
    }

    #[test]
    fn a_wait_above_the_limit_is_refused() {
        assert!(lock(&["a", "--wait", "36h"]).unwrap_err().to_string().contains("at most 24h"));
    }

    #[test]
    fn free_text_stays_as_it_is() {
        let text = "'$HOME' # text\n";
        let parsed = lock(&["~/a ", "--metadata", text, "--", "echo", text]).unwrap();
        assert_eq!([&parsed.names[0], &parsed.metadata], ["~/a ", text]);
        assert_eq!(parsed.command, ["echo", text]);
    }

    #[test]
    fn environment_page_lists_every_variable() {
        let mut program = Cli::command();
        program.build();
        let commands = std::iter::once(&program)
            .chain(program.get_subcommands().filter(|command| !command.is_hide_set()));
        for argument in commands.flat_map(clap::Command::get_arguments) {
            if let Some(variable) = argument.get_env().and_then(|name| name.to_str()) {
                assert!(help::topics::ENVIRONMENT.contains(variable), "{variable}");
            }
        }
    }
}
