//! Decides which connections of a listening port stay open, so that unauthenticated callers can't exhaust the port.
//!
//! Every connection starts as that of a *stranger*. It becomes *trusted* when a caller has authenticated on it and the
//! server calls `ConnectionControl::trust`. A stranger must send its first request soon, and the server reads only a
//! limited number of bytes for each of its requests. If the port is full, a new connection replaces a stranger's
//! connection, never a trusted one. So strangers can't keep real clients out by opening many connections.
//!
//! `Port` counts the connections and chooses the one to replace. `transport.rs` calls it for each accepted socket and
//! gets an `Admitted`, which it checks before every read and write.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep};

/// A connection must finish its TLS handshake and the headers of its first request within this time.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// From this number of strangers' connections on, a new connection replaces one of them, even if the port isn't full.
/// The connection chosen for replacement stays open if it is younger than `YOUNG_FOR`.
const STRANGERS_MAX: usize = 2_048;
/// From this number of strangers' connections on, young connections are replaced as well. It is higher than
/// `STRANGERS_MAX` because many clients connect at once after a leader change, and each is a stranger until it has
/// authenticated.
const YOUNG_STRANGERS_MAX: usize = 10_000;
/// A connection counts as young for this time after it was accepted.
const YOUNG_FOR: Duration = Duration::from_secs(2);
/// A connection closes if the server hasn't read from it for this time because of `STRANGER_BYTES_MAX`. A real client
/// that sends a large first request is authenticated sooner, and then reading continues.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The server stops reading after a stranger has sent this many bytes since its last request began.
const STRANGER_BYTES_MAX: usize = 32 << 10;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The open connections of one port. To avoid deadlocks, code that needs both mutexes locks the port first, and then
/// the state of a connection.
#[derive(Default)]
pub(crate) struct Port {
    /// The number of the connection that was accepted last. The next one gets this number plus 1.
    last_number: u64,
    trusted_count: usize,
    stranger_count: usize,
    /// The connections of strangers, by their source address and then by their number, which is the order of arrival.
    strangers: BTreeMap<IpAddr, BTreeMap<u64, Arc<ConnectionControl>>>,
}

impl Port {
    /// Adds a connection as that of a stranger, and closes another stranger's connection if a limit is reached. `max`
    /// is the maximum number of all connections. Returns `None` if the port already has `max` trusted ones.
    pub(crate) fn admit(shared: &Arc<Mutex<Self>>, max: usize, from: IpAddr) -> Option<Admitted> {
        let mut port = lock(shared);
        let is_full =
            port.trusted_count + port.stranger_count >= max || port.stranger_count >= YOUNG_STRANGERS_MAX;
        if is_full || port.stranger_count >= STRANGERS_MAX {
            // Choose the oldest connection of the address that has the most. So a machine that floods the port loses
            // its own connections first.
            let of_busiest_source = port.strangers.values().max_by_key(|connections| {
                (connections.len(), std::cmp::Reverse(connections.keys().next().copied()))
            });
            let oldest = of_busiest_source?.values().next()?.clone();
            if is_full || oldest.accepted.elapsed() >= YOUNG_FOR {
                port.remove_stranger(&oldest);
                oldest.close();
            }
        }
        port.last_number += 1;
        let control = Arc::new(ConnectionControl {
            port: shared.clone(),
            source: source(from),
            number: port.last_number,
            accepted: Instant::now(),
            state: Mutex::default(),
            ending: Notify::new(),
            buffered_bytes: AtomicUsize::new(0),
        });
        port.add_stranger(&control);
        Some(Admitted {
            control,
            first_request_timer: Box::pin(sleep(FIRST_REQUEST_TIMEOUT)),
            stall_timer: None,
        })
    }

    fn add_stranger(&mut self, connection: &Arc<ConnectionControl>) {
        self.stranger_count += 1;
        self.strangers.entry(connection.source).or_default().insert(connection.number, connection.clone());
    }

