//! Asks another node who the leader is, while the client's own node doesn't respond.
//!
//! A connection to a stopped or isolated node looks intact for a long time. So if a request has no response for
//! [`RESPONSE_DELAY_MAX`], the client opens a stream to another node. That node names the leader immediately, and again after
//! each change. The client moves to that node if the term is later than that of the leader that the client knows, or if
//! its own node has lost that leader. Otherwise the client stays, so that a slow leader keeps its clients. Only one other node is asked at a time.
//!
//! A request in the queue of a lock already has a response, which says that it is queued. So while the client waits for a lock,
//! `timers` sends pings to the node. A ping without a response counts like any other request.
//!
//! The error `NO_QUORUM` counts as a missing response, too. A leader that is cut off from the other nodes, but not from its
//! clients, sends it at once, and never learns of its successor.

use std::time::Duration;

use palisade_proto::convert::ErrorName;
use palisade_proto::v1::{self, ClientFrame};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Streaming;

use super::link::{Link, LinkEvent, Opened, Route};
use super::standby::Standby;
use super::{Driver, TICK};

/// The client asks another node if a response is missing for this long, multiplied by a random factor of 1 to 1.5. The factor
/// keeps the clients of one leader from all asking at the same moment.
const RESPONSE_DELAY_MAX: Duration = Duration::from_millis(250);
/// Replaces `RESPONSE_DELAY_MAX` while the client has no stream and waits for one to open, and right after a failover. The new
/// leader is busy then, and further handshakes would only delay it.
const OPENING_DELAY_MAX: Duration = Duration::from_millis(750);
/// Time limit for opening the stream to the first node that is asked. It doubles with each further node, up to 2 s. With a
/// fixed short limit, many clients would keep overloading a slow node with TLS handshakes that they abandon.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// After the stream to the other node has failed, the client waits before it asks the next one. The pause is this time,
/// multiplied by a random factor of 1 to 2.
const PAUSE: Duration = Duration::from_millis(100);
/// If a node names no newer leader for this time, the client asks the next one. The time doubles with each node.
const TIME_PER_NODE_MIN: Duration = Duration::from_secs(2);
/// The limit of that doubling.
const TIME_PER_NODE_MAX: Duration = Duration::from_secs(8);
/// Replaces the time for each node while the client's own node responds with `NO_QUORUM`. The other one may be cut off, too.
const HURRIED_TIME_PER_NODE: Duration = Duration::from_millis(400);
/// Only this many nodes are left that quickly, so that an outage causes few handshakes. A minority has at most two voters.
/// Further nodes get [`TIME_PER_NODE_MIN`] without doubling, because a slow election can end while the client asks one that is
/// cut off.
const HURRIED_NODES_MAX: u32 = 3;
/// The stream stays open for this time after the last missing response, so that frequent short delays don't open a connection
/// each.
const KEEP_OPEN: Duration = Duration::from_secs(10);
/// The client keeps asking for this time after the error `NO_QUORUM`. It is longer than the pause before a repeated request.
const NO_QUORUM_COUNTS_FOR: Duration = Duration::from_secs(2);
/// After the other node has lost its leader, a client without a stream waits this long for the next one before it connects.
const ELECTION_WAIT: Duration = Duration::from_millis(750);

/// A stream to another node. The client only reads from it who the leader is.
pub(super) struct LeaderProbe {
    /// `None` if no other node is being asked.
    link: Option<Link>,
    address: String,
    stream: Option<OpenStream>,
    /// The leader that the node named last.
    leader: Option<v1::Leader>,
    /// When the node lost its leader, unless it has named one since.
    leaderless_since: Option<Instant>,
    /// Selects the node to ask, and increases to select the next one: see [`Route::other`].
    number: usize,
    /// When to ask the next node, if a response is still missing.
    next_node_at: Instant,
    /// How long the client waits for a node to name a newer leader, once the stream to that node is open.
    time_per_node: Duration,
    /// When to leave the current node in a hurry. `None` while there is no reason to.
    hurry_at: Option<Instant>,
    /// The nodes that were left in a hurry since responses began to be missing.
    hurried_nodes: u32,
    /// When a response was last missing.
    last_needed: Instant,
}

