//! Opens the bidirectional gRPC stream that carries the client's requests, and chooses its node. A *frame* is one message of
//! this stream, with a batch of requests or responses.

use std::sync::Arc;
use std::time::Duration;

use palisade_host::{BoxFuture, Host};
use palisade_proto::v1::{ClientFrame, ServerFrame};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::connection::config::Settings;
use crate::connection::known_nodes::KnownNodes;

/// Maximum time for the connection, the stream and its first frame.
const OPEN_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// Maximum number of frames that wait to be written. It is small, because a keepalive or a request to bind a session can't
/// overtake the frames before it.
const FRAMES_MAX: usize = 4;
/// Maximum bytes of a received frame. It can contain many responses.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// Pause after the first failed attempt to connect. Each pause is shortened by up to half at random.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Longest pause after a failed attempt to connect.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After the client couldn't reach a leader, it doesn't connect to it for this time, even if other nodes name it.
const AVOID_FOR: Duration = Duration::from_secs(5);
/// The client leaves a node that has known no leader for this long, multiplied by a random factor of 1 to 2.
const LEADERLESS_MAX: Duration = Duration::from_millis(750);

/// An open stream and its first frame.
pub(super) struct Opened {
    pub(super) outbound: mpsc::Sender<ClientFrame>,
    pub(super) inbound: Streaming<ServerFrame>,
    pub(super) first: ServerFrame,
}

/// The state of a connection.
pub(super) enum Link {
    /// The client waits until this time before it connects again.
    Paused(Instant),
    Connecting(BoxFuture<'static, Result<Opened, Status>>),
    Up(Box<Streaming<ServerFrame>>),
}

pub(super) enum LinkEvent {
    PauseEnded,
    Opened(Box<Opened>),
    Frame(ServerFrame),
    /// The connection failed, for this reason.
    Failed(Status),
}

impl Link {
    /// Waits for the next event. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> LinkEvent {
        match self {
            Self::Paused(until) => {
                sleep_until(*until).await;
                LinkEvent::PauseEnded
            }
            Self::Connecting(attempt) => match attempt.as_mut().await {
                Ok(opened) => LinkEvent::Opened(Box::new(opened)),
                Err(reason) => LinkEvent::Failed(reason),
            },
            Self::Up(inbound) => match inbound.message().await {
                Ok(Some(frame)) => LinkEvent::Frame(frame),
                Ok(None) => LinkEvent::Failed(Status::unavailable("the node closed the stream")),
                Err(status) => LinkEvent::Failed(status),
            },
        }
    }
}

async fn open(host: Host, address: String, settings: Arc<Settings>) -> Result<Opened, Status> {
    let attempt = async {
        let (outbound, frames) = mpsc::channel(FRAMES_MAX);
        let opening = settings.connector.call(&host.net, &address, |node| async move {
            node.max_decoding_message_size(FRAME_BYTES_MAX).stream(ReceiverStream::new(frames)).await
        });
        let mut inbound = opening.await?;
        match inbound.message().await? {
            Some(first) => Ok(Opened { outbound, inbound, first }),
            None => Err(Status::unavailable("the node closed the stream")),
        }
    };
    let limit = open_timeout(settings.connector.keepalive);
    match timeout(limit, attempt).await {
        Ok(opened) => opened,
        Err(_) => Err(Status::unavailable(format!("the node did not respond within {limit:?}"))),
    }
}

/// Returns the time limit for opening a stream. `keepalive` is the time between two HTTP/2 pings, which depends on the TTL. So
/// the limit is shorter with short leases, and a client can try another node before its lease ends.
fn open_timeout(keepalive: Duration) -> Duration {
    OPEN_TIMEOUT_MAX.min(keepalive * 2)
}

