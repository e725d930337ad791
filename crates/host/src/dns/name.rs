//! What the resolver knows about one name.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::{Freshness, Trouble};

/// Connections wait this long for a lookup before they use the last good addresses. It is shorter than an election timeout.
const PROMPT: Duration = Duration::from_millis(100);
const RECENT: Duration = Duration::from_secs(30);
/// A lookup is reported as trouble after this time.
const SLOW: Duration = Duration::from_millis(900);

#[derive(Default)]
pub(super) struct Name {
    /// The last good answer.
    pub(super) addresses: Vec<SocketAddr>,
    /// When the latest lookup began.
    pub(super) asked_at: Option<Instant>,
    /// The number of lookups that have ended.
    pub(super) finished: u64,
    /// The address of the latest connection.
    pub(super) connected_to: Option<SocketAddr>,
    /// The value of `finished` when another cluster refused a connection. A later answer confirms the next one.
    pub(super) refused_after: Option<u64>,
    /// The addresses that accepted a connection but then failed, the latest one last.
    avoided: Vec<SocketAddr>,
    is_running: bool,
    last: Option<Lookup>,
}

/// A lookup that has ended.
struct Lookup {
    ended_at: Instant,
    took: Duration,
    error: Option<String>,
}

impl Name {
    /// Returns false if a lookup is already running.
    pub(super) fn begin(&mut self, now: Instant) -> bool {
        if self.is_running {
            return false;
        }
        self.is_running = true;
        self.asked_at = Some(now);
        true
    }

    pub(super) fn finish(&mut self, answer: io::Result<Vec<SocketAddr>>, now: Instant) {
        let error = match answer {
            Ok(addresses) if addresses.is_empty() => Some("the name has no address".to_owned()),
            Ok(addresses) => {
                self.addresses = addresses;
                None
            }
            Err(error) => Some(error.to_string().replace("failed to lookup address information: ", "")),
        };
        self.last = Some(Lookup { ended_at: now, took: now - self.asked_at.unwrap_or(now), error });
        self.is_running = false;
        self.finished += 1;
    }

    pub(super) fn avoid_last_used(&mut self) {
        let Some(failed) = self.connected_to.take() else { return };
        self.avoided.retain(|address| *address != failed && self.addresses.contains(address));
        self.avoided.push(failed);
    }

    pub(super) fn addresses_in_order(&self) -> Vec<SocketAddr> {
        let mut addresses = self.addresses.clone();
        addresses.sort_by_key(|address| self.avoided.iter().position(|avoided| avoided == address));
        addresses
    }

    /// Returns when a connection stops waiting for the running lookup, or `None` if it has nothing to fall back on.
    pub(super) fn fall_back_at(&self, needed: Freshness) -> Option<Instant> {
        self.freshness(self.finished).filter(|known| *known >= needed)?;
        Some(self.asked_at? + PROMPT)
    }

    /// Rates the addresses for a connection that began after `finished_before` lookups. Returns `None` if there are none.
    pub(super) fn freshness(&self, finished_before: u64) -> Option<Freshness> {
        let last = self.last.as_ref().filter(|_| !self.addresses.is_empty())?;
        let age = last.ended_at.elapsed();
        Some(if last.error.is_some() || age > RECENT {
            Freshness::Remembered
        } else if self.finished > self.refused_after.unwrap_or(u64::MAX).min(finished_before) {
            Freshness::Current
        } else {
            Freshness::Recent
        })
    }

    /// Does the same as `freshness`, for a connection that is about to use the addresses.
    pub(super) fn take_freshness(&mut self, finished_before: u64) -> Option<Freshness> {
        let freshness = self.freshness(finished_before);
        self.refused_after.take_if(|finished| *finished < self.finished);
        freshness
    }

    pub(super) fn trouble(&self, host: &str) -> Option<Trouble> {
        let running_for = self.asked_at.filter(|_| self.is_running).map_or(Duration::ZERO, |at| at.elapsed());
        let what = match &self.last {
            Some(Lookup { error: Some(error), .. }) => format!("failed ({error})"),
            Some(last) if last.took >= SLOW => format!("took {:.0} s", last.took.as_secs_f64()),
            _ if running_for >= SLOW => "is getting no answer".to_owned(),
            _ => return None,
        };
        Some(Trouble {
            text: format!("the DNS lookup of {host} {what}"),
            has_addresses: !self.addresses.is_empty(),
        })
    }

    pub(super) fn error(&self, host: &str) -> io::Error {
        let unanswered = || format!("the DNS lookup of {host} is getting no answer");
        io::Error::other(self.trouble(host).map_or_else(unanswered, |trouble| trouble.text))
    }
}
