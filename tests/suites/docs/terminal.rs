//! Runs the commands of a page in a shell, on what looks like a machine of its own.
//!
//! The shell has its own namespaces for network, mounts, processes and host name. So the commands can use the addresses and paths
//! that the page shows, while other pages run at the same time. `machine.sh` prepares this machine.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::compare;
use crate::page::{Output, Step};
use crate::root;

/// A command fails the test if its output isn't complete after this time.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// The shell prints this text after each command.
const END: &str = "-- end of the command --";

/// A shell in a temporary folder with links to `docs` and `examples`. Dropping it kills everything that it started.
pub(crate) struct Terminal {
    shell: Child,
    input: ChildStdin,
    output: Receiver<String>,
    _folder: TempDir,
}

impl Terminal {
    /// Starts the shell and runs `setup` in it. The setup can use the functions of `machine.sh`.
    pub(crate) fn open(setup: &str) -> Result<Self, String> {
        let folder = TempDir::new().unwrap();
        for name in ["docs", "examples"] {
            symlink(root().join(name), folder.path().join(name)).unwrap();
        }
        let mut shell = Command::new("unshare")
            .args(["--map-root-user", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child"])
            .args(["setsid", "bash", "--noprofile", "--norc"])
            .current_dir(folder.path())
            .env("REPOSITORY", root())
            .env("PROGRAMS", Path::new(env!("CARGO_BIN_EXE_palisade")).parent().unwrap())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare must be installed");
        let input = shell.stdin.take().unwrap();
        let lines = BufReader::new(shell.stdout.take().unwrap()).lines().map_while(Result::ok);
        let (sender, output) = channel();
        thread::spawn(move || {
            for line in lines {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let mut terminal = Self { shell, input, output, _folder: folder };
        let commands = format!("source \"$REPOSITORY/tests/suites/docs/machine.sh\"\n{setup}");
        terminal.run(&Step { line: 0, commands, output: Output::Success })?;
        Ok(terminal)
    }

    /// Runs a command and compares its output. Jobs in the background can print later, so this waits for the missing lines.
    pub(crate) fn run(&mut self, step: &Step) -> Result<(), String> {
        // A script stops at its first error. In a `console` block, a command may fail, because the page shows its
        // error.
        let (before, after) = match step.output {
            Output::Lines(_) => ("", ""),
            Output::Json(_) | Output::Success => ("set -e -o pipefail", "set +e +o pipefail"),
        };
        let commands = &step.commands;
        writeln!(self.input, "exec 2>&1\n{before}\n{{\n{commands}\n}} < /dev/null\n{after}\necho '{END}'")
            .map_err(|error| format!("the shell has ended: {error}"))?;
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let (mut printed, mut has_ended) = (Vec::new(), false);
        while !has_ended || !is_shown(&step.output, &printed) {
            let rest = deadline.saturating_duration_since(Instant::now());
            let line = self.output.recv_timeout(rest).map_err(|_| report(step, &printed, has_ended))?;
            // If the output doesn't end with a line break, `END` follows on the same line.
            let before_end = line.strip_suffix(END);
            has_ended |= before_end.is_some();
            if before_end != Some("") {
                printed.push(before_end.unwrap_or(&line).to_owned());
            }
        }
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The shell is the first process of its namespace. When it ends, the kernel kills all others.
        let _ = self.shell.kill();
        let _ = self.shell.wait();
        // Wait until they have closed their output, so that they don't write to the folder while it is deleted.
        while self.output.recv_timeout(COMMAND_TIMEOUT).is_ok() {}
    }
}

fn is_shown(output: &Output, printed: &[String]) -> bool {
    match output {
        Output::Lines(shown) => compare::matches(shown, printed),
        Output::Json(shown) => {
            // Parse and print both, so that they have the same order of fields and the same spaces.
            let printed = serde_json::from_str::<serde_json::Value>(&printed.join("\n"));
            printed.is_ok_and(|printed| compare::matches(&[shown.to_string()], &[printed.to_string()]))
        }
        Output::Success => true,
    }
}

fn report(step: &Step, printed: &[String], has_ended: bool) -> String {
    let shown = match &step.output {
        Output::Lines(lines) => lines.join("\n"),
        Output::Json(json) => json.to_string(),
        Output::Success => "(no output; the commands must succeed)".to_owned(),
    };
    let problem = if has_ended { "prints something else" } else { "failed, or didn't end" };
    format!(
        "{problem}\n{}\n--- the page shows:\n{shown}\n--- printed:\n{}",
        step.commands,
        printed.join("\n")
    )
}