/// The outbound half of the stream, and its `window`: how many unanswered requests the node allows at a time.
struct OpenStream {
    outbound: mpsc::Sender<ClientFrame>,
    window: u32,
}

/// The stream of the probe, when the client takes it over to send its requests on it.
struct TakenStream {
    address: String,
    outbound: mpsc::Sender<ClientFrame>,
    inbound: Box<Streaming<v1::ServerFrame>>,
    window: u32,
}

impl LeaderProbe {
    /// `random` is between 0 and 1. It selects the node that is asked first.
    pub(super) fn new(random: f64) -> Self {
        let now = Instant::now();
        let number = (random * f64::from(u16::MAX)) as usize;
        Self {
            link: None,
            address: String::new(),
            stream: None,
            leader: None,
            leaderless_since: None,
            number,
            next_node_at: now,
            time_per_node: TIME_PER_NODE_MIN,
            hurry_at: None,
            hurried_nodes: 0,
            last_needed: now,
        }
    }

    /// Waits for the next event. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> LinkEvent {
        match &mut self.link {
            Some(link) => link.next().await,
            None => std::future::pending().await,
        }
    }

    /// Handles an event of the probe's connection. `random` is between 0 and 1, and varies the pause after a failure.
    pub(super) fn handle_event(&mut self, event: LinkEvent, random: f64) {
        let now = Instant::now();
        match event {
            LinkEvent::PauseEnded => self.link = None,
            LinkEvent::Opened(opened) => {
                let Opened { outbound, inbound, first } = *opened;
                self.stream = Some(OpenStream { outbound, window: first.window });
                self.link = Some(Link::Up(Box::new(inbound)));
                self.next_node_at = now + self.time_per_node;
                self.leader = first.leader;
            }
            LinkEvent::Frame(frame) => {
                if let Some(leader) = frame.leader {
                    self.leaderless_since = (!is_known(&leader)).then_some(now);
                    self.leader = Some(leader);
                }
            }
            LinkEvent::Failed(status) => {
                let reason = status.message();
                tracing::debug!(node = self.address, reason, "could not ask another node for the leader");
                let until = now + PAUSE.mul_f64(1.0 + random);
                self.close();
                self.link = Some(Link::Paused(until));
                // The pause must end before `next_node_at`. Otherwise `should_begin` would call `close` again, and
                // so skip a node.
                self.next_node_at = until + TICK;
            }
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.link.is_none()
    }

    /// Returns whether the other node has just lost its leader, and so will probably name the next one soon.
    pub(super) fn expects_leader(&self) -> bool {
        self.is_open() && self.leaderless_since.is_some_and(|since| since.elapsed() < ELECTION_WAIT)
    }

    /// Keeps the stream as a standby, unless it leads to the leader as well, for example through a load balancer.
    pub(super) fn keep(&mut self, now: Instant) {
        self.last_needed = now;
        if self.leader.as_ref().is_some_and(|leader| leader.is_self) {
            self.close();
        }
    }

    /// Replaces the stream with one that is being opened.
    pub(super) fn restart(&mut self, now: Instant, address: String, link: Link) {
        self.close();
        self.last_needed = now;
        self.begin(now, address, link);
    }

    fn begin(&mut self, now: Instant, address: String, link: Link) {
        self.link = Some(link);
        self.address = address;
        self.hurry_at = None;
        self.next_node_at =
            now + PROBE_TIMEOUT.mul_f64(self.time_per_node.div_duration_f64(TIME_PER_NODE_MIN));
    }

    /// Closes the stream and selects the next node.
    fn close(&mut self) {
        self.link = None;
        self.stream = None;
        self.leader = None;
        self.number = self.number.wrapping_add(1);
    }

    /// Called while no response is missing. Closes the stream after [`KEEP_OPEN`].
    fn handle_idle(&mut self, now: Instant) {
        self.time_per_node = TIME_PER_NODE_MIN;
        (self.hurry_at, self.hurried_nodes) = (None, 0);
        if now >= self.last_needed + KEEP_OPEN {
            self.link = None;
            self.stream = None;
            self.leader = None;
        } else if self.stream.is_some() {
            // The time with this node only counts while a response is missing.
            self.next_node_at = now + self.time_per_node;
        }
    }

    /// Called while the client's own node responds with `NO_QUORUM`. Leaves a node that has named no newer leader.
    fn hurry(&mut self, now: Instant) {
        if !self.is_open() {
            return;
        }
        let time =
            if self.hurried_nodes < HURRIED_NODES_MAX { HURRIED_TIME_PER_NODE } else { TIME_PER_NODE_MIN };
        if now >= *self.hurry_at.get_or_insert(now + time) {
            self.hurried_nodes = self.hurried_nodes.saturating_add(1);
            self.close();
        }
    }

    /// Called while the client's own node, `own_address`, doesn't respond. Returns whether to ask another node now.
    fn should_begin(&mut self, own_address: &str, now: Instant) -> bool {
        self.last_needed = now;
        // The client may have moved to the probed node in the meantime. Then it has to ask another one.
        if self.link.is_some() && (now >= self.next_node_at || self.address == own_address) {
            self.time_per_node = (self.time_per_node * 2).min(TIME_PER_NODE_MAX);
            self.close();
        }
        self.is_unused()
    }

    /// Takes the stream out of the probe. `None` if it isn't open.
    fn take_stream(&mut self) -> Option<TakenStream> {
        let OpenStream { outbound, window } = self.stream.take()?;
        match self.link.take()? {
            Link::Up(inbound) => {
                Some(TakenStream { address: self.address.clone(), outbound, inbound, window })
            }
            Link::Paused(_) | Link::Connecting(_) => None,
        }
    }
}

