//! Reports that a lease has ended even if the client's background task can't run.
//!
//! That task stops when its runtime is idle or all workers are blocked, and the lease then ends for the same reason. A holder on
//! another thread must still wake up. A tokio timer wouldn't do: blocked workers stop it too, and creating one panics in other
//! executors. So one thread per process watches the sessions whose state somebody awaits, and exits when none are left.

use std::sync::{Arc, Weak};
use std::thread;

use parking_lot::Mutex;

use super::{SessionShared, SessionState, TICK};

static WATCHDOG: Mutex<Watchdog> = Mutex::new(Watchdog { added: Vec::new(), is_running: false });

struct Watchdog {
    /// Sessions that the thread hasn't picked up yet.
    added: Vec<Watched>,
    is_running: bool,
}

struct Watched {
    session: Weak<SessionShared>,
    was_overdue: bool,
}

/// Watches a session until it is lost or dropped.
pub(super) fn watch(session: &Arc<SessionShared>) {
    let mut watchdog = WATCHDOG.lock();
    if !watchdog.is_running {
        watchdog.is_running = thread::Builder::new().name("palisade-leases".to_owned()).spawn(run).is_ok();
    }
    if watchdog.is_running {
        watchdog.added.push(Watched { session: Arc::downgrade(session), was_overdue: false });
    }
}

fn run() {
    let mut sessions = Vec::new();
    loop {
        thread::sleep(TICK);
        let mut watchdog = WATCHDOG.lock();
        sessions.append(&mut watchdog.added);
        if sessions.is_empty() {
            watchdog.is_running = false;
            return;
        }
        drop(watchdog);
        sessions.retain_mut(Watched::check);
    }
}

impl Watched {
    /// Returns whether to keep watching. The background task gets one tick to act first, because it also logs the cause.
    fn check(&mut self) -> bool {
        let Some(session) = self.session.upgrade() else { return false };
        if self.was_overdue && !session.lose_if_lease_ended() {
            session.suspend_if_lease_ended();
        }
        self.was_overdue = session.is_past_a_deadline();
        !matches!(session.reported(), SessionState::Lost(_))
    }
}
