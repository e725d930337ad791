//! Runs the examples `compaction` and `payout` as processes with a real cluster.
//!
//! Both are in `crates/fence/examples`. In each test, one process is paused until its lease has expired, a second one gets the
//! lock and writes, and then the first one continues. Each example is tested with its fence and without it.
//!
//! `lock_script.rs` tests `examples/lock.sh` during an outage.
//!
//! Needs: PostgreSQL, `curl`, `jq` and `openssl`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod compaction;
mod lock_script;
mod payout;
#[path = "../stores/server.rs"]
#[allow(dead_code, reason = "the suite `stores` uses the rest")]
mod server;

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Output, Stdio};

use palisade_testkit::live::{self, Live, adapter_example as example};

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Runs a program until it exits.
async fn run<S: AsRef<OsStr>>(program: &Path, arguments: &[S]) -> Output {
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    live::soon("the program ends", command.output()).await.unwrap()
}

/// Runs `palisade drill` with this command. Returns its exit code and its output.
async fn drill(live: &Live, lock: &str, flags: &[&str], command: &[&str]) -> (Option<i32>, String) {
    let mut drill = live.palisade();
    // The examples pause themselves with SIGSTOP right before their write. By default, the drill pauses its command after 1 s.
    // On a slow machine, that could be before the example has reached this point.
    let after = flags.iter().all(|flag| *flag != "--when").then_some("--after=30s");
    drill.args(["drill", lock, "--rejected-exit-code", "4"]).args(after).args(flags);
    drill.arg("--").args(command).stdin(Stdio::null());
    let output = live::soon("the drill ends", tokio::process::Command::from(drill).output()).await.unwrap();
    (output.status.code(), format!("{}{}", text(&output.stdout), text(&output.stderr)))
}
