//! Creates gRPC channels and servers on top of a [`Net`], with the same timeouts and HTTP/2 limits everywhere.
//!
//! `channel` is for outgoing connections. A server gets its connections from `Incoming`, which accepts sockets, applies
//! the connection limits of `connections.rs`, and adds TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Server};
use tower::service_fn;

use crate::connections::{Admitted, ConnectionControl, Port};
use crate::net::{BoxedIo, Listener, SharedNet};
use crate::tls::{HandshakeFault, PortTls};

/// Bytes that can be in transit on one HTTP/2 stream. The default of 64 KiB slows large batches down.
const STREAM_WINDOW: u32 = 4 << 20;
/// Bytes that can be in transit on one connection.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// The same two limits at the ports for clients. A node must be able to buffer them for thousands of connections.
const CLIENT_STREAM_WINDOW: u32 = 256 << 10;
const CLIENT_CONNECTION_WINDOW: u32 = 512 << 10;
/// A connection attempt may take as long as the channel's ping interval, which is longer on slow links, within these limits.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The maximum number of streams on one connection.
const STREAMS_MAX: u32 = 1_024;
/// The maximum number of accepted connections that the gRPC server hasn't taken yet. At a full port, each new
/// connection replaces an older one, whose socket closes only when the server polls it. A short queue keeps the accept
/// loop from running far ahead of the server, and so from piling up such sockets.
const ACCEPT_QUEUE: usize = 16;
/// The task of a connection yields to other tasks after it has been reading for this time without having to wait.
/// Otherwise a client that floods the node with small HTTP/2 frames would delay Raft's heartbeats.
const READ_TIME_SLICE: Duration = Duration::from_millis(2);
/// A connection that lingers discards what the client sends for at most this time.
const LINGER_TIME: Duration = Duration::from_secs(2);
/// The pause after a failed `accept`. It avoids a busy loop if the process has no free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Creates a channel to `address`, which has the form `host:port`.
///
/// It connects when it is first used, and again after each connection loss. A peer that doesn't respond is
/// noticed after at most twice the `keepalive` interval.
pub fn channel(
    net: SharedNet,
    address: &str,
    keepalive: Duration,
) -> Result<Channel, tonic::transport::Error> {
    channel_with_ping_timeout(net, address, keepalive, keepalive)
}

/// Does the same as [`channel`], but waits for `ping_timeout` for the response to a ping. On a slow link, a ping can wait behind
/// much data.
pub fn channel_with_ping_timeout(
    net: SharedNet,
    address: &str,
    keepalive: Duration,
    ping_timeout: Duration,
) -> Result<Channel, tonic::transport::Error> {
    let connect_timeout = keepalive.clamp(CONNECT_TIMEOUT_MIN, CONNECT_TIMEOUT_MAX);
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(keepalive)
        .keep_alive_timeout(ping_timeout)
        .keep_alive_while_idle(true)
        .http2_max_header_list_size(16 << 10)
        .connect_timeout(connect_timeout);
    let address = address.to_owned();
    Ok(endpoint.connect_with_connector_lazy(service_fn(move |_| {
        let net = net.clone();
        let address = address.clone();
        async move {
            match tokio::time::timeout(connect_timeout, net.connect(&address)).await {
                Ok(stream) => stream.map(TokioIo::new),
                Err(_) => {
                    let why = format!("the connection attempt timed out after {connect_timeout:?}");
                    Err(io::Error::new(io::ErrorKind::TimedOut, why))
                }
            }
        }
    })))
}

/// Creates a gRPC server with limits for each connection. It sends HTTP/2 pings at the interval `keepalive`, and closes
/// a connection if the response takes longer than another `keepalive`.
pub fn server(keepalive: Duration) -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(keepalive))
        .http2_keepalive_timeout(Some(keepalive))
        .http2_max_header_list_size(16 << 10)
        // Disconnect clients that open and cancel streams very fast, because this can overload the server
        // (CVE-2023-44487).
        .http2_max_pending_accept_reset_streams(Some(20))
}

/// Creates a server for the ports that clients use. Unlike `server`, it also accepts HTTP/1, and has smaller HTTP/2
/// flow control windows.
pub fn server_for_clients(keepalive: Duration) -> Server {
    server(keepalive)
        .accept_http1(true)
        .initial_stream_window_size(CLIENT_STREAM_WINDOW)
        .initial_connection_window_size(CLIENT_CONNECTION_WINDOW)
}

/// Accepted connections, for `Server::serve_with_incoming`. It continues after a failed `accept`.
pub struct Incoming {
    /// Accepted connections that haven't been taken yet.
    connections: mpsc::Receiver<Connection>,
    task: JoinHandle<()>,
    tls: Option<PortTls>,
    on_fault: Arc<FaultHandler>,
}