/// Chooses the node to connect to: the leader if it is known, or the next known node.
pub(super) struct Route {
    nodes: Arc<KnownNodes>,
    /// The address of the known node that the client uses while `leader` is `None`.
    endpoint: String,
    /// The address of the leader, if another node has named it. The client then connects there instead of to `endpoint`.
    leader: Option<String>,
    /// A node to which the client doesn't move until this time, even if other nodes name it as the leader.
    avoided: Option<(String, Instant)>,
    /// Failed attempts since a node last processed a request.
    failures: u32,
    /// Moves to a leader since a node last processed a request.
    moves: u32,
    /// Since when the current node has known no leader.
    leaderless_since: Option<Instant>,
}

impl Route {
    pub(super) fn new(nodes: Arc<KnownNodes>) -> Self {
        Self {
            endpoint: nodes.all().swap_remove(0),
            nodes,
            leader: None,
            avoided: None,
            failures: 0,
            moves: 0,
            leaderless_since: None,
        }
    }

    /// Returns the address of the current node, which the client is connected to or connects to next.
    pub(super) fn address(&self) -> &str {
        self.leader.as_ref().unwrap_or(&self.endpoint)
    }

    pub(super) fn connect(&self, host: &Host, settings: &Arc<Settings>) -> Link {
        Self::connect_to(self.address(), host, settings)
    }

    pub(super) fn connect_to(address: &str, host: &Host, settings: &Arc<Settings>) -> Link {
        Link::Connecting(Box::pin(open(host.clone(), address.to_owned(), settings.clone())))
    }

    /// Returns a known node other than the current one, or `None` if there is none. Any `number` is valid, and consecutive
    /// numbers select the nodes in turn.
    pub(super) fn other(&self, number: usize) -> Option<String> {
        let mut others = self.nodes.candidates(self.failures as usize);
        others.retain(|other| other != self.address());
        Some(others.swap_remove(number.checked_rem(others.len())?))
    }

    /// Avoids the current node for some time, because it doesn't respond.
    pub(super) fn avoid(&mut self, now: Instant) {
        self.avoided = Some((self.address().to_owned(), now + AVOID_FOR));
    }

    /// Makes `address` the current node, because the client now uses the stream that `leader_probe` has opened there.
    pub(super) fn switch_to(&mut self, address: &str) {
        self.leader = None;
        self.leaderless_since = None;
        address.clone_into(&mut self.endpoint);
    }

    /// Records that the current node failed and selects the next one. Returns a pause, which gets longer with each failure.
    /// `random` is between 0 and 1.
    pub(super) fn record_failure(&mut self, now: Instant, random: f64) -> Link {
        let failures = self.failures as usize;
        // If the leader failed, the client returns to the node that named it, unless that node was removed since.
        if self.leader.is_none() || !self.nodes.candidates(failures).contains(&self.endpoint) {
            self.endpoint = self.nodes.after(self.address(), failures);
        }
        if let Some(leader) = self.leader.take() {
            self.avoided = Some((leader, now + AVOID_FOR));
        }
        self.leaderless_since = None;
        let pause = pause(self.failures, random);
        self.failures = self.failures.saturating_add(1);
        Link::Paused(now + pause)
    }

    /// Records that the client moves to the leader, and returns the pause before it connects. The first move has no pause.
    /// Further moves without a processed request have one. Two nodes can each name the other one as the leader, and the client
    /// would otherwise switch between them in a tight loop.
    pub(super) fn record_move(&mut self, now: Instant, random: f64) -> Option<Link> {
        let moves = self.moves;
        self.moves = moves.saturating_add(1);
        (moves > 0).then(|| Link::Paused(now + pause(moves, random)))
    }

    /// Records that the current node has processed a request.
    pub(super) fn record_success(&mut self) {
        self.failures = 0;
        self.moves = 0;
    }

    /// Selects the leader at `address` as the next node. Returns false if the client is already there, or avoids this node.
    pub(super) fn follow(&mut self, address: &str, now: Instant) -> bool {
        let is_avoided =
            self.avoided.as_ref().is_some_and(|(avoided, until)| avoided == address && *until > now);
        if is_avoided || address == self.address() {
            return false;
        }
        self.leader = Some(address.to_owned());
        self.leaderless_since = None;
        true
    }

