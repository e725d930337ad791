//! `palisade elect`: runs a command as the elected leader, or shows the current leader.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::Args;
use palisade_client::{CallError, Leader, Part};
use palisade_core::ids::LockName;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{Format, Globals};
use crate::cluster::client;
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::child::Kind;
use crate::running::locked::{self, EXIT_CODES, LockPlan, RunLockedArgs};

/// Arguments of `palisade elect`.
#[derive(Debug, Args)]
#[command(
    override_usage = "palisade elect [OPTIONS] NAME COMMAND [ARGUMENT]...
       palisade elect [OPTIONS] NAME --observe",
    after_help = EXIT_CODES,
    after_long_help = ELECT_HELP
)]
pub(crate) struct ElectArgs {
    /// Name of the election's lock
    pub(crate) name: String,
    /// Text to publish about this leader, such as its address (up to 4 KiB)
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) value: String,
    /// Show each new leader until interrupted, instead of running a command
    #[arg(long, conflicts_with_all = ["value", "command"])]
    pub(crate) observe: bool,
    /// With --observe, exit after showing this many leaders
    #[arg(long, value_name = "LEADERS", requires = "observe", value_parser = crate::args::values::count::<u64>)]
    pub(crate) count: Option<u64>,
    /// After losing leadership, campaign again and restart the command [default: exit with 123]
    #[arg(long, conflicts_with = "observe")]
    pub(crate) restart: bool,
    #[command(flatten)]
    pub(crate) run: RunLockedArgs,
    /// Command to run and its arguments, without a shell
    #[arg(
        trailing_var_arg = true,
        required_unless_present = "observe",
        group = "job",
        value_name = "COMMAND"
    )]
    pub(crate) command: Vec<OsString>,
}

const ELECT_HELP: &str = "\
The leader runs the command while the other candidates wait. The environment, signals and exit codes are the same as for \
`palisade lock`. The leader resigns once the command and every process it started have exited.

A leader that loses leadership stops the command and exits with code 123. With --restart, it campaigns again instead, and \
restarts the command when it is reelected. Either way, palisade exits if the command exits on its own.

Send the fencing token in PALISADE_TOKEN with every write to every resource, because a paused leader finds out too late that \
it has been replaced.

--observe shows the leaders in order, but can miss one that led only briefly.";

/// Runs `palisade elect`.
///
/// Call this on the main thread, because the kernel kills the command when the thread that started it ends (see
/// [`crate::running::child::spawn`]).
pub(crate) async fn run(globals: &Globals, arguments: &ElectArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    if arguments.observe {
        return observe(globals, name, arguments.count).await;
    }
    let plan = LockPlan {
        display_names: arguments.name.clone(),
        parts: vec![(name.clone(), Part::new(name))],
        shared: false,
        semaphore: false,
        metadata: &arguments.value,
        checkpoint: false,
        once: None,
        publish: None,
        command: &arguments.command,
        kind: Kind::Service,
        grant_verb: "leads",
        restart: arguments.restart,
        is_silent: false,
    };
    locked::run(globals, &plan, &arguments.run).await
}

/// Prints a line whenever the leader changes, until a signal arrives or `count` leaders were shown. If no node responds, prints
/// a message and keeps trying.
async fn observe(globals: &Globals, name: LockName, count: Option<u64>) -> Result<Exit, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    crate::output::watchdog::start()?;
    let client = client(globals)?;
    let mut observer = client.election(name.clone()).observe();
    let mut shown = 0;
    while count.is_none_or(|count| shown < count) {
        let next = tokio::select! {
            next = observer.next() => next,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        };
        match next {
            Ok(leader) => {
                shown += u64::from(leader.is_some());
                let leader = leader.as_ref();
                let text = match globals.output {
                    Format::Table => line(&name, leader),
                    Format::Json => crate::output::json_line(&document(&name, leader))?,
                };
                match writeln!(io::stdout().lock(), "{text}") {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                    written => written?,
                }
            }
            Err(CallError::Unavailable { last }) => {
                say!("palisade: no node responded ({last}); trying again");
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Exit::OK)
}

fn line(name: &LockName, leader: Option<&Leader>) -> String {
    match leader {
        None => format!("{name}   no leader"),
        Some(leader) => {
            let value = leader.value.escape_debug();
            let client = view::client(leader.client.as_str());
            format!("{name}   token {}   {client} (session {})   {value}", leader.token, leader.session)
        }
    }
}

fn document(name: &LockName, leader: Option<&Leader>) -> Value {
    json!({
        "schema": "palisade.elect/1",
        "election": name.as_str(),
        "leader": leader.map(|leader| json!({
            "token": leader.token.get(),
            "value": leader.value,
            "client": leader.client.as_str(),
            "session": leader.session.0,
        })),
    })
}
