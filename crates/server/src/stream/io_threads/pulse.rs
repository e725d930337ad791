//! Stops the I/O threads while the request thread is stuck. An idle thread stops when it wakes up, and a busy one at its next read.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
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
    /// `None` once the I/O threads must end.
    last: Mutex<Option<Moment>>,
    clock: SharedClock,
    changed: Condvar,
}

impl Pulse {
    pub(super) fn new(clock: SharedClock) -> Arc<Self> {
        Arc::new(Self { last: Mutex::new(Some(clock.now())), clock, changed: Condvar::new() })
    }

    pub(super) async fn run(self: Arc<Self>) {
        loop {
            if let Some(last) = &mut *self.last.lock() {
                *last = self.clock.now();
            }
            self.changed.notify_all();
            tokio::time::sleep(PULSE_INTERVAL).await;
        }
    }

    /// Lets the I/O threads continue, so that they can end.
    pub(super) fn end(&self) {
        *self.last.lock() = None;
        self.changed.notify_all();
    }

    /// Blocks the calling thread, which must not hold a lock that the request thread needs.
    pub(super) fn wait_while_stuck(&self) {
        let is_stuck =
            |last: &mut Option<Moment>| last.is_some_and(|last| self.clock.now().since(last) > STUCK_AFTER);
        self.changed.wait_while(&mut self.last.lock(), is_stuck);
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
