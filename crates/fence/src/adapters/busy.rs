//! Paces the retries of a call that waits for another process.
//!
//! Callers release their mutex before each pause. If they kept it, each thread's timeout would start only when the thread ahead of
//! it had given up, and eight threads with a 10 s timeout would block for 80 s.

use std::thread;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct BusyWait {
    waited: Duration,
}

impl BusyWait {
    pub(super) fn is_within(&self, timeout: Duration) -> bool {
        self.waited < timeout
    }

    pub(super) fn pause(&mut self) {
        thread::sleep(RETRY_INTERVAL);
        self.waited += RETRY_INTERVAL;
    }
}