    /// Records whether the current node knows a leader.
    pub(super) fn record_leader(&mut self, is_known: bool, now: Instant) {
        self.leaderless_since = if is_known { None } else { self.leaderless_since.or(Some(now)) };
    }

    pub(super) fn is_leaderless(&self) -> bool {
        self.leaderless_since.is_some()
    }

    /// Returns whether to try another node, because the current one has known no leader for too long.
    pub(super) fn is_leaderless_too_long(&self, now: Instant, random: f64) -> bool {
        let limit = LEADERLESS_MAX.mul_f64(1.0 + random);
        self.leaderless_since.is_some_and(|since| now >= since + limit) && self.nodes.all().len() > 1
    }
}

/// Returns a pause that doubles with each failure, up to [`PAUSE_MAX`]. It is shortened by up to half at random.
fn pause(failures: u32, random: f64) -> Duration {
    let pause = (PAUSE_MIN * 2u32.saturating_pow(failures.min(16))).min(PAUSE_MAX);
    pause.mul_f64(0.5 + random / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route() -> Route {
        Route::new(Settings::try_from(crate::ClientConfig::new(["a:1", "b:1"])).expect("settings").nodes)
    }

    #[test]
    fn opening_a_stream_takes_at_most_half_of_the_shortest_lease() {
        let mut config = crate::ClientConfig::new(["a:1"]);
        config.ttl = Duration::from_millis(palisade_core::limits::TTL_MIN.0);
        let keepalive = Settings::try_from(config.clone()).expect("settings").connector.keepalive;
        assert!(open_timeout(keepalive) <= config.ttl / 2);
        assert_eq!(open_timeout(Duration::from_secs(60)), OPEN_TIMEOUT_MAX);
    }

    #[test]
    fn a_failure_selects_the_next_node_after_a_longer_pause() {
        let mut route = route();
        let now = Instant::now();
        let pause_of = |link: Link| match link {
            Link::Paused(until) => until - now,
            Link::Connecting(_) | Link::Up(_) => Duration::ZERO,
        };
        assert_eq!(route.address(), "a:1");
        let first = pause_of(route.record_failure(now, 1.0));
        assert_eq!(route.address(), "b:1");
        assert!(pause_of(route.record_failure(now, 1.0)) > first);
        assert_eq!(route.address(), "a:1");
        for _ in 0..40 {
            assert!(pause_of(route.record_failure(now, 1.0)) <= PAUSE_MAX);
        }
    }

    #[test]
    fn an_unreachable_leader_is_avoided_for_5_s() {
        let mut route = route();
        let now = Instant::now();
        assert!(route.follow("c:1", now));
        assert_eq!(route.address(), "c:1");
        route.record_failure(now, 0.0);
        assert_eq!(route.address(), "a:1");
        assert!(!route.follow("c:1", now));
        assert!(route.follow("c:1", now + AVOID_FOR));
    }

    #[test]
    fn repeated_moves_to_a_leader_are_paused() {
        let mut route = route();
        let now = Instant::now();
        assert!(route.record_move(now, 0.0).is_none());
        assert!(matches!(route.record_move(now, 0.0), Some(Link::Paused(until)) if until > now));
        route.record_success();
        assert!(route.record_move(now, 0.0).is_none());
    }

    #[test]
    fn the_current_node_is_not_followed() {
        assert!(!route().follow("a:1", Instant::now()));
    }

    #[test]
    fn a_node_without_a_leader_is_left_after_0_75_s() {
        let mut route = route();
        let now = Instant::now();
        route.record_leader(false, now);
        // The time still counts from the first notification.
        route.record_leader(false, now + LEADERLESS_MAX);
        assert!(!route.is_leaderless_too_long(now, 0.0));
        assert!(route.is_leaderless_too_long(now + LEADERLESS_MAX, 0.0));
        route.record_leader(true, now);
        assert!(!route.is_leaderless_too_long(now + LEADERLESS_MAX, 0.0));
    }
}
