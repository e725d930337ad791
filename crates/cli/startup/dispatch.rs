//! Runs the command that the user has named.

use std::time::Duration;

use clap::CommandFactory;

use super::command_line::{Cli, Command};
use crate::commands;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::help::{self, topics};
use crate::running::child;

/// Time for blocking work after the command has ended. A look-up in DNS can't be cancelled, and its server may never answer.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

/// Runs the command on the main thread. `palisade lock` needs this thread: the kernel kills its child process when the thread
/// that started the child ends, and only the main thread is sure to live as long as this process.
pub(crate) fn run(cli: &Cli) -> Result<Exit, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(dispatch(cli));
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    result
}

async fn dispatch(cli: &Cli) -> Result<Exit, Failure> {
    if matches!(cli.command, Command::Lock(_) | Command::Elect(_) | Command::Shards(_) | Command::Drill(_)) {
        child::adopt_orphans()?;
    }
    match &cli.command {
        Command::Serve(arguments) => commands::serve::run(arguments).await,
        Command::Init(arguments) => commands::init::run(&cli.globals, arguments).await,
        Command::Key(command) => commands::key::run(&cli.globals, command).await,
        Command::Dev(arguments) => commands::dev::run(arguments).await,
        Command::Lock(arguments) => commands::lock::run(&cli.globals, arguments).await,
        Command::Elect(arguments) => commands::elect::run(&cli.globals, arguments).await,
        Command::Shards(arguments) => commands::shards::run(&cli.globals, arguments).await,
        Command::Fence(arguments) => commands::fence::run(&cli.globals, arguments).await,
        Command::Bucket(arguments) => commands::bucket::run(&cli.globals, arguments).await,
        Command::Access(arguments) => commands::access::run(&cli.globals, arguments).await,
        Command::Admin(command) => commands::admin::run(&cli.globals, command).await,
        Command::Check(arguments) => commands::check::run(&cli.globals, arguments).await,
        Command::Status(arguments) => commands::status::run(&cli.globals, arguments).await,
        Command::Doctor => commands::doctor::run(&cli.globals).await,
        Command::Locks(arguments) => commands::locks::run(&cli.globals, arguments).await,
        Command::Jobs(arguments) => commands::jobs::run(&cli.globals, arguments).await,
        Command::Who(arguments) => commands::who::run(&cli.globals, arguments).await,
        Command::Why(arguments) => commands::why::run(&cli.globals, arguments).await,
        Command::Watch(arguments) => commands::watch::run(&cli.globals, arguments).await,
        Command::History(arguments) => commands::history::run(&cli.globals, arguments).await,
        Command::Incidents(arguments) => commands::incidents::run(&cli.globals, arguments).await,
        Command::Demo(arguments) => commands::demo::run(&cli.globals, arguments).await,
        Command::DemoWorker(arguments) => commands::demo::run_worker(&cli.globals, arguments).await,
        Command::Sessions(arguments) => commands::sessions::run(&cli.globals, arguments).await,
        Command::Top(arguments) => commands::top::run(&cli.globals, arguments).await,
        Command::Config(command) => commands::config::run(&cli.globals, command, Cli::command()),
        Command::Context(arguments) => commands::context::run(&cli.globals, arguments).await,
        Command::Man(arguments) => commands::man::run(arguments, help::for_man_pages(Cli::command())),
        Command::Completions(arguments) => commands::completions::run(arguments, Cli::command()),
        Command::Backup(arguments) => commands::backup::run(&cli.globals, arguments).await,
        Command::Restore(arguments) => commands::restore::run(&cli.globals, arguments).await,
        Command::LostQuorum => topics::show(topics::LOST_QUORUM),
        Command::Fencing => topics::show(topics::FENCING),
        Command::ExitCodes => topics::show(topics::EXIT_CODES),
        Command::Environment => topics::show(topics::ENVIRONMENT),
        Command::Explain(arguments) => commands::explain::run(&cli.globals, arguments),
        Command::Bench(arguments) => commands::bench::run(&cli.globals, arguments).await,
        Command::Conform(arguments) => commands::conform::run(&cli.globals, arguments).await,
        Command::Drill(arguments) => commands::drill::run(&cli.globals, arguments).await,
        // `main` has already handled this command, which needs neither logging nor a runtime.
        Command::ExecChild(arguments) => Ok(child::exec(arguments)),
    }
}
