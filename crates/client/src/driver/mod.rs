//! The client's background task. It owns the connection to the cluster and all requests that await a response.
//!
//! Sessions and lock guards send it a [`Command`], with a channel for the response. Only this task changes the state of
//! sessions and requests, so it needs no mutex. It uses one gRPC stream, whose messages (*frames*) are batches of requests or
//! responses. Read `Driver::run` first. Most of the modules below add methods to `Driver`.
//!
//! - State that the task writes and callers read: [`session_state`] and [`held`]. [`handle`] sends the commands.
//! - The task's own state: [`record`] for each session, [`granted_parts`] for each granted acquisition, [`request_queue`], and
//!   the connection in [`link`].
//! - [`requests`] turns commands into requests, and [`responses`] passes the responses on: [`opening`] opens sessions,
//!   [`grants`] acquires locks, and [`releases`] releases them.
//! - [`binding`] resumes the sessions on a new stream or with a new leader. If the connected node doesn't respond,
//!   [`leader_probe`] asks another node for the leader. [`standby`] keeps that stream open for the next failover.
//!   If checks are slow, [`slow_node`] looks for a faster node.
//! - [`timers`] sends keepalives and handles timeouts. [`denial`] fails waiting calls if no node accepts this client.
//! - [`ending`] tells all callers and guards when the task ends, and [`watchdog`] reports ended leases while it can't run.
//!
//! Leases and the detection of process pauses use `Moment`, whose clock also runs while the machine is suspended. Timeouts and
//! the waits between connection attempts use tokio's `Instant`.

mod binding;
mod command;
mod deadline;
mod denial;
mod ending;
mod granted_parts;
mod grants;
mod handle;
mod held;
mod leader_probe;
mod link;
mod opening;
pub(crate) mod pause;
mod pause_report;
mod process_health;
mod record;
mod releases;
mod request_queue;
mod requests;
mod responses;
mod session_state;
mod slow_node;
pub(crate) mod spec;
mod standby;
pub(crate) mod state_file;
mod timers;
mod watchdog;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use palisade_host::{Host, Moment};
use palisade_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use self::leader_probe::LeaderProbe;
use self::link::{Link, LinkEvent, Route};
use self::pause::Pauses;
use self::pause_report::PauseReport;
use self::process_health::ProcessHealth;
use self::record::{Opening, SessionRecord};
use self::request_queue::RequestQueue;
use self::slow_node::SlowNodeDetector;
use self::standby::Standby;
use crate::connection::config::Settings;
use crate::connection::connector::Denials;

pub(crate) use self::command::{Command, GrantSender, TimedCommand};
pub(crate) use self::handle::{ClientHandle, DropQueue, Dropped, FileSession, TimedResponse};
pub(crate) use self::held::HeldPart;
pub use self::session_state::SessionState;
pub(crate) use self::session_state::{SessionHandle, SessionShared};

/// Maximum number of requests in a frame, and of commands that the task handles in one iteration of its loop.
const BATCH_MAX: usize = 512;
/// How often the task checks leases and timeouts.
const TICK: Duration = Duration::from_millis(100);

/// A keepalive that has no response yet.
struct Renewal {
    sent: Moment,
    /// If there is no response by then, the client moves to another node.
    deadline: Instant,
    /// The IDs of the sessions to renew. Empty for a ping, which only tests whether the node responds.
    sessions: Vec<u64>,
    report: v1::ProcessHealthReport,
}

/// The state of the task. Its maps are ordered, so that a simulation can replay it exactly.
pub(crate) struct Driver {
    settings: Arc<Settings>,
    host: Host,
    dropped: Arc<DropQueue>,
    /// By session ID.
    sessions: BTreeMap<u64, SessionRecord>,
    /// Sessions that are being opened. They have no ID yet, so the key is a local number from `next_opening`.
    openings: BTreeMap<u64, Opening>,
    next_opening: u64,
    queue: RequestQueue,
    route: Route,
    standby: Standby,
    slow_node: SlowNodeDetector,
    denials: Denials,
    /// By the number of the keepalive, which comes from `next_renewal`.
    renewals: BTreeMap<u64, Renewal>,
    next_renewal: u64,
    /// A frame has woken several callers, whose next requests should share a frame.
    expects_commands: bool,
    /// A keepalive is due.
    renew_wanted: bool,
    /// A keepalive is sent even if no session needs one, to find out whether the node responds.
    ping_wanted: bool,
    /// A counter that the connected node increases with each leader change. `None` before it has named a leader on this stream.
    leader_generation: Option<u64>,
    /// The term of the leader that the node named last. 0 if it has named none.
    leader_term: u64,
    /// The token base of that leader, which is higher in each new incarnation of the cluster. 0 if the node has named no
    /// leader.
    token_base: u64,
    /// When the last frame was received, or when the client took over the stream of the leader probe.
    last_received: Instant,
    /// Since when the client has been waiting for a response or a new stream. `None` if it waits for neither. With each received
    /// frame, the time starts again.
    unanswered_since: Option<Instant>,
    /// When the current node last answered that it has no quorum.
    no_quorum_at: Option<Instant>,
    /// A random number between 0 and 1. It varies timeouts, so that not all clients react to a failure at the same moment.
    jitter: f64,
    /// The last error of the connection or the cluster. Callers get it if their request times out.
    last_error: String,
    /// Detects that this process was frozen, because a tick came late.
    pub(crate) pauses: Arc<Pauses>,
    health: ProcessHealth,
    pause_report: Option<PauseReport>,
    /// Set if the client has to leave the current stream.
    reconnect: Option<Reconnect>,
    /// When the task ends, even if sessions are still open. `None` unless the client is being closed.
    end_at: Option<Instant>,
    /// Dropped when the task ends, which notifies the callers of `Client::close`.
    shutdowns: Vec<oneshot::Sender<()>>,
}

