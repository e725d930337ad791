//! Carries the frames of clients from the I/O threads to the request thread, which alone may hand them to the coordinator.
//!
//! A sender doesn't wait until its frame is handled, so all the small frames that a stream has ready share one wakeup and one
//! batch of log entries. The stream's [`Lane`] limits their size, and keeps them in order if one has to wait for the log.
//!
//! A frame keeps its stream open until it is handled. So a request takes effect even if its sender disconnects at once, as it does
//! without I/O threads.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use palisade_proto::v1::ClientFrame;
use prost::Message;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;

use super::EdgeStream;
use crate::coordinator::ClientStream;

/// Maximum size of one stream's unhandled frames in KiB, each rounded up. A larger frame waits until it is alone.
const LANE_KIB: u32 = 64;
/// After this many requests, the request thread turns to its other work.
const REQUESTS_AT_ONCE: usize = 256;

/// The unhandled frames of one stream.
pub(super) struct Lane {
    room: Arc<Semaphore>,
    /// Locked while a frame is being handled. Later frames get it in the order in which they asked.
    turn: Mutex<()>,
}

impl Lane {
    pub(super) fn new() -> Self {
        Self { room: Arc::new(Semaphore::new(LANE_KIB as usize)), turn: Mutex::default() }
    }

    /// Waits until the coordinator has handled all frames.
    pub(super) async fn flush(&self) {
        drop(self.room.acquire_many(LANE_KIB).await);
    }
}

struct Arrival {
    edge: Arc<EdgeStream>,
    stream: Arc<ClientStream>,
    frame: ClientFrame,
    _room: OwnedSemaphorePermit,
}

/// Tells the request thread that frames have arrived.
#[derive(Default)]
struct Signal {
    is_scheduled: AtomicBool,
    arrived: Notify,
}

impl Signal {
    /// An I/O thread first reads its other ready connections, so that their frames share a wakeup and a batch of log entries.
    fn send(self: &Arc<Self>) {
        if self.is_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let signal = self.clone();
        tokio::spawn(async move {
            yield_now().await;
            signal.is_scheduled.swap(false, Ordering::AcqRel);
            signal.arrived.notify_one();
        });
    }
}

pub(crate) struct Intake {
    /// Each frame belongs to an open stream or call. So their limits and `LANE_KIB` limit this queue.
    arrivals: mpsc::UnboundedSender<Arrival>,
    signal: Arc<Signal>,
}

impl Intake {
    /// Returns the queue, and the task that must empty it on the request thread.
    pub(crate) fn new() -> (Self, impl Future<Output = ()>) {
        let (arrivals, receiver) = mpsc::unbounded_channel();
        let signal = Arc::new(Signal::default());
        (Self { arrivals, signal: signal.clone() }, take_frames(receiver, signal))
    }

    /// Never waits with a stream's first frame, because a caller that disconnects cancels the wait.
    pub(super) async fn send(&self, edge: Arc<EdgeStream>, stream: Arc<ClientStream>, frame: ClientFrame) {
        let kib = (frame.encoded_len() / 1_024 + 1).min(LANE_KIB as usize) as u32;
        let Ok(room) = unconstrained(edge.lane.room.clone().acquire_many_owned(kib)).await else { return };
        // This fails only when the node stops, which ends the stream.
        let _ = self.arrivals.send(Arrival { edge, stream, frame, _room: room });
        self.signal.send();
    }
}

async fn take_frames(mut arrivals: mpsc::UnboundedReceiver<Arrival>, signal: Arc<Signal>) {
    loop {
        signal.arrived.notified().await;
        let mut requests = 0;
        while let Ok(arrival) = arrivals.try_recv() {
            requests += arrival.frame.requests.len().max(1);
            // A panic while handling one frame must not end the intake for all clients.
            let mut handling = Box::pin(AssertUnwindSafe(arrival.handle()).catch_unwind());
            // A frame can wait for room in the log, which must not delay the keepalives of other streams.
            // Without `unconstrained`, tokio could suspend a frame before it has asked for its turn.
            if unconstrained(handling.as_mut()).now_or_never().is_none() {
                tokio::spawn(handling);
            }
            if requests >= REQUESTS_AT_ONCE {
                requests = 0;
                yield_now().await;
            }
        }
    }
}

impl Arrival {
    async fn handle(self) {
        let Self { edge, stream, frame, _room } = self;
        let _turn = edge.lane.turn.lock().await;
        // After a change of the leader, the client sends its requests again.
        if !stream.is_closed() {
            edge.coordinator.handle(&stream, frame, edge.coordinator.state.host.clock.now()).await;
        }
    }
}
