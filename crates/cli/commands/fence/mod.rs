//! `palisade fence`: protects tables in PostgreSQL, and prints the SQL or Lua of each store.

mod counts;
mod protect;
mod remove;
mod risks;
mod status;
mod stoppages;
mod target;

use std::io::Write;

use clap::{Args, Subcommand, ValueEnum};

use self::protect::ProtectArgs;
use self::remove::{UninstallArgs, UnprotectArgs};
use self::status::StatusArgs;
use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::postgres::SCHEMA;

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct FenceArgs {
    #[command(subcommand)]
    command: FenceCommand,
}

#[derive(Debug, Subcommand)]
enum FenceCommand {
    /// Make PostgreSQL tables reject writes without a current fencing token
    #[command(after_help = HELP)]
    Protect(ProtectArgs),
    /// Let PostgreSQL tables accept all writes again
    Unprotect(UnprotectArgs),
    /// Show protected tables, high-water marks and unsafe PostgreSQL settings
    #[command(
        after_help = "Exit codes: 0 no problems found, 1 a stale job could write, a job cannot start, or another writer is being rejected."
    )]
    Status(StatusArgs),
    /// Remove all protection, functions and high-water marks from PostgreSQL
    Uninstall(UninstallArgs),
    /// Print the SQL or Lua that sets up fencing in a data store
    Print {
        #[arg(value_enum)]
        store: Store,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Store {
    #[value(alias = "postgresql")]
    Postgres,
    #[value(alias = "mariadb")]
    Mysql,
    Sqlite,
    #[value(alias = "valkey")]
    Redis,
}

const HELP: &str = "\
Your application needs no changes: its connections receive the fencing token through PGOPTIONS, and triggers check it. \
palisade connects to the database in DATABASE_URL, or finds it the way psql does, using PGHOST, PGUSER, ~/.pgpass and so on.";

pub(crate) async fn run(globals: &Globals, arguments: &FenceArgs) -> Result<Exit, Failure> {
    match &arguments.command {
        FenceCommand::Protect(arguments) => protect::run(globals, arguments).await,
        FenceCommand::Unprotect(arguments) => remove::unprotect(globals, arguments).await,
        FenceCommand::Status(arguments) => status::run(globals, arguments).await,
        FenceCommand::Uninstall(arguments) => remove::uninstall(globals, arguments).await,
        FenceCommand::Print { store } => print(*store),
    }
}

fn print(store: Store) -> Result<Exit, Failure> {
    let text = match store {
        Store::Postgres => SCHEMA,
        Store::Mysql => include_str!("../../../fence/src/adapters/mysql.sql"),
        Store::Sqlite => include_str!("../../../fence/src/adapters/sqlite.sql"),
        Store::Redis => include_str!("../../../fence/src/adapters/redis.lua"),
    };
    std::io::stdout().lock().write_all(text.as_bytes())?;
    Ok(Exit::OK)
}

/// Returns a name from the database without characters that control a terminal.
fn shown(name: &str) -> String {
    name.replace(char::is_control, " ")
}
