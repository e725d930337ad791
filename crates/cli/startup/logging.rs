//! Chooses which log messages a command prints to stderr.

use std::io::IsTerminal;

use palisade_server::RAFT_API_LOG_TARGET;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{FilterExt, LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::command_line::{Cli, Command};
use crate::output::{json_log, stderr};
use crate::startup::log_limit;

/// Nodes log by default. All other commands print only messages of this program, unless `-v` asks for those of the libraries.
pub(crate) fn start(cli: &Cli) {
    let (default, audit) = match &cli.command {
        Command::Serve(arguments) => (LevelFilter::INFO, arguments.audit),
        Command::Dev(arguments) => (LevelFilter::WARN, arguments.audit),
        _ => (LevelFilter::OFF, false),
    };
    let level = match (cli.globals.quiet, cli.globals.verbose) {
        (true, _) => default.min(LevelFilter::ERROR),
        (false, 0) => default,
        (false, 1) if default < LevelFilter::INFO => LevelFilter::INFO,
        (false, 1..) => LevelFilter::DEBUG,
    };
    // While a node is down, third-party libraries log each failed heartbeat. Our own messages contain what an admin needs.
    let libraries = if cli.globals.verbose > 0 { level } else { level.min(LevelFilter::ERROR) };
    let program = level.max(if cli.globals.quiet { LevelFilter::ERROR } else { LevelFilter::WARN });
    let targets = Targets::new()
        .with_default(libraries)
        .with_target(RAFT_API_LOG_TARGET, if cli.globals.verbose > 0 { level } else { LevelFilter::OFF })
        // This prefix matches all crates of the project: `palisade_client`, `palisade_server` and so on.
        .with_target("palisade", level)
        // These are the modules of this program. Their warnings appear even without `-v`, unless `--quiet` hides them.
        .with_target("palisade::", program)
        .with_target("audit", LevelFilter::OFF);
    let lines = tracing_subscriber::fmt::layer().with_writer(|| stderr::Lines::Messages);
    let lines = if json_log::is_selected() {
        lines.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed()
    } else {
        lines.with_target(false).with_ansi(std::io::stderr().is_terminal()).boxed()
    };
    // The filters of single layers don't stop `tracing::enabled!`. Without this one, a node would prepare an audit line for each
    // log entry, only to drop it.
    let wanted =
        targets.clone().with_target("audit", if audit { LevelFilter::INFO } else { LevelFilter::OFF });
    let audit = audit.then(|| {
        let json = tracing_subscriber::fmt::layer().json().flatten_event(true).with_level(false);
        json.with_writer(|| stderr::Lines::Audit)
            .with_filter(Targets::new().with_target("audit", LevelFilter::INFO))
    });
    tracing_subscriber::registry()
        .with(lines.with_filter(targets.and(log_limit::LogLimit::default())))
        .with(audit)
        .with(wanted)
        .init();
}