type FaultHandler = dyn Fn(SocketAddr, HandshakeFault, &io::Error) + Send + Sync;

impl Incoming {
    /// Accepts all connections until this value is dropped. The limits for unauthenticated callers don't apply.
    pub fn new(listener: Box<dyn Listener>) -> Self {
        Self::start(usize::MAX, listener, |connection| connection.trust(()))
    }

    /// Accepts connections until this value is dropped, and keeps at most `max` open. For each request, the server must
    /// call `note_request` or `trust` on [`Remote::connection`]. A connection closes if neither is called within its
    /// first 10 s.
    pub fn at_most(max: usize, listener: Box<dyn Listener>) -> Self {
        Self::start(max, listener, |_| {})
    }

    /// Spawns the accept loop. It calls `prepare` for each new connection before the server gets it.
    fn start(max: usize, mut listener: Box<dyn Listener>, prepare: fn(&ConnectionControl)) -> Self {
        let port = Arc::default();
        let (sender, connections) = mpsc::channel(ACCEPT_QUEUE);
        let task = tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((io, from)) => {
                        let Some(admitted) = Port::admit(&port, max, from.ip()) else { continue };
                        let connection = admitted.control.clone();
                        prepare(&connection);
                        let remote = Remote { address: from, connection, name: Arc::default() };
                        let accepted = Connection { io, remote, admitted, reading_since: None, linger: None };
                        if sender.send(accepted).await.is_err() {
                            return;
                        }
                    }
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                }
            }
        });
        Self { connections, task, tls: None, on_fault: Arc::new(|_, _, _| {}) }
    }

    /// Makes all connections use TLS, unless `tls` is `None`.
    pub fn with_tls(mut self, tls: Option<PortTls>) -> Self {
        self.tls = tls;
        self
    }

    /// Calls `handler` with the caller's address after each failed TLS handshake.
    pub fn on_handshake_fault(
        mut self,
        handler: impl Fn(SocketAddr, HandshakeFault, &io::Error) + Send + Sync + 'static,
    ) -> Self {
        self.on_fault = Arc::new(handler);
        self
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl futures_core::Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.connections.poll_recv(context).map(|connection| {
            let mut connection = connection?;
            if let Some(tls) = &self.tls {
                let (handler, from) = (self.on_fault.clone(), connection.remote.address);
                let on_fault = Box::new(move |fault, error: &io::Error| handler(from, fault, error));
                connection.io = tls.accept(connection.io, connection.remote.name.clone(), on_fault);
            }
            Some(Ok(connection))
        })
    }
}

/// The other side of an accepted connection. A handler gets it with `request.extensions().get::<Remote>()`.
#[derive(Clone, Debug)]
pub struct Remote {
    pub address: SocketAddr,
    pub connection: Arc<ConnectionControl>,
    /// See `certificate_name`. The TLS handshake sets it before the first request, if the other side has a certificate.
    name: Arc<OnceLock<String>>,
}

impl Remote {
    /// Returns the name in the verified certificate of the other side: the URI of a client, or the name of a node.
    pub fn certificate_name(&self) -> Option<&str> {
        self.name.get().map(String::as_str)
    }
}

/// An accepted connection. Its reads and writes fail when the limits of `connections.rs` require it to close.
pub struct Connection {
    io: BoxedIo,
    remote: Remote,
    admitted: Admitted,
    /// The start of the current series of reads that all returned data without waiting. `None` after a read had to
    /// wait.
    reading_since: Option<Instant>,
    /// `Some` once the server has sent everything, and lingers.
    linger: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    /// Discards what the client sends, until it closes the connection or `LINGER_TIME` has passed.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut discarded = [0; 16 << 10];
        while self.linger.get_or_insert_with(|| Box::pin(sleep(LINGER_TIME))).as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            let result = ready!(Pin::new(&mut *self).poll_read(cx, &mut buffer));
            if result.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.admitted.poll_readable(cx))?;
        let before = buf.filled().len();
        let was_reading = self.reading_since.is_some();
        let since = self.reading_since.take().unwrap_or_else(Instant::now);
        if was_reading && since.elapsed() > READ_TIME_SLICE {
            // The runtime wakes this task again after it has served timers and other sockets.
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        let result = ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        if was_reading && buf.filled().len() == before {
            // The connection has ended. If the server learned that now, it would drop a request that it has only just read.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        result?;
        self.reading_since = Some(since);
        self.admitted.note_read(buf.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.admitted.check_open(cx)?;
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admitted.check_open(cx)?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admitted.check_open(cx)?;
        if self.linger.is_none() {
            ready!(Pin::new(&mut self.io).poll_shutdown(cx))?;
        }
        if self.admitted.control.lingers() {
            ready!(self.poll_linger(cx));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.admitted.check_open(cx)?;
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
