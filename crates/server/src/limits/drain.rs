//! Lets the clients of a stopping node leave gradually.
//!
//! In a rolling restart, a client's standby connection may have ended with the previous node. If thousands of clients then
//! lost their last connection at once, they would all need a TLS handshake for their next renewal. So a stopping node refuses
//! new connections, and keeps serving the existing ones while it closes them one by one.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use palisade_host::{BoxFuture, BoxedIo, ConnectionControl, Listener};
use tokio::sync::watch;
use tokio::time::sleep;

/// The other nodes can take this many connections at once.
const AT_ONCE_MAX: u32 = 500;
/// The time between the closing of two connections, unless that would exceed `DRAIN_MAX`.
const INTERVAL: Duration = Duration::from_millis(2);
/// With the leadership transfer, this stays within the 10 s after which Docker kills a process.
const DRAIN_MAX: Duration = Duration::from_secs(6);
/// After its turn, a connection has this time to finish its calls.
const CALLS_WAIT: Duration = Duration::from_millis(500);

/// Ends a connection without failing its calls. Only those that never finish by themselves, such as streams, are cut off.
pub(crate) async fn end(connection: &ConnectionControl) {
    connection.shut_down();
    sleep(CALLS_WAIT).await;
    connection.close();
}

#[derive(Default)]
pub(crate) struct Drain {
    /// The time between two connections, once the drain has begun. Each connection and the listener have a receiver.
    interval: watch::Sender<Option<Duration>>,
    next_turn: AtomicU32,
}

impl Drain {
    /// Returns when few enough connections are left, which is immediately on most nodes.
    pub(crate) async fn run(&self) {
        let connections = u32::try_from(self.interval.receiver_count()).unwrap_or(u32::MAX);
        let excess = connections.saturating_sub(AT_ONCE_MAX);
        if excess == 0 {
            return;
        }
        let interval = INTERVAL.min(DRAIN_MAX / excess);
        tracing::info!(connections, time = ?(interval * excess), "closing the client connections gradually");
        self.interval.send_replace(Some(interval));
        sleep(interval * excess).await;
    }

    /// Returns when the calling connection should close.
    pub(crate) async fn turn(&self) {
        let mut changes = self.interval.subscribe();
        let interval = changes.wait_for(Option::is_some).await.ok().and_then(|interval| *interval);
        sleep(interval.unwrap_or_default() * self.next_turn.fetch_add(1, Relaxed)).await;
    }

    /// Returns a listener that closes when the drain begins, so that clients don't come back.
    pub(crate) fn guard(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(Guarded { listener: Some(listener), interval: self.interval.subscribe() })
    }
}

struct Guarded {
    listener: Option<Box<dyn Listener>>,
    interval: watch::Receiver<Option<Duration>>,
}

impl Listener for Guarded {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(async move {
            if let Some(listener) = &mut self.listener {
                tokio::select! {
                    biased;
                    _ = self.interval.changed() => {}
                    accepted = listener.accept() => return accepted,
                }
            }
            self.listener = None;
            pending().await
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.as_ref().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};
    use tokio::time::{Instant, timeout};

    use super::*;

    /// Returns the duration of the drain, and the number of connections that close within its first second.
    async fn drain(connections: usize) -> (Duration, usize) {
        let (drain, began) = (Drain::default(), Instant::now());
        let turns = join_all((0..connections).map(|_| timeout(Duration::from_secs(2), drain.turn())));
        let run = async {
            sleep(Duration::from_secs(1)).await;
            drain.run().await;
            began.elapsed() - Duration::from_secs(1)
        };
        let (turns, took) = join(turns, run).await;
        (took, turns.iter().flatten().count())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_crowd_leaves_gradually_and_within_the_limit() {
        assert_eq!(drain(500).await, (Duration::ZERO, 0));
        assert_eq!(drain(2_000).await, (Duration::from_secs(3), 501));
        assert_eq!(drain(6_500).await, (DRAIN_MAX, 1_001));
    }
}
