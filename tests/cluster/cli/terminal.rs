//! A helper that runs a program on a pseudo-terminal, as if a person had started it. Tests can type keys and read the output.
#![cfg(target_os = "linux")] // Needs util-linux's `setsid` and GNU's `env`.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use nix::pty::{Winsize, openpty};
use palisade_testkit::live::{Live, eventually, soon};
use parking_lot::Mutex;

/// The width of the terminal.
pub(super) const COLUMNS: u16 = 70;

/// A process in a new Unix session with its own terminal. Dropping it kills the process, which hangs up the terminal.
pub(super) struct Terminal {
    child: Child,
    keyboard: File,
    /// Everything that was written to the terminal so far, including escape codes.
    screen: Arc<Mutex<String>>,
    reader: JoinHandle<()>,
}

impl Terminal {
    /// Runs `palisade` with these arguments.
    pub(super) fn palisade(live: &Live, arguments: &[&str]) -> Self {
        Self::start(live, &[&[env!("CARGO_BIN_EXE_palisade")], arguments].concat())
    }

    /// Starts an interactive shell in which `palisade` is a command.
    pub(super) fn shell(live: &Live) -> Self {
        let terminal = Self::start(live, &["bash", "--norc", "--noprofile", "-i"]);
        terminal.type_text(&format!("palisade() {{ '{}' \"$@\"; }}\n", env!("CARGO_BIN_EXE_palisade")));
        terminal
    }

    /// Runs a script of `sh`, in which `$palisade` is the program.
    pub(super) fn script(live: &Live, script: &str) -> Self {
        Self::start(live, &["sh", "-c", &format!("palisade='{}'; {script}", env!("CARGO_BIN_EXE_palisade"))])
    }

    fn start(live: &Live, words: &[&str]) -> Self {
        let size = Winsize { ws_row: 24, ws_col: COLUMNS, ws_xpixel: 0, ws_ypixel: 0 };
        let mut pty = openpty(Some(&size), None).unwrap();
        // Replace the descriptor by a copy, because `try_clone` sets close-on-exec and `openpty` doesn't. Otherwise a node
        // that another test starts would inherit the descriptor, and keep the terminal open.
        pty.slave = pty.slave.try_clone().unwrap();
        let mut command = Command::new("setsid");
        // A background job of a script ignores Ctrl-C, and its children inherit that. The tests may run as such a job,
        // so `env` resets the signals.
        command.args(["--ctty", "env", "--default-signal=INT,QUIT"]).args(words);
        command.env("PALISADE_CONTEXT", live.root_context_file()).env_remove("PALISADE_HELD");
        command.env_remove("PALISADE_ENDPOINTS");
        command.env("TERM", "xterm");
        command.stdin(Stdio::from(pty.slave.try_clone().unwrap()));
        command.stdout(Stdio::from(pty.slave.try_clone().unwrap())).stderr(Stdio::from(pty.slave));
        let child = command.spawn().unwrap();
        // `command` still owns descriptors of the terminal. If they stayed open, the reader below would never see the end of
        // the output.
        drop(command);
        let (keyboard, mut output) = (File::from(pty.master.try_clone().unwrap()), File::from(pty.master));
        let screen = Arc::new(Mutex::new(String::new()));
        let written = screen.clone();
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // Reading fails when the last process has closed the terminal.
            while let Ok(count @ 1..) = output.read(&mut buffer) {
                written.lock().push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        });
        Self { child, keyboard, screen, reader }
    }

    /// Types text. `\x03` is Ctrl-C, and `\x1a` is Ctrl-Z.
    pub(super) fn type_text(&self, text: &str) {
        (&self.keyboard).write_all(text.as_bytes()).unwrap();
    }

    /// Waits until the program has written this text.
    pub(super) async fn shows(&self, text: &str) {
        let shown = async || self.screen.lock().contains(text).then_some(());
        let seen = || self.screen.lock().clone();
        // Give up before `eventually` does, so that the message contains the screen.
        tokio::select! {
            () = eventually(text, shown) => {}
            () = tokio::time::sleep(palisade_testkit::live::WAIT_TIMEOUT / 2) => panic!("no {text:?} in: {}", seen()),
        }
    }

    /// Waits until `wanted` returns true for the latest complete page that `palisade top` has drawn.
    pub(super) async fn page(&self, wanted: impl Fn(&str) -> bool) {
        eventually("a page", async || {
            let screen = self.screen.lock();
            // Each page begins in the upper left corner, and ends by clearing the rest of the screen.
            let page = screen.rsplit("\x1b[H").find(|page| page.ends_with("\x1b[J"))?;
            wanted(page).then_some(())
        })
        .await;
    }

    /// Waits until the program ends, and returns everything that it has written.
    pub(super) async fn output(mut self) -> String {
        self.code().await;
        soon("the end of the output", async {
            while !self.reader.is_finished() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        self.screen.lock().clone()
    }

    /// Waits until the program ends, and returns its exit code.
    pub(super) async fn code(&mut self) -> Option<i32> {
        let ended = eventually("the program ends", async || self.child.try_wait().unwrap()).await;
        // Like a shell, report a death by a signal as 128 plus the number of the signal.
        ended.code().or(ended.signal().map(|signal| 128 + signal))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
