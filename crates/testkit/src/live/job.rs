//! Runs a program that the test can stop and continue with signals.

use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::{eventually, is_stopped, soon};

/// A running program. It is killed when this is dropped.
pub struct Job {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Job {
    pub fn start(program: &Path, arguments: &[&str]) -> Self {
        Self::spawn(std::process::Command::new(program), arguments)
    }

    /// Like [`Job::start`], for a command that already has its environment.
    pub fn spawn(command: std::process::Command, arguments: &[&str]) -> Self {
        let mut command = Command::from(command);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, output }
    }

    /// Waits for a line of output that begins with `start`, and returns it. Earlier lines are dropped.
    pub async fn wait_for_line(&mut self, start: &str) -> String {
        let line = async {
            while let Some(line) = self.output.next_line().await.unwrap() {
                if line.starts_with(start) {
                    return line;
                }
            }
            panic!("the program ended without printing: {start}");
        };
        soon(start, line).await
    }

    /// Waits until the program has stopped itself with SIGSTOP. The examples announce that with "stopped right before".
    pub async fn stopped(&mut self) {
        self.wait_for_line("stopped right before").await;
        let id = self.child.id().unwrap();
        eventually("the process is stopped", async || is_stopped(id).then_some(())).await;
    }

    pub fn signal(&self, signal: Signal) {
        let id = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        kill_process(id.unwrap(), signal).unwrap();
    }

    /// Waits until the program has ended. Returns its exit code and the rest of its output.
    pub async fn end(mut self) -> (Option<i32>, String) {
        let mut rest = String::new();
        let ended = async {
            while let Some(line) = self.output.next_line().await.unwrap() {
                rest += &line;
                rest.push('\n');
            }
            self.child.wait().await.unwrap().code()
        };
        (soon("the program ends", ended).await, rest)
    }
}
