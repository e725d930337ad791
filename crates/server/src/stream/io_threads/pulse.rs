//! Stops the I/O threads while the request thread is stuck. An idle thread stops when it wakes up, and a busy one at its next read.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use palisade_host::{BoxFuture, BoxedIo, Listener, Moment, SharedClock};
use parking_lot::{Condvar, Mutex};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PULSE_INTERVAL: Duration = Duration::from_millis(100);
/// The request thread counts as stuck after this long without a pulse.
pub(super) const STUCK_AFTER: Duration = Duration::from_millis(300);

/// Shows that the request thread is running.
pub(super) struct Pulse {
    /// The last pulse, as a [`Moment`] in nanoseconds. It is `u64::MAX` once the I/O threads must end.
    last: AtomicU64,
    clock: SharedClock,
    /// Only a thread that waits for the next pulse takes this mutex, so reads from sockets don't contend for it.
    waiting: Mutex<()>,
    changed: Condvar,
}

impl Pulse {
    pub(super) fn new(clock: SharedClock) -> Arc<Self> {
        let last = AtomicU64::new(clock.now().as_nanos());
        Arc::new(Self { last, clock, waiting: Mutex::new(()), changed: Condvar::new() })
    }

    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.advance(self.clock.now().as_nanos());
            tokio::time::sleep(PULSE_INTERVAL).await;
        }
    }

    /// Lets the I/O threads continue, so that they can end.
    pub(super) fn end(&self) {
        self.advance(u64::MAX);
    }

    fn advance(&self, nanos: u64) {
        // Without the mutex, a thread that has just found the old value could miss the notification.
        let _waiting = self.waiting.lock();
        self.last.fetch_max(nanos, Ordering::Relaxed);
        self.changed.notify_all();
    }

    fn is_stuck(&self) -> bool {
        self.clock.now().since(Moment::from_nanos(self.last.load(Ordering::Relaxed))) > STUCK_AFTER
    }

    /// Blocks the calling thread, which must not hold a lock that the request thread needs.
    pub(super) fn wait_while_stuck(&self) {
        if self.is_stuck() {
            self.changed.wait_while(&mut self.waiting.lock(), |()| self.is_stuck());
        }
    }

    pub(super) fn guard(self: Arc<Self>, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(Guarded { inner: listener, pulse: self })
    }
}

struct Guarded<T> {
    inner: T,
    pulse: Arc<Pulse>,
}

impl Listener for Guarded<Box<dyn Listener>> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(async {
            let (inner, address) = self.inner.accept().await?;
            Ok((Box::new(Guarded { inner, pulse: self.pulse.clone() }) as BoxedIo, address))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

impl AsyncRead for Guarded<BoxedIo> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_read(cx, buffer);
        if polled.is_ready() {
            self.pulse.wait_while_stuck();
        }
        polled
    }
}

// Writes never wait, because HTTP/2 writes while it holds the lock of a connection's streams.
impl AsyncWrite for Guarded<BoxedIo> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
