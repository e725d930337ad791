//! A TLS connection.
//!
//! An accepted connection makes its handshake when it is first read or written, not in the loop that accepts
//! connections. So a slow handshake delays no other connection, and the limits and timeouts of `connections.rs` also
//! cover handshakes.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsAcceptor, TlsStream, server};

use super::faults::{self, HandshakeFault};
use super::handshakes;
use super::port::{PortSettings, PortTls};
use crate::net::{BoxFuture, BoxedIo};

/// Is called if the handshake of an accepted connection fails.
pub(crate) type OnFault = Box<dyn Fn(HandshakeFault, &io::Error) + Send>;

impl PortTls {
    /// Wraps an accepted connection. The handshake sets `name` if the other side presents a certificate with a name.
    pub(crate) fn accept(&self, io: BoxedIo, name: Arc<OnceLock<String>>, on_fault: OnFault) -> BoxedIo {
        let settings = self.settings();
        let accept = TlsAcceptor::from(settings.server.clone()).accept(io);
        // The few handshakes between nodes must not queue behind those of clients.
        let handshake: BoxFuture<'static, _> =
            if settings.is_for_clients() { Box::pin(handshakes::run(accept)) } else { Box::pin(accept) };
        Box::new(Stream::Accepting { handshake, settings, name, on_fault })
    }
}

#[allow(clippy::large_enum_variant, reason = "the whole stream is boxed, and is open for most of its life")]
pub(super) enum Stream {
    Accepting {
        handshake: BoxFuture<'static, io::Result<server::TlsStream<BoxedIo>>>,
        settings: Arc<PortSettings>,
        name: Arc<OnceLock<String>>,
        on_fault: OnFault,
    },
    Open {
        stream: TlsStream<BoxedIo>,
        /// See [`PortSettings::is_withdrawn`]. `None` if no certificate has authenticated the other side.
        is_withdrawn: Option<Arc<AtomicBool>>,
    },
    /// The handshake has failed.
    Failed,
}

impl Stream {
    /// Completes the handshake if necessary, and returns the encrypted stream.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<BoxedIo>>>> {
        if let Self::Accepting { handshake, settings, name, on_fault } = self {
            let opened = ready!(Pin::new(handshake).poll(cx)).and_then(|stream| {
                let mut is_withdrawn = None;
                if let Some(found) = settings.name_in(stream.get_ref().1.peer_certificates())? {
                    name.get_or_init(|| found);
                    is_withdrawn = Some(settings.is_withdrawn.clone());
                }
                Ok(Self::Open { stream: stream.into(), is_withdrawn })
            });
            if let Err(error) = &opened
                && let Some(fault) = HandshakeFault::of(error)
            {
                on_fault(fault, error);
            }
            // If `opened` is an error, `?` returns and the state stays `Failed`. It must not stay `Accepting`, because
            // polling a failed handshake again would panic.
            *self = Self::Failed;
            *self = opened?;
        }
        Poll::Ready(match self {
            Self::Open { is_withdrawn: Some(flag), .. } if flag.load(Ordering::Relaxed) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "a certificate authority was removed"))
            }
            Self::Open { stream, .. } => Ok(Pin::new(stream)),
            Self::Accepting { .. } | Self::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // In TLS 1.3, a caller learns only with its first read that its certificate was rejected.
        ready!(self.poll_open(cx))?.poll_read(cx, buf).map_err(faults::for_caller)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Open { stream, .. } => Pin::new(stream).poll_shutdown(cx),
            Self::Accepting { .. } | Self::Failed => Poll::Ready(Ok(())),
        }
    }
}