/// An event that is handled after the `select!` in `run`. Handling it can replace a connection, which `select!` still borrows.
enum Next {
    /// The event was already handled.
    Nothing,
    Tick,
    /// An event of the client's own connection.
    Link(LinkEvent),
    /// An event of the connection that asks another node for the leader.
    LeaderProbe(LinkEvent),
}

/// Why the client leaves a stream.
enum Reconnect {
    /// Connect to the node that `Route` has selected. That is the leader, or the same node again to present a new access token.
    ToSelected,
    /// The node doesn't work, for this reason.
    AfterFailure(String),
}

impl Driver {
    pub(crate) fn new(settings: Arc<Settings>, host: Host, dropped: Arc<DropQueue>) -> Self {
        let route = Route::new(settings.nodes.clone());
        let health = ProcessHealth::new(host.clock.clone());
        let queue = RequestQueue::new(host.entropy.number());
        let jitter = random(&host);
        Self {
            denials: Denials::default(),
            pauses: Arc::new(Pauses::new(settings.ttl, TICK)),
            settings,
            host,
            dropped,
            sessions: BTreeMap::new(),
            openings: BTreeMap::new(),
            next_opening: 1,
            queue,
            route,
            standby: Standby::Off,
            slow_node: SlowNodeDetector::default(),
            renewals: BTreeMap::new(),
            next_renewal: 1,
            expects_commands: false,
            renew_wanted: false,
            ping_wanted: false,
            leader_generation: None,
            leader_term: 0,
            token_base: 0,
            last_received: Instant::now(),
            unanswered_since: None,
            no_quorum_at: None,
            jitter,
            last_error: "the client has not reached a node yet".to_owned(),
            health,
            pause_report: None,
            reconnect: None,
            end_at: None,
            shutdowns: Vec::new(),
        }
    }

