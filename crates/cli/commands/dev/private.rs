//! `palisade dev -- COMMAND`: runs a command, usually tests, with a cluster that only it knows.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use palisade_client::Context;
use palisade_server::Node;
use rustix::process::{Pid, Resource, Signal, getrlimit, setrlimit};
use tokio::process::{Child, Command};

use super::nodes::{LocalOptions, first_failure, start_nodes};
use super::notes::{self, Notes};
use super::ports;
use crate::args::files;
use crate::cluster::test_cluster;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::help::variables;
use crate::running::child::{Signals, own_path, stop_self};

/// Another process can take a free port before its node does.
const ATTEMPTS: usize = 5;

pub(super) async fn run(command: &[OsString], options: LocalOptions<'_>) -> Result<Exit, Failure> {
    // The nodes derive their limit of connections from that of open files when they start.
    let open_files = getrlimit(Resource::Nofile);
    let _ = palisade_host::raise_open_files_max();
    let (mut nodes, context) = start(options).await?;
    let mut signals = Signals::catch()?;
    let folder = files::temporary_folder(tempfile::Builder::new().prefix("palisade-dev-"))?;
    let file = folder.path().join("context.json");
    context.write(&file).context("could not write the context")?;
    let notes = Notes::create_in(folder.path()).context("could not create a file for the clients' notes")?;
    // The command must inherit the original limits, and not those of the nodes.
    setrlimit(Resource::Nofile, open_files).context("could not restore the limit of open files")?;
    let mut child = spawn(command, &file, &notes)?;
    crate::commands::serve::prepare_process();
    loop {
        tokio::select! {
            status = child.wait() => {
                notes.print();
                return Ok(Exit::of(status?));
            }
            failure = first_failure(&mut nodes) => return Err(failure),
            signal = signals.next() => forward(signal, &child),
        }
    }
}

async fn start(options: LocalOptions<'_>) -> Result<(Vec<Node>, Context), Failure> {
    let attempt = async || {
        let options = LocalOptions { id: Some(test_cluster::new_id()), ..options };
        start_nodes("dev", &ports::addresses()?, options).await
    };
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(failure) if failure.exit == Exit::UNAVAILABLE => {}
            result => return result,
        }
    }
    attempt().await
}

/// Starts the command in this process group, so that it has the terminal as it would without `palisade`.
fn spawn(words: &[OsString], context: &Path, notes: &Notes) -> io::Result<Child> {
    let mut command = Command::new(own_path()?);
    command.args(["exec-child", "--parent", &std::process::id().to_string(), "--"]).args(words);
    for name in variables::of_holds() {
        command.env_remove(name);
    }
    command.env_remove("PALISADE_ENDPOINTS").env(notes::VARIABLE, &notes.path);
    command.env("PALISADE_CONTEXT", context).env("PALISADE_TEST_CLUSTER", context).spawn()
}

fn forward(signal: Signal, child: &Child) {
    // A terminal signals the whole group. After a second Ctrl-C, test runners skip their cleanup.
    let is_key = matches!(signal, Signal::INT | Signal::QUIT | Signal::TSTP) && has_terminal();
    if !is_key && let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        // This fails if the command has just ended.
        let _ = rustix::process::kill_process(pid, signal);
    }
    if signal == Signal::TSTP {
        stop_self();
    }
}

fn has_terminal() -> bool {
    File::open("/dev/tty")
        .is_ok_and(|terminal| rustix::termios::tcgetpgrp(terminal) == Ok(rustix::process::getpgrp()))
}
