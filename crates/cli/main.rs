//! The `palisade` program: parses the arguments, runs the command, and returns its exit code.
//!
//! `Command` lists the commands, and the module `commands` implements them. `running::child` manages the process that
//! `palisade lock` starts.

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
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use args::{Globals, values};
use commands::access::AccessArgs;
use commands::admin::AdminCommand;
use commands::backup::BackupArgs;
use commands::bench::BenchArgs;
use commands::bucket::BucketArgs;
use commands::check::CheckArgs;
use commands::completions::CompletionsArgs;
use commands::config::ConfigCommand;
use commands::conform::ConformArgs;
use commands::context::ContextArgs;
use commands::demo::{DemoArgs, DemoWorkerArgs};
use commands::dev::DevArgs;
use commands::drill::DrillArgs;
use commands::elect::ElectArgs;
use commands::explain::ExplainArgs;
use commands::fence::FenceArgs;
use commands::history::HistoryArgs;
use commands::incidents::IncidentsArgs;
use commands::jobs::JobsArgs;
use commands::key::KeyCommand;
use commands::lock::LockArgs;
use commands::locks::LocksArgs;
use commands::man::ManArgs;
use commands::restore::RestoreArgs;
use commands::serve::ServeArgs;
use commands::sessions::SessionsArgs;
use commands::shards::ShardsArgs;
use commands::status::StatusArgs;
use commands::top::TopArgs;
use commands::watch::WatchArgs;
use commands::who::WhoArgs;
use commands::why::WhyArgs;
use exit::Exit;
use help::{topics, variables};
use output::{json_log, stderr};
use running::child::{self, ExecChildArgs};
use running::locked;
use startup::{dispatch, logging};

/// A node makes many small allocations. This allocator gives 8 % more acquisitions per second than the default one, but needs
/// more memory (measured with `benches/peers/compare` and 64 tasks).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A distributed lock service with fencing tokens
#[derive(Debug, Parser)]
#[command(
    name = "palisade",
    version = env!("BUILD_VERSION"),
    max_term_width = help::WIDTH,
    arg_required_else_help = true,
    after_help = "New to Palisade? Start with docs/quickstart.md.\n\n\
                  Topics: palisade help fencing | exit-codes | environment | lost-quorum"
)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster node
    Serve(ServeArgs),
    /// Create or rotate the cluster key
    #[command(subcommand)]
    Key(KeyCommand),
    /// Start a three-node test cluster in this process
    Dev(DevArgs),
    /// Show how fencing stops a frozen holder from corrupting data
    Demo(DemoArgs),
    /// Run a command while holding one or more locks
    Lock(LockArgs),
    /// Run a command as the elected leader, or show the current leader
    Elect(ElectArgs),
    /// Distribute shards across machines and run a command for each
    Shards(ShardsArgs),
    /// Fence PostgreSQL tables, or print a store's fencing SQL or Lua
    Fence(FenceArgs),
    /// Show or clean up the runs that lock --publish writes to S3
    Bucket(BucketArgs),
    /// Verify by RPC that a holder's sequencer is still current
    Check(CheckArgs),
    /// Show cluster and node health
    Status(StatusArgs),
    /// Diagnose cluster and host problems, and suggest fixes
    #[command(after_help = commands::doctor::HELP)]
    Doctor,
    /// List locks
    Locks(LocksArgs),
    /// List jobs, with failed and late ones first
    Jobs(JobsArgs),
    /// Show a lock's holder, wait queue and previous holder
    Who(WhoArgs),
    /// Explain why a lock is unavailable
    Why(WhyArgs),
    /// Print lock events as they happen
    Watch(WatchArgs),
    /// List a lock's previous holders
    History(HistoryArgs),
    /// List locks that were lost instead of released
    Incidents(IncidentsArgs),
    /// List sessions
    Sessions(SessionsArgs),
    /// Show a live view of the cluster and its busiest locks
    Top(TopArgs),
    /// Show the current settings and their sources
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Create, select and show contexts (connection settings)
    Context(ContextArgs),
    /// Generate man pages
    Man(ManArgs),
    /// Generate a shell completion script
    Completions(CompletionsArgs),
    /// Explain an error name or exit code
    Explain(ExplainArgs),
    /// Benchmark throughput and latency, and verify the grants
    Bench(BenchArgs),
    /// Test whether a service rejects stale and forged tokens
    Conform(ConformArgs),
    /// Freeze a command and check that its late write is rejected
    Drill(DrillArgs),
    /// Manage principals, access tokens and permissions
    Access(AccessArgs),
    /// Manage locks, sessions, nodes and cluster settings
    #[command(subcommand)]
    Admin(AdminCommand),
    /// Save settings, principals, checkpoints, jobs and history
    Backup(BackupArgs),
    /// Restore a backup into a running cluster
    Restore(RestoreArgs),
    /// What to do if most nodes have lost their disks
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::LOST_QUORUM)]
    LostQuorum,
    /// What a fencing token is for
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::FENCING)]
    Fencing,
    /// Exit codes for all commands
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::EXIT_CODES)]
    ExitCodes,
    /// Environment variables that palisade reads and sets
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::ENVIRONMENT)]
    Environment,
    /// Run a demo worker
    #[command(hide = true)]
    DemoWorker(DemoWorkerArgs),
    /// Execute a command so that the kernel kills it when its parent dies (used by `palisade lock`)
    #[command(hide = true)]
    ExecChild(ExecChildArgs),
}

impl Command {
    /// Returns whether the command holds locks or runs nodes, so that it can't wait for the reader of its messages.
    fn must_not_block(&self) -> bool {
        let runs_nodes = matches!(self, Self::Serve(_) | Self::Dev(_) | Self::Demo(_) | Self::DemoWorker(_));
        runs_nodes
            || matches!(
                self,
                Self::Lock(_)
                    | Self::Elect(_)
                    | Self::Shards(_)
                    | Self::Drill(_)
                    | Self::Conform(_)
                    | Self::Bench(_)
            )
    }
}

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
    let mut program = values::allow_negative_numbers(help::for_terminal(Cli::command()));
    let command = args::command_word(&words, &program);
    if command == "serve" {
        json_log::select(&words);
        program = commands::serve::variables::without_unusable(program, &words);
    }
    if !words.iter().any(|word| word == "--") {
        program = program.mut_subcommand("lock", commands::lock::without_separator);
    }
    let matches = program.try_get_matches_from_mut(&words).map_err(|error| {
        help::hints::with_variable(help::hints::with_hint(error, command), program.find_subcommand(command))
    })?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut program))?;
    // Ignore PALISADE_ENDPOINTS if it is empty, or if `--context` or PALISADE_CONTEXT names a context. The endpoints of such a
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
    fn environment_page_lists_every_variable() {
        let mut program = Cli::command();
        program.build();
        let commands = std::iter::once(&program)
            .chain(program.get_subcommands().filter(|command| !command.is_hide_set()));
        for argument in commands.flat_map(clap::Command::get_arguments) {
            if let Some(variable) = argument.get_env().and_then(|name| name.to_str()) {
                assert!(topics::ENVIRONMENT.contains(variable), "{variable}");
            }
        }
    }
}