    /// Removes the connection from the strangers. Returns false if it wasn't among them: it is trusted, or was already
    /// removed.
    fn remove_stranger(&mut self, connection: &ConnectionControl) -> bool {
        let Some(of_source) = self.strangers.get_mut(&connection.source) else { return false };
        let is_removed = of_source.remove(&connection.number).is_some();
        if of_source.is_empty() {
            self.strangers.remove(&connection.source);
        }
        self.stranger_count -= usize::from(is_removed);
        is_removed
    }
}

/// Returns the address under which connections are counted. For IPv6 this is the /64 network, because one machine often
/// owns a whole such network and could use another address for each connection.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

/// Lets a request handler trust, distrust or close the connection on which the request arrived.
pub struct ConnectionControl {
    port: Arc<Mutex<Port>>,
    source: IpAddr,
    number: u64,
    accepted: Instant,
    state: Mutex<State>,
    ending: Notify,
    /// The bytes of requests and responses that the server keeps in memory for this connection. The server counts them.
    pub buffered_bytes: AtomicUsize,
}

#[derive(Default)]
struct State {
    /// True once a request has arrived or the connection was trusted. `FIRST_REQUEST_TIMEOUT` no longer applies then.
    has_request: bool,
    is_closed: bool,
    lingers: bool,
    /// The value that was passed to `trust`. `None` for a stranger.
    permit: Option<Box<dyn Any + Send>>,
    /// The bytes that were read since the last request began.
    read_bytes: usize,
    /// Wakes the task that serves the connection.
    waker: Option<Waker>,
}

impl ConnectionControl {
    /// Records that the headers of a request have arrived. This cancels the timeout for the first request, and restarts
    /// the count of bytes that a stranger may send.
    pub fn note_request(&self) {
        self.change(|state| (state.has_request, state.read_bytes) = (true, 0));
    }

    pub fn is_trusted(&self) -> bool {
        lock(&self.state).permit.is_some()
    }

    /// Exempts the connection from the limits for strangers. Does nothing if it is already trusted.
    ///
    /// `permit` can be any value. It is dropped when the connection closes, or by `distrust`. The server passes a value
    /// that counts this connection against the caller's connection limit until it is dropped.
    pub fn trust(&self, permit: impl Any + Send) {
        let permit: Box<dyn Any + Send> = Box::new(permit);
        let mut port = lock(&self.port);
        if port.remove_stranger(self) {
            port.trusted_count += 1;
            self.change(|state| (state.has_request, state.permit) = (true, Some(permit)));
        }
    }

    /// Treats the connection as that of a stranger again, and drops its permit.
    pub fn distrust(self: &Arc<Self>) {
        let mut port = lock(&self.port);
        let mut state = lock(&self.state);
        if state.permit.take().is_some() {
            state.read_bytes = 0;
            port.trusted_count -= 1;
            port.add_stranger(self);
        }
    }

    /// Closes the connection, and drops everything that it hasn't sent yet.
    pub fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    /// Asks the server of this connection to finish the open requests and accept no more. With HTTP/2, it sends `GOAWAY`.
    pub fn shut_down(&self) {
        self.ending.notify_one();
    }

    /// Waits until `shut_down` is called or the connection has closed. Only the connection's server may call this.
    pub async fn ending(&self) {
        self.ending.notified().await;
    }

    /// Makes the end of the connection wait a moment for what the client still sends. If a socket closes with unread
    /// data, the kernel resets the connection, and the client may never see the last response.
    pub fn linger(&self) {
        lock(&self.state).lingers = true;
    }

    pub(crate) fn lingers(&self) -> bool {
        lock(&self.state).lingers
    }

    /// Changes the state, and wakes the task that serves the connection so that it sees the change.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.state);
        change(&mut state);
        if let Some(waker) = &state.waker {
            waker.wake_by_ref();
        }
    }
}

impl std::fmt::Debug for ConnectionControl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionControl").field("number", &self.number).finish_non_exhaustive()
    }
}

