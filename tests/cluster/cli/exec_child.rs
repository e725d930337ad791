//! Tests the hidden command `palisade exec-child`, through which `palisade lock` starts the user's command.
//!
//! `exec-child` asks the kernel to kill it when its parent dies, and then replaces itself with the user's command. If
//! `palisade lock` is killed, the user's command therefore dies too, instead of continuing without the lock.

use std::process::Stdio;
#[cfg(target_os = "linux")]
use std::{
    io::{BufRead, BufReader},
    process::{Child, Command},
};

#[cfg(target_os = "linux")]
use rustix::process::{Pid, test_kill_process};

use super::palisade;

/// Runs `exec-child` with this value of `--parent`, and returns its exit code.
fn exec(parent: u32, command: &[&str]) -> Option<i32> {
    let mut child = palisade();
    child.args(["exec-child", "--parent", &parent.to_string(), "--"]).args(command).stderr(Stdio::null());
    child.status().unwrap().code()
}

#[test]
fn exec_child_becomes_the_command() {
    let test_process = std::process::id();
    assert_eq!(exec(test_process, &["sh", "-c", "exit 7"]), Some(7));
    assert_eq!(exec(test_process, &["no-such-command-anywhere"]), Some(127));
    assert_eq!(exec(test_process, &["/"]), Some(126));
}

#[cfg(target_os = "linux")] // Only Linux has a parent-death signal.
#[test]
fn command_does_not_start_without_its_parent() {
    // `--parent` names a process that isn't the parent. For `exec-child`, this looks as if its parent had already died.
    let grandparent = rustix::process::getppid().unwrap().as_raw_nonzero().get();
    assert_eq!(exec(u32::try_from(grandparent).unwrap(), &["sh", "-c", "exit 7"]), Some(125));
}

/// Starts a shell that runs a long command through `exec-child`. Returns the shell and the process ID of the command.
#[cfg(target_os = "linux")]
fn shell_with_a_command() -> (Child, Pid) {
    let program = env!("CARGO_BIN_EXE_palisade");
    let script = format!("'{program}' exec-child --parent $$ -- sleep 1000 & echo $!; wait");
    let mut shell = Command::new("sh").args(["-c", &script]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(shell.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (shell, Pid::from_raw(line.trim().parse().unwrap()).unwrap())
}

#[cfg(target_os = "linux")] // Only Linux has a parent-death signal.
#[test]
fn killed_parent_ends_the_command() {
    let (mut shell, command) = shell_with_a_command();
    // The shell may be killed before or after `exec-child` has become the command. Both cases must work.
    shell.kill().unwrap();
    shell.wait().unwrap();
    while is_alive(command) {
        std::thread::yield_now();
    }
}

/// Returns whether a process exists and isn't a zombie.
#[cfg(target_os = "linux")]
fn is_alive(process: Pid) -> bool {
    let stat =
        std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).unwrap_or_default();
    let state = stat.rsplit_once(") ").map(|(_, rest)| rest.as_bytes()[0]);
    test_kill_process(process).is_ok() && !matches!(state, None | Some(b'Z' | b'X'))
}
