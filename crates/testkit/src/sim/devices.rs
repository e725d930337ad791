//! The network and the snapshot store of a node, as the active faults change them.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use palisade_host::{BoxFuture, BoxedIo, Listener, Net, SharedNet};
use palisade_raft::{MemorySnapshots, OpenError, SnapshotStore};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::lasting_fault::{Connection, Fault};

/// A message that hangs is sent again after this time.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// The faults that are active now.
pub(crate) type Active = Arc<Mutex<Vec<Fault>>>;

/// What a device needs to find the faults that concern it.
#[derive(Clone)]
pub(crate) struct Plug {
    pub(crate) node: usize,
    pub(crate) active: Active,
}

impl Plug {
    pub(crate) fn net(&self, net: SharedNet) -> SharedNet {
        Arc::new(Faulty { inner: net, plug: self.clone() })
    }

    pub(crate) fn snapshots(&self, store: MemorySnapshots) -> Arc<dyn SnapshotStore> {
        Arc::new(Faulty { inner: store, plug: self.clone() })
    }

    /// Makes the incoming messages of a stream subject to the faults, if the host `other` is a node.
    fn stream(&self, stream: BoxedIo, other: &str) -> BoxedIo {
        let number = other.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        let Some(number) = number else { return stream };
        let opened = turmoil::sim_elapsed().unwrap_or_default();
        let connection = Connection { from: number - 1, to: self.node, opened };
        Box::new(Stream { stream, connection, active: self.active.clone(), hanging: Vec::new(), retry: None })
    }
}

struct Faulty<T> {
    inner: T,
    plug: Plug,
}

impl Net for Faulty<SharedNet> {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let inner = self.inner.listen(address).await?;
            Ok(Box::new(Faulty { inner, plug: self.plug.clone() }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        let host = address.split(':').next().unwrap_or_default();
        Box::pin(async move { Ok(self.plug.stream(self.inner.connect(address).await?, host)) })
    }
}

impl Listener for Faulty<Box<dyn Listener>> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.inner.accept().await?;
            Ok((self.plug.stream(stream, &turmoil::reverse_lookup(from.ip()).unwrap_or_default()), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

struct Stream {
    stream: BoxedIo,
    connection: Connection,
    active: Active,
    /// Bytes that have arrived, but that a fault holds back.
    hanging: Vec<u8>,
    retry: Option<Pin<Box<Sleep>>>,
}

impl Stream {
    fn holds(&self, bytes: usize) -> bool {
        self.active.lock().iter().any(|fault| fault.holds(self.connection, bytes))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.hanging.is_empty() {
            let start = to.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, to))?;
            let message = &to.filled()[start..];
            if message.is_empty() || !self.holds(message.len()) {
                return Poll::Ready(Ok(()));
            }
            self.hanging = message.to_vec();
            to.set_filled(start);
        }
        while self.holds(self.hanging.len()) {
            ready!(self.retry.get_or_insert_with(|| Box::pin(sleep(RETRANSMIT))).as_mut().poll(context));
            self.retry = None;
        }
        let bytes = self.hanging.len().min(to.remaining());
        to.put_slice(self.hanging.drain(..bytes).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl SnapshotStore for Faulty<MemorySnapshots> {
    fn path(&self) -> PathBuf {
        self.inner.path()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        self.inner.newest()
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        self.inner.read(index)
    }

    fn save(
        &self,
        index: u64,
        write: &mut dyn FnMut(&mut dyn io::Write) -> io::Result<()>,
    ) -> Result<(), OpenError> {
        match self.plug.active.lock().contains(&Fault::FullDisk { node: self.plug.node }) {
            true => self.inner.save(index, &mut |_| Err(io::ErrorKind::StorageFull.into())),
            false => self.inner.save(index, write),
        }
    }

    fn blocks(&self) -> bool {
        false
    }
}