/// An accepted connection, with its timers. The port counts the connection as open until this value is dropped.
pub(crate) struct Admitted {
    pub(crate) control: Arc<ConnectionControl>,
    first_request_timer: Pin<Box<Sleep>>,
    /// `Some` while the server has stopped reading because a stranger has sent `STRANGER_BYTES_MAX` bytes.
    stall_timer: Option<Pin<Box<Sleep>>>,
}

impl Admitted {
    /// Fails if `close` was called, or if the first request didn't arrive in time. Otherwise registers the current
    /// task, so that it is woken when one of these happens.
    pub(crate) fn check_open(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let mut state = lock(&self.control.state);
        if state.is_closed
            || (!state.has_request && self.first_request_timer.as_mut().poll(context).is_ready())
        {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        state.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        Ok(())
    }

    /// Waits until the server may read more. Fails if the connection must close, or after waiting for `STALL_TIMEOUT`.
    pub(crate) fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        let state = lock(&self.control.state);
        if state.permit.is_some() || state.read_bytes < STRANGER_BYTES_MAX {
            self.stall_timer = None;
            return Poll::Ready(Ok(()));
        }
        let stall_timer = self.stall_timer.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
        stall_timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    pub(crate) fn note_read(&self, bytes: usize) {
        let mut state = lock(&self.control.state);
        state.read_bytes = state.read_bytes.saturating_add(bytes);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut port = lock(&self.control.port);
        port.remove_stranger(&self.control);
        let state = std::mem::take(&mut *lock(&self.control.state));
        port.trusted_count -= usize::from(state.permit.is_some());
        self.control.shut_down();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects from the address 10.0.0.`host` to a port that has room for 4 connections.
    fn admit(port: &Arc<Mutex<Port>>, host: u8) -> Option<Admitted> {
        Port::admit(port, 4, IpAddr::from([10, 0, 0, host]))
    }

    fn is_open(connection: &mut Admitted) -> bool {
        connection.check_open(&mut Context::from_waker(Waker::noop())).is_ok()
    }

    #[tokio::test]
    async fn full_port_closes_a_stranger_of_the_busiest_address() {
        let port = Arc::default();
        let mut open = [1, 2, 2, 2].map(|host| admit(&port, host).unwrap());
        open[1].control.trust(());
        assert!(admit(&port, 3).is_some());
        assert_eq!(open.each_mut().map(is_open), [true, true, false, true]);
    }

    #[tokio::test]
    async fn port_full_of_trusted_connections_refuses_new_ones() {
        let port = Arc::default();
        let open = [1; 4].map(|host| admit(&port, host).unwrap());
        open.iter().for_each(|connection| connection.control.trust(()));
        assert!(admit(&port, 2).is_none());
        open[0].control.distrust();
        assert!(admit(&port, 2).is_some());
    }

    #[tokio::test]
    async fn stranger_is_read_only_up_to_its_limit() {
        let mut connection = admit(&Arc::default(), 1).unwrap();
        let mut context = Context::from_waker(Waker::noop());
        connection.note_read(STRANGER_BYTES_MAX);
        assert!(connection.poll_readable(&mut context).is_pending());
        connection.control.trust(());
        assert!(connection.poll_readable(&mut context).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn stranger_that_sends_too_much_is_closed() {
        let mut connection = admit(&Arc::default(), 1).unwrap();
        connection.control.note_request();
        connection.note_read(STRANGER_BYTES_MAX);
        let read = std::future::poll_fn(|context| connection.poll_readable(context));
        assert!(tokio::time::timeout(2 * STALL_TIMEOUT, read).await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn young_strangers_stay_open_if_the_port_has_room() {
        let port = Arc::default();
        let admit = || Port::admit(&port, usize::MAX, IpAddr::from([10, 0, 0, 1])).unwrap();
        let mut open: Vec<_> = (0..=STRANGERS_MAX).map(|_| admit()).collect();
        assert!(is_open(&mut open[0]));
        sleep(YOUNG_FOR).await;
        open.push(admit());
        assert!(!is_open(&mut open[0]));
    }
}
