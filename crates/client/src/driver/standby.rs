//! Lets a client change to a new leader without a TLS handshake.
//!
//! If all clients of a failed leader connected at once, their handshakes would take much longer than the election. So a client
//! at the leader keeps the stream of [`LeaderProbe`] open, as its *standby*. When that node names a newer leader, the client
//! sends its requests there, and the node forwards them. The client connects to the new leader after a random time, and
//! moves there once that stream is open.

use std::time::Duration;

use tokio::time::Instant;

use super::Driver;
use super::leader_probe::LeaderProbe;
use super::link::{Link, Route};

/// A client opens its standby after one to two times this long at the leader, so a short command opens none.
const OPEN_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause doubles up to this limit while no standby lasts.
const OPEN_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The time that the standby gets to notice the leader's failure. Without news, the client assumes that only its connection broke.
const NEWS_WAIT_MAX: Duration = Duration::from_millis(400);
/// That wait takes at most the TTL divided by this number.
const NEWS_WAIT_FRACTION: u32 = 25;
/// A client stays at a node that it has changed to for one to four times this long.
const STAY_MIN: Duration = Duration::from_secs(1);
/// The first pause between two attempts to move to the leader. It is longer than the time limit for opening a stream.
const MOVE_RETRY_MIN: Duration = Duration::from_secs(4);

/// What the client plans to do while it has its current stream.
pub(super) enum Standby {
    Off,
    /// The node leads or has led. If there is no standby at the time `open_at`, the client opens one.
    Wanted {
        open_at: Instant,
        pause: Duration,
    },
    /// The stream has been the standby. At the time `until`, the client connects to the `leader`, if the node has named one.
    InUse {
        until: Instant,
        leader: Option<String>,
        /// The time until the next attempt if that one fails.
        pause: Duration,
    },
}

impl Standby {
    /// `jitter` is between 0 and 1.
    pub(super) fn wanted(jitter: f64) -> Self {
        Self::Wanted { open_at: Instant::now() + OPEN_PAUSE_MIN.mul_f64(1.0 + jitter), pause: OPEN_PAUSE_MIN }
    }

    pub(super) fn in_use(jitter: f64) -> Self {
        Self::InUse {
            until: Instant::now() + STAY_MIN.mul_f64(1.0 + 3.0 * jitter),
            leader: None,
            pause: MOVE_RETRY_MIN,
        }
    }

    pub(super) fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse { .. })
    }

    pub(super) fn wants_to_move_to(&self, address: &str) -> bool {
        matches!(self, Self::InUse { leader: Some(leader), .. } if leader == address)
    }

    /// Returns the leader's address if the client should move there now. Otherwise keeps it for later.
    pub(super) fn delay_move<'a>(&mut self, address: Option<&'a str>) -> Option<&'a str> {
        let Self::InUse { leader, .. } = self else { return address };
        *leader = address.map(str::to_owned);
        None
    }

    /// Called when the client leaves its stream. Returns a pause if the standby may name a new leader in a moment.
    pub(super) fn end(&mut self, probe: &LeaderProbe, ttl: Duration) -> Option<Link> {
        let wait = NEWS_WAIT_MAX.min(ttl / NEWS_WAIT_FRACTION);
        let was_wanted = matches!(std::mem::replace(self, Self::Off), Self::Wanted { .. });
        (was_wanted && probe.is_open()).then(|| Link::Paused(Instant::now() + wait))
    }
}

impl Driver {
    /// Opens the standby when it is due, and keeps it open.
    pub(super) fn keep_standby(&mut self, probe: &mut LeaderProbe, now: Instant) {
        let Standby::Wanted { open_at, pause } = &mut self.standby else { return };
        probe.keep(now);
        if now < *open_at {
            return;
        }
        *pause = if probe.is_open() { OPEN_PAUSE_MIN } else { OPEN_PAUSE_MAX.min(*pause * 2) };
        *open_at = now + pause.mul_f64(1.0 + self.jitter);
        if probe.is_unused() {
            self.begin_probe(probe, now);
        }
    }

    /// Connects from the former standby to the leader when that is due. The client keeps renewing through its current stream
    /// meanwhile, because the leader may have thousands of handshakes to do.
    pub(super) fn end_stay(&mut self, probe: &mut LeaderProbe, now: Instant) {
        let Standby::InUse { until, leader, pause } = &mut self.standby else { return };
        if now < *until || self.reconnect.is_some() {
            return;
        }
        let Some(address) = leader.clone().filter(|address| address != self.route.address()) else {
            self.standby = Standby::Off;
            return;
        };
        *until = now + pause.mul_f64(1.0 + self.jitter);
        *pause = OPEN_PAUSE_MAX.min(*pause * 2);
        let link = Route::connect_to(&address, &self.host, &self.settings);
        probe.restart(now, address, link);
    }
}
