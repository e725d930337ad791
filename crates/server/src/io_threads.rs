//! The threads that serve the connections of clients: TLS, HTTP, authentication, parsing, signing and encoding.
//!
//! Everything that needs one order stays on the *request thread*, which started the node: proposing, applying and the lease clock.
//! Decoded frames reach it through `stream/intake.rs`, and the responses return through each client's queue. Waking another thread
//! costs about as much as handling a request, so [`Wakeups`] does that once for a whole batch of responses.
//!
//! A node whose request thread is stuck must not look healthy by answering pings and accepting connections. So the I/O threads
//! stop while the request thread's [`Pulse`] is missing, and to its clients, the node looks frozen.

use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use palisade_host::{Moment, SharedClock};
use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const PULSE_INTERVAL: Duration = Duration::from_millis(100);
/// The request thread counts as stuck after this long without a pulse.
const STUCK_AFTER: Duration = Duration::from_millis(300);

/// Dropping this value ends the threads, and closes their connections.
pub(crate) struct IoThreads {
    /// Only `drop` takes it.
    runtime: Option<Runtime>,
    pub(crate) handle: Handle,
    pub(crate) wakeups: Arc<Wakeups>,
    pulse: Arc<Pulse>,
    _on_request_thread: JoinSet<()>,
}

impl IoThreads {
    /// Starts `count` threads, or returns `None` if that is 0. Call it on the request thread.
    pub(crate) fn start(count: usize, clock: &SharedClock) -> io::Result<Option<Self>> {
        if count == 0 {
            return Ok(None);
        }
        let pulse = Arc::new(Pulse {
            last: Mutex::new(Some(clock.now())),
            clock: clock.clone(),
            changed: Condvar::new(),
        });
        let watched = pulse.clone();
        let runtime = Builder::new_multi_thread()
            .worker_threads(count)
            .thread_name("client-io")
            .on_thread_unpark(move || watched.wait_while_stuck())
            .enable_all()
            .build()?;
        let (handle, wakeups) = (runtime.handle().clone(), Arc::new(Wakeups::default()));
        let mut tasks = JoinSet::new();
        tasks.spawn(pulse.clone().run());
        tasks.spawn(wakeups.clone().run(handle.clone()));
        Ok(Some(Self { runtime: Some(runtime), handle, wakeups, pulse, _on_request_thread: tasks }))
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        *self.pulse.last.lock() = None;
        self.pulse.changed.notify_all();
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Shows that the request thread is running.
struct Pulse {
    /// `None` once the I/O threads must end.
    last: Mutex<Option<Moment>>,
    clock: SharedClock,
    changed: Condvar,
}

impl Pulse {
    async fn run(self: Arc<Self>) {
        loop {
            if let Some(last) = &mut *self.last.lock() {
                *last = self.clock.now();
            }
            self.changed.notify_all();
            tokio::time::sleep(PULSE_INTERVAL).await;
        }
    }

    /// Blocks an I/O thread that has just woken up, and so holds no locks.
    fn wait_while_stuck(&self) {
        let is_stuck =
            |last: &mut Option<Moment>| last.is_some_and(|last| self.clock.now().since(last) > STUCK_AFTER);
        self.changed.wait_while(&mut self.last.lock(), is_stuck);
    }
}

/// The tasks on the I/O threads that have new messages to send. It has at most one for each stream.
#[derive(Default)]
pub(crate) struct Wakeups {
    wakers: Mutex<Vec<Waker>>,
    added: Notify,
}

impl Wakeups {
    /// Wakes a task after the request thread has finished what it is doing, such as applying a batch of entries.
    pub(crate) fn add(&self, waker: Waker) {
        let mut wakers = self.wakers.lock();
        wakers.push(waker);
        if wakers.len() == 1 {
            self.added.notify_one();
        }
    }

    async fn run(self: Arc<Self>, io: Handle) {
        loop {
            self.added.notified().await;
            let wakers = std::mem::take(&mut *self.wakers.lock());
            io.spawn(async { wakers.into_iter().for_each(Waker::wake) });
        }
    }
}

#[cfg(test)]
mod tests {
    use palisade_host::ManualClock;

    use super::*;

    #[tokio::test]
    async fn io_threads_stop_while_the_request_thread_is_stuck() {
        let clock = Arc::new(ManualClock::default());
        let threads = IoThreads::start(2, &(clock.clone() as SharedClock)).unwrap().unwrap();
        // This thread doesn't await, so the pulse is missing.
        clock.advance(STUCK_AFTER * 2);
        let work = threads.handle.spawn(async {
            for _ in 0..20 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        std::thread::sleep(Duration::from_millis(500));
        assert!(!work.is_finished());
        work.await.unwrap();
    }
}
