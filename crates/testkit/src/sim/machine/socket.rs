//! The sockets of the simulated network.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use palisade_host::dns::Resolver;
use palisade_host::{BoxFuture, BoxedIo, Listener, Net, SharedNet};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::network::{Backlog, End, Network, Packet, wake};

/// A writer waits while the other end has this many unread bytes.
const UNREAD_BYTES_MAX: usize = 1 << 20;

impl Network {
    /// Returns the network for a new process on the machine with this name.
    pub(crate) fn of(&self, machine: &str) -> SharedNet {
        let interface = Interface { network: self.clone(), machine: machine.to_owned() };
        Arc::new(Resolver::new(Arc::new(interface), self.clone()))
    }
}

struct Interface {
    network: Network,
    machine: String,
}

pub(super) fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(machine, port)| Some((machine, port.parse().ok()?)));
    parts.ok_or_else(|| ErrorKind::InvalidInput.into())
}

/// Nodes count connections by address, so each machine needs its own. No real packet ever goes there.
pub(super) fn ip_address(machine: &str) -> Ipv4Addr {
    let [high, low] = machine
        .bytes()
        .fold(0_u16, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()))
        .to_be_bytes();
    Ipv4Addr::new(198, 18, high, low)
}

impl Net for Interface {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let place = (self.machine.clone(), split(address)?.1);
            self.network.0.lock().listeners.insert(place.clone(), Backlog::default());
            Ok(Box::new(SimListener { network: self.network.clone(), place }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let address: SocketAddr = address.parse().map_err(io::Error::other)?;
            let machine = self.network.0.lock().names.machine_at(address.ip());
            let id = self.network.0.lock().open(&self.machine, &machine, address.port());
            let socket = Socket { network: self.network.clone(), id, side: 0 };
            let opened = |context: &mut Context<'_>| {
                socket.poll(|own, _| match own {
                    End { is_open: true, .. } => Poll::Ready(Ok(())),
                    End { is_reset: true, .. } => Poll::Ready(Err(ErrorKind::ConnectionRefused.into())),
                    _ => wait(&mut own.reader, context),
                })
            };
            poll_fn(opened).await?;
            Ok(Box::new(socket) as BoxedIo)
        })
    }
}

fn wait<T>(waker: &mut Option<std::task::Waker>, context: &Context<'_>) -> Poll<T> {
    *waker = Some(context.waker().clone());
    Poll::Pending
}

struct SimListener {
    network: Network,
    place: (String, u16),
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(poll_fn(|context| {
            let mut state = self.network.0.lock();
            let backlog = state.listeners.entry(self.place.clone()).or_default();
            let Some(id) = backlog.connections.pop_front() else { return wait(&mut backlog.waker, context) };
            let from = SocketAddr::from((ip_address(&state.connections[&id][1].route.from), id as u16));
            Poll::Ready(Ok((
                Box::new(Socket { network: self.network.clone(), id, side: 1 }) as BoxedIo,
                from,
            )))
        }))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::UNSPECIFIED, self.place.1).into())
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        let backlog = state.listeners.remove(&self.place).unwrap_or_default();
        backlog.connections.into_iter().for_each(|id| state.close(id, 1));
    }
}

struct Socket {
    network: Network,
    id: u64,
    /// Which end of the connection this is.
    side: usize,
}

impl Socket {
    /// Calls `operation` with this end and the other one.
    fn poll<T>(
        &self,
        operation: impl FnOnce(&mut End, &mut End) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match self.network.0.lock().connections.get_mut(&self.id) {
            Some([own, other]) if self.side == 0 => operation(own, other),
            Some([other, own]) => operation(own, other),
            None => Poll::Ready(Err(ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|own, other| {
            if own.received.is_empty() && !own.is_finished {
                return if own.is_reset {
                    Poll::Ready(Err(ErrorKind::ConnectionReset.into()))
                } else {
                    wait(&mut own.reader, context)
                };
            }
            let bytes = own.received.len().min(to.remaining());
            to.put_slice(&own.received.split_to(bytes));
            own.unread -= bytes;
            wake(&mut other.writer);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let has_room = self.poll(|own, other| match own.is_reset {
            true => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
            false if other.unread >= UNREAD_BYTES_MAX => wait(&mut other.writer, context),
            false => Poll::Ready(Ok(())),
        });
        has_room.map_ok(|()| {
            self.network.0.lock().send(self.id, self.side, Packet::Data(bytes.to_vec()));
            bytes.len()
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.0.lock().send(self.id, self.side, Packet::Finished);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.network.0.lock().close(self.id, self.side);
    }
}