impl Driver {
    /// Remembers an error after which the client repeats its request or keepalive.
    pub(super) fn note_passing_error(&mut self, error: &v1::Error) {
        self.last_error = format!("{}: {}", error.name, error.message);
        if ErrorName::parse(&error.name) == Some(ErrorName::NoQuorum) {
            self.no_quorum_at = Some(Instant::now());
        }
    }

    /// Asks another node for the leader if the client's own node doesn't respond.
    pub(super) fn probe_other_node(
        &mut self,
        probe: &mut LeaderProbe,
        link: &mut Link,
        outbound: &mut Option<mpsc::Sender<ClientFrame>>,
    ) {
        let now = Instant::now();
        self.end_stay(probe, now);
        if !self.is_response_late(now, outbound.is_some()) {
            self.keep_standby(probe, now);
            return probe.handle_idle(now);
        }
        if probe.should_begin(self.route.address(), now) {
            self.begin_probe(probe, now);
        }
        self.move_to_newer_leader(probe, link, outbound);
        if self.lacks_quorum(now) {
            probe.hurry(now);
        }
    }

    pub(super) fn begin_probe(&self, probe: &mut LeaderProbe, now: Instant) {
        let Some(address) = self.route.other(probe.number) else { return };
        tracing::debug!(node = self.route.address(), other = address, "asking another node for the leader");
        let link = Route::connect_to(&address, &self.host, &self.settings);
        probe.begin(now, address, link);
    }

