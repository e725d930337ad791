//! The threads that serve the connections of clients: TLS, HTTP, authentication, parsing, signing and encoding.
//!
//! Everything that needs one order stays on the *request thread*, which started the node: proposing, applying and the lease clock.
//! Decoded frames reach it through `stream/intake.rs`, and the responses return through each client's queue. Waking another thread
//! costs about as much as handling a request, so [`Wakeups`] does that once for a whole batch of responses.
//!
//! A node whose request thread is stuck must not look healthy by answering pings and accepting connections. So the I/O threads
//! stop while the request thread's [`Pulse`] is missing, and to its clients, the node looks frozen.

mod pulse;

use std::io;
use std::sync::Arc;
use std::task::Waker;

use palisade_host::{Listener, SharedClock};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use self::pulse::Pulse;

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
        let pulse = Pulse::new(clock.clone());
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

    /// Makes the connections of a listener stop while the request thread is stuck, even on a thread that never goes to sleep.
    pub(crate) fn guard(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        self.pulse.clone().guard(listener)
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.pulse.end();
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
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
    use std::io::Write;
    use std::time::Duration;

    use palisade_host::{ManualClock, Net, TcpNet};
    use tokio::io::AsyncReadExt;

    use super::pulse::STUCK_AFTER;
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

    #[tokio::test]
    async fn a_busy_io_thread_reads_nothing_while_the_request_thread_is_stuck() {
        let clock = Arc::new(ManualClock::default());
        let threads = IoThreads::start(1, &(clock.clone() as SharedClock)).unwrap().unwrap();
        let mut listener = threads.guard(TcpNet.listen("127.0.0.1:0").await.unwrap());
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = threads.handle.spawn(async move {
            // This task is always ready, so the thread never sleeps.
            tokio::spawn(std::future::poll_fn(|context| {
                context.waker().wake_by_ref();
                std::task::Poll::<()>::Pending
            }));
            listener.accept().await.unwrap().0
        });
        let mut connection = accepted.await.unwrap();
        clock.advance(STUCK_AFTER * 2);
        client.write_all(&[7]).unwrap();
        let read = threads.handle.spawn(async move { connection.read_u8().await.unwrap() });
        std::thread::sleep(Duration::from_millis(500));
        assert!(!read.is_finished());
        assert_eq!(read.await.unwrap(), 7);
    }
}
