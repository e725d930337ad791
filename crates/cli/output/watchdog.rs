//! Lets SIGTERM and Ctrl-C end a command that is blocked in a write, for example to a pipe that nobody reads.
//!
//! Such a command catches these signals to end cleanly, but it can only handle them between two writes.

use std::io;
use std::time::Duration;

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Exit;

/// Time that a command has to end by itself after a signal.
const GRACE: Duration = Duration::from_secs(3);

/// Ends this process if it still runs a few seconds after one of the two signals. Don't use it while a lock needs a release.
pub(crate) fn start() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut terminate, mut interrupt) = {
        let _entered = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    let watch = move || {
        let caught = runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => Signal::TERM,
                _ = interrupt.recv() => Signal::INT,
            }
        });
        std::thread::sleep(GRACE);
        std::process::exit(Exit::signalled(caught.as_raw()).code().into());
    };
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(watch).map(drop)
}