    /// Runs until the client is closed, or until all its handles are dropped.
    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<TimedCommand>) {
        let dropped = self.dropped.clone();
        let mut batch = Vec::with_capacity(BATCH_MAX);
        let mut link = self.connect();
        let mut probe = LeaderProbe::new(self.jitter);
        let mut outbound: Option<mpsc::Sender<v1::ClientFrame>> = None;
        let mut has_handles = true;
        // Start measuring now. Otherwise a pause before the first tick would go unnoticed.
        self.pauses.tick(self.host.clock.now());
        let timer = sleep(TICK);
        tokio::pin!(timer);
        while !self.has_ended() {
            let can_send = self.renew_wanted || self.queue.can_send();
            if can_send && std::mem::take(&mut self.expects_commands) {
                run_after_ready_tasks().await;
            }
            let next = tokio::select! {
                // The timer comes first, so that a busy stream can't delay the checks of leases.
                biased;
                () = &mut timer => {
                    self.tick(outbound.is_some());
                    timer.as_mut().reset(Instant::now() + TICK);
                    Next::Tick
                }
                () = dropped.added() => {
                    self.clean_up_dropped();
                    Next::Nothing
                }
                event = link.next() => Next::Link(event),
                event = probe.next() => Next::LeaderProbe(event),
                faster = self.slow_node.faster_node() => {
                    if let Some(address) = faster {
                        self.move_to_faster_node(&address);
                    }
                    Next::Nothing
                }
                taken = commands.recv_many(&mut batch, BATCH_MAX), if has_handles && self.queue.accepts_more() => {
                    has_handles = taken > 0;
                    self.handle_commands(&mut batch);
                    Next::Nothing
                }
                // This comes last, so that one frame contains everything that is ready.
                permit = reserve(outbound.as_ref()), if can_send => {
                    self.send(permit.ok());
                    Next::Nothing
                }
            };
            match next {
                Next::Nothing => {}
                Next::Link(LinkEvent::PauseEnded) if probe.expects_leader() => {
                    link = Link::Paused(Instant::now() + TICK);
                }
                Next::Link(event) => self.handle_link_event(event, &mut link, &mut outbound),
                Next::Tick => self.probe_other_node(&mut probe, &mut link, &mut outbound),
                Next::LeaderProbe(event) => {
                    probe.handle_event(event, self.random());
                    self.move_to_newer_leader(&mut probe, &mut link, &mut outbound);
                }
            }
            self.reconnect_if_needed(&probe, &mut link, &mut outbound);
        }
    }

    /// Handles a batch of commands. An empty batch means that all handles of the client were dropped. Then the task
    /// ends once all sessions are closed, or after the request timeout.
    fn handle_commands(&mut self, batch: &mut Vec<TimedCommand>) {
        // A caller can drop a guard and request its lock again after `select!` has polled the drops. The release must come first.
        self.clean_up_dropped();
        if batch.is_empty() {
            self.end_by(Instant::now() + self.settings.request_timeout);
        }
        for TimedCommand { command, deadline } in batch.drain(..) {
            self.handle_command(command, deadline);
        }
    }

    /// Sends the next frame. `permit` is `None` if the stream was closed.
    fn send(&mut self, permit: Option<mpsc::Permit<'_, v1::ClientFrame>>) {
        match permit {
            Some(permit) => {
                if let Some(frame) = self.next_frame() {
                    self.unanswered_since.get_or_insert_with(Instant::now);
                    permit.send(frame);
                }
            }
            None => self.reconnect = Some(Reconnect::AfterFailure("the stream was closed".to_owned())),
        }
    }

    fn connect(&mut self) -> Link {
        self.unanswered_since = Some(Instant::now());
        self.route.connect(&self.host, &self.settings)
    }

    fn handle_link_event(
        &mut self,
        event: LinkEvent,
        link: &mut Link,
        outbound: &mut Option<mpsc::Sender<v1::ClientFrame>>,
    ) {
        match event {
            LinkEvent::PauseEnded => *link = self.connect(),
            LinkEvent::Opened(opened) => {
                let link::Opened { outbound: sender, inbound, first } = *opened;
                tracing::debug!(node = self.route.address(), "stream was opened");
                *outbound = Some(sender);
                *link = Link::Up(Box::new(inbound));
                self.unanswered_since = None;
                self.begin_stream(first.window);
                self.handle_frame(first);
            }
            LinkEvent::Frame(frame) => self.handle_frame(frame),
            // The access token of an open stream is no longer valid. The context file may already contain a new one, and each
            // new connection reads that file again.
            LinkEvent::Failed(status)
                if outbound.is_some() && status.code() == tonic::Code::Unauthenticated =>
            {
                self.reconnect = Some(Reconnect::ToSelected);
            }
            LinkEvent::Failed(status) => {
                if status.code() == tonic::Code::OutOfRange {
                    self.queue.halve_frames();
                }
                self.lose_outdated_sessions();
                if let Some(denial) = self.denials.record_failure(&self.settings.connector, &status) {
                    self.fail_callers(&denial);
                }
                self.reconnect = Some(Reconnect::AfterFailure(palisade_host::mismatch::reason(&status)));
            }
        }
    }

    fn reconnect_if_needed(
        &mut self,
        probe: &LeaderProbe,
        link: &mut Link,
        outbound: &mut Option<mpsc::Sender<v1::ClientFrame>>,
    ) {
        let Some(reconnect) = self.reconnect.take() else { return };
        *outbound = None;
        self.unbind();
        let (now, random) = (Instant::now(), self.random());
        let pause = match reconnect {
            Reconnect::ToSelected => self.route.record_move(now, random),
            Reconnect::AfterFailure(reason) => {
                tracing::debug!(node = self.route.address(), reason, "stream was lost");
                palisade_host::dns::avoid(&self.host.net, self.route.address());
                let reason = palisade_host::dns::explain(&self.host.net, self.route.address(), &reason);
                self.last_error = format!("{}: {reason}", self.route.address());
                Some(self.route.record_failure(now, random))
            }
        };
        *link = self.standby.end(probe, self.settings.ttl).or(pause).unwrap_or_else(|| self.connect());
    }

    /// Returns a random number between 0 and 1.
    fn random(&self) -> f64 {
        random(&self.host)
    }
}

fn random(host: &Host) -> f64 {
    // An f64 has a fraction of 53 bits.
    (host.entropy.number() >> 11) as f64 / (1u64 << 53) as f64
}

/// Moves this task to the back of its thread's run queue.
///
/// tokio's multi-threaded scheduler runs a woken task next. Without this call, the first caller that sends a command would
/// therefore get a frame to itself while the others are still queued. `yield_now` helps less, because it also polls for I/O.
async fn run_after_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Waits until the stream accepts another frame. Without a stream, it waits forever.
async fn reserve(
    outbound: Option<&mpsc::Sender<v1::ClientFrame>>,
) -> Result<mpsc::Permit<'_, v1::ClientFrame>, mpsc::error::SendError<()>> {
    match outbound {
        Some(outbound) => outbound.reserve().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
