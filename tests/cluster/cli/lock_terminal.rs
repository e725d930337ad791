//! Tests `palisade lock` on a terminal: input, Ctrl-C, Ctrl-Z, and the line that it shows while it waits.
#![cfg(target_os = "linux")] // Needs `Terminal`.

use std::process::Stdio;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold, holder, name, soon};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::terminal::Terminal;
use super::wrapper::{Wrapper, code_and_stderr};

/// A script that reads a line, and prints it in angle brackets. So tests can distinguish it from the typed text, which the
/// terminal shows as well.
const ECHO_LINE: &str = "'read line; echo \"<$line>\"'";

async fn wait_until_free(live: &Live, lock: &str) {
    let client = live.client(Duration::from_secs(10));
    let free = async || holder(&client.get_lock(&name(lock)).await.ok()?).is_none().then_some(());
    eventually("the lock is free", free).await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_can_read_from_the_terminal() {
    let live = Live::start(1).await;
    let script = "echo ready; read line; echo \"<$line>\"; exit 7";
    let mut terminal = Terminal::palisade(&live, &["lock", "jobs", "--", "sh", "-c", script]);
    terminal.shows("ready").await;
    terminal.type_text("hello\n");
    terminal.shows("<hello>").await;
    assert_eq!(terminal.code().await, Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_ends_the_command_and_releases_the_lock() {
    let live = Live::start(1).await;
    let script = "echo ready; read line; sleep 1000";
    let mut terminal = Terminal::palisade(&live, &["lock", "jobs", "--", "sh", "-c", script]);
    terminal.shows("ready").await;
    terminal.type_text("\x03");
    assert_eq!(terminal.code().await, Some(130));
    wait_until_free(&live, "jobs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_also_ends_the_loop_around_the_lock() {
    let live = Live::start(1).await;
    let terminal = Terminal::shell(&live);
    // The terminal also shows the typed commands. The backslashes in them keep `shows` from finding its text there.
    let script = "for i in 1 2; do \"$0\" lock jobs sh -c \"echo rea\\dy; exec sleep 1000\"; done";
    terminal.type_text(&format!("bash -c '{script}' {}\n", env!("CARGO_BIN_EXE_palisade")));
    terminal.shows("ready").await;
    terminal.type_text("\x03");
    terminal.type_text("echo ne\\xt\n");
    terminal.shows("next").await;
    wait_until_free(&live, "jobs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_z_stops_the_job_and_fg_continues_it() {
    let live = Live::start(1).await;
    let terminal = Terminal::shell(&live);
    let script = "'for i in 1 2; do read line; echo \"<$line>\"; done'";
    terminal.type_text(&format!("palisade lock jobs --ttl 60s sh -c {script}\n"));
    terminal.shows("acquired jobs").await;
    // The command only starts after this message. Before Ctrl-Z, wait for a response that proves that it runs and owns the
    // terminal.
    terminal.type_text("first\n");
    terminal.shows("<first>").await;
    terminal.type_text("\x1a");
    terminal.shows("jobs is lost unless you continue it (fg)").await;
    terminal.shows("Stopped").await;
    terminal.type_text("fg\n");
    terminal.type_text("hello\n");
    terminal.shows("<hello>").await;
    wait_until_free(&live, "jobs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_in_a_pipeline_gets_the_terminal_when_it_reads() {
    let live = Live::start(1).await;
    let terminal = Terminal::shell(&live);
    terminal.type_text(&format!("palisade lock jobs sh -c {ECHO_LINE} | cat\n"));
    terminal.shows("acquired jobs").await;
    terminal.type_text("hello\n");
    terminal.shows("<hello>").await;
    wait_until_free(&live, "jobs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_terminal_shows_who_holds_the_lock() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "jobs").await;
    let mut first = Terminal::palisade(&live, &["lock", "jobs", "--", "true"]);
    first.shows("waiting for jobs, position 1, held by").await;
    let mut second = Terminal::palisade(&live, &["lock", "jobs", "--", "true"]);
    second.shows("waiting for jobs, position 2, held by").await;
    first.type_text("\x03");
    assert_eq!(first.code().await, Some(130));
    second.shows("waiting for jobs, position 1, held by").await;
    let (_, errors) = code_and_stderr(&live, &["lock", "jobs", "--wait", "2s", "--", "true"]).await;
    assert!(!errors.contains("waiting for"), "{errors}");
    guard.release().await.unwrap();
    assert_eq!(second.code().await, Some(0));
    // `palisade lock` clears the line before the next message.
    second.shows("\r\x1b[Kpalisade: acquired jobs").await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_without_a_command_is_held_until_ctrl_c() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let mut terminal = Terminal::palisade(&live, &["lock", "jobs"]);
    terminal.shows("holding jobs until you press Ctrl-C").await;
    assert!(holder(&client.get_lock(&name("jobs")).await.unwrap()).is_some());
    terminal.type_text("\x03");
    assert_eq!(terminal.code().await, Some(0));
    assert_eq!(holder(&client.get_lock(&name("jobs")).await.unwrap()), None);
    // Supervisors such as systemd send SIGTERM instead of Ctrl-C.
    let mut command = live.palisade();
    command.args(["lock", "jobs"]).stderr(Stdio::piped());
    let mut wrapper = Wrapper::from_command(command);
    // Wait for the message of the process instead of asking the node, which knows of the grant earlier. A signal before the
    // process has received the grant would interrupt its wait, and cause another exit code.
    let mut lines = BufReader::new(wrapper.stderr()).lines();
    while !soon("a message", lines.next_line()).await.unwrap().unwrap().contains("holding jobs") {}
    wrapper.signal(rustix::process::Signal::TERM);
    assert_eq!(wrapper.code().await, Some(0));
    client.close().await;
}
