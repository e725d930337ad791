//! Network connections. The traits let a simulation replace the real network.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::dns::Resolver;
use crate::names::{reachable, resolve};

/// Maximum number of connections that wait in the kernel until they are accepted. If this queue is full, the kernel
/// drops a connection attempt, and the client's TCP repeats it only after 1 s.
const BACKLOG: u32 = 4_096;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub type BoxedIo = Box<dyn Io>;

/// Accepts connections.
pub trait Listener: Send {
    /// Waits for the next connection. Returns it with the address of the other side.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>>;

    /// Returns the local address, including the port that the system has chosen.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// Opens connections and listeners.
pub trait Net: Send + Sync {
    /// Listens on `address`, for example `127.0.0.1:7400`.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// Connects to `address`, which has the form `host:port`. The caller must set a timeout.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>>;

    /// Returns the resolver if this network remembers addresses. The functions in [`crate::dns`] use it.
    fn resolver(&self) -> Option<&Resolver> {
        None
    }
}

pub type SharedNet = Arc<dyn Net>;

/// TCP connections without Nagle's algorithm, which would delay small messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

impl Net for TcpNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            // A host name can have several addresses. Use the first one that can be bound.
            let mut listener: io::Result<TcpListener> = Err(io::ErrorKind::AddrNotAvailable.into());
            for address in resolve(address).await? {
                listener = listener.or_else(|_| bind(address));
            }
            Ok(Box::new(listener?) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let stream = TcpStream::connect(reachable(address).await).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = Self::accept(self).await?;
            stream.set_nodelay(true)?;
            Ok((Box::new(stream) as BoxedIo, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }
}

/// Returns the host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
