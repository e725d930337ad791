//! Adopts and reaps orphans: those of a guard that has died, and all of a container in which `palisade` is the first process.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::time::Duration;

use rustix::process::{Pid, WaitId, WaitIdOptions, WaitOptions, getpid, waitid, waitpid};
use tokio::signal::unix::{SignalKind, signal};

use super::processes::children;

/// Zombies wait for this time, so that many ends need only one search.
const REAP_AFTER: Duration = Duration::from_millis(100);

thread_local! {
    /// The children whose status a `Group` needs. All commands start on the main thread.
    static LAUNCHED: RefCell<HashSet<i32>> = RefCell::default();
}

/// A child that isn't reaped here while this value exists.
pub(super) struct Launched(Pid);

impl Launched {
    pub(super) fn new(child: Pid) -> Self {
        LAUNCHED.with_borrow_mut(|all| all.insert(child.as_raw_pid()));
        Self(child)
    }

    pub(super) fn id(&self) -> Pid {
        self.0
    }
}

impl Drop for Launched {
    fn drop(&mut self) {
        LAUNCHED.with_borrow_mut(|all| all.remove(&self.0.as_raw_pid()));
    }
}

pub(super) fn is_launched(child: i32) -> bool {
    LAUNCHED.with_borrow(|all| all.contains(&child))
}

/// Makes this process the parent of the orphans below it. Afterwards, it may start children only through `Launch`.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    // Some emulators refuse this. A guard then fails before it starts a command, but `--foreground` works.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
    let mut child_changed = signal(SignalKind::child())?;
    tokio::spawn(async move {
        while child_changed.recv().await.is_some() {
            tokio::time::sleep(REAP_AFTER).await;
            reap();
        }
    });
    Ok(())
}

pub(super) fn reap() {
    let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if !matches!(waitid(WaitId::All, look), Ok(Some(_))) {
        return;
    }
    for orphan in children(getpid()).into_iter().filter(|child| !is_launched(child.as_raw_pid())) {
        let _ = waitpid(Some(orphan), WaitOptions::NOHANG);
    }
}
