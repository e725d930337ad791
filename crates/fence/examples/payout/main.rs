//! An example of fencing in PostgreSQL: a worker that holds a lock, and pays each debt in the database exactly once.
//!
//! Start `palisade dev` first, and create a database. `setup` adds two debts:
//!
//! ```text
//! export DATABASE_URL='host=/var/run/postgresql user=postgres dbname=payouts'
//! cargo run -p palisade-fence --features examples --example payout -- setup --lock payouts
//! cargo run -p palisade-fence --features examples --example payout -- run --lock payouts --bank /tmp/bank.txt
//! ```
//!
//! Each transaction checks the token. The bank can't do that, so each transfer has an idempotency key. The worker stores the key
//! before it calls the bank. So the next holder uses the same key if it has to repeat the call.
//!
//! Each payment has three steps: `order` stores the transfer in the database, `call` sends it to the bank, and `mark` records
//! that it was sent. With `--stop-before STEP`, the worker pauses itself before this step. `--stop-before commit` pauses it inside
//! the transaction of `order`. To see what the fence does:
//!
//! 1. Start a worker with `--stop-before order`.
//! 2. After its lease has expired, start a second worker. It pays all debts.
//! 3. Continue the first one. Its write is rejected (exit code 4), or it notices that it lost the lock (exit code 1). Each debt was
//!    paid once.
//!
//! Then do the same in another database, with `--unfenced` for all commands: a debt is paid twice.

#[path = "../held/after_check.rs"]
mod after_check;
mod bank;
#[path = "../held/mod.rs"]
mod held;
#[path = "../held/pause.rs"]
mod pause;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};
use palisade_fence::LockName;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::fence::Fence;
use tokio_postgres::{Client, NoTls};

use self::bank::Bank;
use self::held::{Held, LockArguments};
use self::pause::Pause;
use self::worker::{Pauses, Worker};

/// Pay debts as the holder of a lock
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Connection string of the database, in the format of libpq
    #[arg(
        long,
        env = "DATABASE_URL",
        hide_env_values = true,
        global = true,
        default_value = "host=/var/run/postgresql user=postgres"
    )]
    database: String,
    /// Don't check tokens, to see what happens then
    #[arg(long, global = true)]
    unfenced: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create the tables with two debts, the high-water marks and the triggers
    Setup(LockArguments),
    /// Pay all debts
    Run(Run),
}

#[derive(Debug, Args)]
struct Run {
    #[command(flatten)]
    lock: LockArguments,
    /// File in which the bank stores its transfers
    #[arg(long)]
    bank: PathBuf,
    /// Pause the process with SIGSTOP right before this step; under `palisade drill`, only the first run is paused
    #[arg(long)]
    stop_before: Option<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Store the first transfer
    Order,
    /// Commit that transfer, inside its open transaction
    Commit,
    /// Call the bank
    Call,
    /// Mark the transfer as sent
    Mark,
}

async fn connect(database: &str) -> anyhow::Result<Client> {
    let (client, connection) = tokio_postgres::connect(database, NoTls).await?;
    // If the connection fails, the next call of the client returns an error.
    tokio::spawn(connection);
    Ok(client)
}

/// Returns triggers that reject writes without a token check, see docs/fence/adapters/postgresql.md.
fn triggers(cluster: &str, lock: &LockName) -> String {
    let lock = lock.as_str().replace('\'', "''");
    let on = |table: &str| {
        format!(
            "CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
             FOR EACH STATEMENT EXECUTE FUNCTION palisade_require('{cluster}', '{lock}');"
        )
    };
    on("owed") + &on("outbox")
}

async fn setup(db: &mut Client, held: &Held, unfenced: bool) -> anyhow::Result<()> {
    db.batch_execute(include_str!("ledger.sql")).await?;
    if !unfenced {
        PostgresMarks::create(db).await?;
        db.batch_execute(&triggers(&held.cluster.to_string(), held.lock().lock())).await?;
    }
    Ok(())
}

async fn pay(db: &mut Client, database: &str, held: &Held, run: &Run, unfenced: bool) -> anyhow::Result<()> {
    let fence = match unfenced {
        true => None,
        false => Some(Fence::new(PostgresMarks::open(db).await?, held.scope())),
    };
    let pause = |step| Pause::new(run.stop_before == Some(step));
    let pauses = Pauses {
        order: pause(Step::Order),
        commit: pause(Step::Commit),
        call: pause(Step::Call),
        mark: pause(Step::Mark),
    };
    let worker = Worker { fence, held: held.lock(), bank: Bank::at(run.bank.clone()), pauses };
    match worker.run(db).await {
        // A newer holder may have ended the session. Start again on a new connection, where the claim tells whether it has.
        Err(error) if db.check_connection().await.is_err() => {
            eprintln!("lost the connection to the database: {error:#}");
            worker.run(&mut connect(database).await?).await
        }
        result => result,
    }
}

async fn execute(Arguments { command, database, unfenced }: &Arguments) -> anyhow::Result<()> {
    let lock = match command {
        Command::Setup(lock) | Command::Run(Run { lock, .. }) => lock,
    };
    let mut db = connect(database).await?;
    let held = Held::take(lock).await?;
    match command {
        Command::Setup(_) => setup(&mut db, &held, *unfenced).await?,
        Command::Run(run) => pay(&mut db, database, &held, run, *unfenced).await?,
    }
    held.release().await
}

// Run everything on the main thread. SIGSTOP stops this thread immediately, but another thread could run past the pause.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    held::exit_code(&execute(&Arguments::parse()).await)
}