    /// If the other node has named a newer leader, or is the leader that the client waits to move to, takes over
    /// the stream of the probe, and sends the requests there.
    pub(super) fn move_to_newer_leader(
        &mut self,
        probe: &mut LeaderProbe,
        link: &mut Link,
        outbound: &mut Option<mpsc::Sender<ClientFrame>>,
    ) {
        let now = Instant::now();
        let is_goal = self.standby.wants_to_move_to(&probe.address);
        let newer = probe.leader.take_if(|leader| {
            let is_same = (leader.token_base, leader.term) == (self.token_base, self.leader_term);
            (is_goal && leader.is_self && is_same) || self.is_newer(leader, now, outbound.is_some())
        });
        let Some(leader) = newer else { return };
        tracing::debug!(node = probe.address, term = leader.term, "another node has named a newer leader");
        let Some(stream) = probe.take_stream() else { return };
        if self.is_response_late(now, outbound.is_some()) {
            self.route.avoid(now);
        }
        self.unbind();
        self.route.switch_to(&stream.address);
        self.standby = Standby::in_use(self.jitter);
        // In the same tick, the client may have decided to leave the old stream.
        self.reconnect = None;
        *outbound = Some(stream.outbound);
        *link = Link::Up(stream.inbound);
        self.last_received = now;
        self.begin_stream(stream.window);
        self.handle_leader(&leader);
    }

    /// Returns whether a response or a new stream takes too long. `is_up` says whether there is a stream.
    fn is_response_late(&self, now: Instant, is_up: bool) -> bool {
        let delay = if is_up && !self.standby.is_in_use() { RESPONSE_DELAY_MAX } else { OPENING_DELAY_MAX };
        let limit = delay.mul_f64(1.0 + self.jitter / 2.0);
        self.unanswered_since.is_some_and(|since| now >= since + limit) || self.lacks_quorum(now)
    }

    fn lacks_quorum(&self, now: Instant) -> bool {
        self.no_quorum_at.is_some_and(|at| now < at + NO_QUORUM_COUNTS_FOR)
    }

    /// Returns whether to move to this leader. `is_up` says whether the client has a stream of its own.
    ///
    /// The leader's term must be later than that of the current leader. Comparing terms is enough, because nodes
    /// only name a leader that serves requests, and each term has at most one leader. Without a stream, any leader will do,
    /// once the client has tried for too long to open one. If the client's own node knows no leader, the same term is enough:
    /// that node may only be cut off from the leader.
    fn is_newer(&self, leader: &v1::Leader, now: Instant, is_up: bool) -> bool {
        // Terms start again when the cluster is bootstrapped again. The token base is then higher, so it is compared first.
        let (named, known) = ((leader.token_base, leader.term), (self.token_base, self.leader_term));
        let is_later = named > known
            || (named == known && self.route.is_leaderless() && self.is_response_late(now, is_up));
        let is_current = self.settings.nodes.check_incarnation(leader.token_base).is_ok();
        is_known(leader) && is_current && (is_later || !is_up && self.is_response_late(now, is_up))
    }
}

/// Returns false if the message says that the node knows no leader.
pub(super) fn is_known(leader: &v1::Leader) -> bool {
    leader.is_self || !leader.client_address.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long the client stays with the next node, if its own node responds with `NO_QUORUM` and no node names a leader.
    fn time_with_next_node(probe: &mut LeaderProbe, now: &mut Instant) -> Duration {
        let opened = *now;
        probe.begin(opened, "other:1".to_owned(), Link::Paused(opened));
        probe.stream = Some(OpenStream { outbound: mpsc::channel(1).0, window: 1 });
        probe.next_node_at = opened + probe.time_per_node;
        loop {
            probe.should_begin("own:1", *now);
            probe.hurry(*now);
            if !probe.is_open() {
                return *now - opened;
            }
            *now += Duration::from_millis(100);
        }
    }

    /// Found by seed 795 of the simulation with distant voters, where an election had outlasted the first four nodes.
    #[test]
    fn a_client_of_an_isolated_leader_asks_another_node_at_least_every_two_seconds() {
        let (mut probe, mut now) = (LeaderProbe::new(0.0), Instant::now());
        let millis = [(); 7].map(|()| time_with_next_node(&mut probe, &mut now).as_millis());
        assert_eq!(millis, [400, 400, 400, 2_000, 2_000, 2_000, 2_000]);
    }
}
