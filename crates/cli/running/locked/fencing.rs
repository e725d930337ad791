//! `--fence-command`: stops all earlier holders that may still run, before the command starts (docs/fence/fence-command.md).
//!
//! The previous holder isn't enough as a target. If A crashes and B fails to stop it, C only sees that B has released the lock. So
//! the checkpoint lists all clients that may still be running. The empty name stands for unknown ones.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};

use anyhow::Context;
use palisade_client::HeldLock;
use palisade_core::limits::PAYLOAD_BYTES_MAX;
use serde::Deserialize;
use serde_json::json;

use super::saving::persist;
use super::work::{Work, not_started};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::span;
use crate::running::child::{CommandFiles, Ended, Kind, Launch, ProcessGroup, Program, Signals};
use crate::running::job::{self, Claims};

/// This is an object, so that the list of `--once` can't be taken for names of clients.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Checkpoint {
    running: Vec<String>,
}

fn checkpoint<'a>(running: impl IntoIterator<Item = &'a String>) -> String {
    json!({ "running": running.into_iter().collect::<Vec<_>>() }).to_string()
}

pub(super) async fn run(work: &Work<'_>, script: &OsStr, signals: &mut Signals) -> Result<Ended, Failure> {
    let own = work.guard().client().map(ToString::to_string).unwrap_or_default();
    let mut earlier = match earlier_holders(work) {
        Ok(earlier) => earlier,
        Err(error) => return Ok(not_started(error)),
    };
    loop {
        let running = checkpoint(earlier.iter().chain([&own]));
        // After many crashes, the list is too long. It gets shorter with each holder that is stopped.
        if running.len() <= PAYLOAD_BYTES_MAX
            && let Err(error) = work.save_checkpoint(&running).await
        {
            return Ok(not_started(error.context("could not save the list of holders")));
        }
        let Some(client) = earlier.first() else { break };
        let mut fenced = fence(work, script, client, signals).await?;
        if fenced.exit != Exit::OK {
            record_end(work, &mut fenced, &earlier, signals).await;
            return Ok(fenced);
        }
        earlier.remove(0);
    }
    let mut ended = work.run(signals).await?;
    record_end(work, &mut ended, &[], signals).await;
    Ok(ended)
}

/// Returns the clients that may still be running, the oldest first.
fn earlier_holders(work: &Work<'_>) -> anyhow::Result<Vec<String>> {
    let mut clients = match work.guard().checkpoint() {
        None => vec![String::new()],
        Some(text) => {
            let name = &work.plan.display_names;
            let foreign =
                || format!("the checkpoint of {name} doesn't come from --fence-command; use another lock");
            serde_json::from_str::<Checkpoint>(text).ok().with_context(foreign)?.running
        }
    };
    // A holder without `--fence-command` isn't in the list.
    let lost = work.guard().previous().filter(|previous| previous.ended.starts_lock_delay());
    clients.extend(lost.map(|previous| previous.client.to_string()));
    let mut seen = std::collections::BTreeSet::new();
    clients.retain(|client| seen.insert(client.clone()));
    Ok(clients)
}

/// Takes this client off the list, if nothing of it runs any more.
async fn record_end(work: &Work<'_>, ended: &mut Ended, still_running: &[String], signals: &mut Signals) {
    let saving = async { Ok(work.guard().save_result(&checkpoint(still_running)).await?) };
    if ended.is_within_hold()
        && let Err(error) = persist(saving, ended, signals).await
    {
        ended.fail(format_args!(
            "could not record the end of this holder, so the next one may fence it: {error}"
        ));
    }
}

/// Runs the fencing command for one client. The exit code of the result is `OK`, `LOST` or `FAILED`.
async fn fence(
    work: &Work<'_>,
    script: &OsStr,
    client: &str,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let target = if client.is_empty() { "unknown earlier holders".to_owned() } else { format!("{client:?}") };
    if !work.globals.quiet {
        say!("palisade: fencing {target}");
    }
    // Other users choose the names of clients, so a name must never be part of the script.
    let command: [OsString; 3] = ["/bin/sh".into(), "-c".into(), script.into()];
    let (lock, kill_after) = (&work.plan.display_names, work.options.kill_after);
    let program = Program {
        lock,
        command: &command,
        kill_after,
        process_group: ProcessGroup::OwnGroup,
        kind: Kind::Repeated,
        signals_first_only: false,
    };
    let started = async {
        let mut environment = work.lock_environment().await?;
        environment.optional.push(("PALISADE_FENCE_CLIENT", client.into()));
        let (claims, files) = (Claims::default(), CommandFiles::new(None, false)?);
        anyhow::Ok(job::start(&program, environment, &claims, &files, Launch::close_input).await?)
    };
    let running = match started.await {
        Ok(running) => running,
        Err(error) => return Ok(not_started(error.context(format!("could not fence {target}")))),
    };
    let (limit, is_late) = (work.options.fence_timeout, Cell::new(false));
    let stop = async {
        tokio::time::sleep(limit).await;
        is_late.set(true);
    };
    let ended = running.watch(&program, signals, None, work.hold_until(stop)).await?;
    let failure = match ended.exit {
        Exit::LOST => return Ok(ended),
        _ if is_late.get() => format!("didn't end within {}", span(limit)),
        // A script can exit with 0 after a signal, although it hasn't finished.
        _ if ended.interrupted => "was interrupted".to_owned(),
        _ if ended.survivors > 0 => "has left processes behind".to_owned(),
        Exit::OK => return Ok(ended),
        exit => format!("exited with {}", exit.code()),
    };
    let exit = not_started(format!("the fencing command for {target} {failure}")).exit;
    if is_late.get() || !ended.interrupted {
        say!("palisade: {}", way_out(lock, client));
    }
    Ok(Ended { exit, ..ended })
}

/// Says how an operator confirms that a holder has stopped. The command accepts only this holder, so the others are still fenced.
fn way_out(lock: &str, client: &str) -> String {
    let quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let script = r#"'test "$PALISADE_FENCE_CLIENT" = "$STOPPED"'"#;
    let command =
        format!("STOPPED={} palisade lock {} --fence-command {script} -- true", quote(client), quote(lock));
    format!(
        "if fencing is impossible, make sure by hand that the holder has stopped, and confirm it with: {command}"
    )
}
