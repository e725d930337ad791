//! Moves a client whose checks are slow to a faster node. `docs/internals/checks.md` explains the rules, which all clients share.

use std::sync::Arc;
use std::time::Duration;

use palisade_host::{BoxFuture, Host};
use palisade_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::request_queue::{InFlight, Op};
use super::{Driver, Reconnect};
use crate::connection::config::Settings;

/// A check is slow if its caller gave up and it took this long.
const ABANDONED_AFTER: Duration = Duration::from_millis(10);
/// Any check is slow if it took this long.
const SLOW_AFTER: Duration = Duration::from_millis(100);
/// After a comparison, only checks whose callers gave up count as slow for this long.
const QUIET: Duration = Duration::from_secs(60);
/// The nodes are compared once checks have been slow for this long, without [`FAST_CHECKS`] in a row.
const PATIENCE: Duration = Duration::from_secs(1);
const FAST_CHECKS: u32 = 20;
const PROBES: usize = 3;
const PROBES_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct SlowNodeDetector {
    slow_since: Option<Instant>,
    fast_checks: u32,
    compared_at: Option<Instant>,
    /// Returns a node that is clearly faster than the current one, if there is any.
    comparison: Option<BoxFuture<'static, Option<String>>>,
}

impl SlowNodeDetector {
    /// Takes the response time of a check, and whether its caller gave up. Returns whether it is time to look for another node.
    fn record(&mut self, took: Duration, is_abandoned: bool, now: Instant) -> bool {
        if self.comparison.is_some() {
            return false;
        }
        let is_quiet = self.compared_at.is_some_and(|at| now < at + QUIET);
        let is_slow = (is_abandoned && took >= ABANDONED_AFTER) || (took >= SLOW_AFTER && !is_quiet);
        self.fast_checks = if is_slow { 0 } else { self.fast_checks.saturating_add(1) };
        if self.fast_checks >= FAST_CHECKS {
            self.slow_since = None;
        }
        if !is_slow || now < *self.slow_since.get_or_insert(now) + PATIENCE {
            return false;
        }
        (self.slow_since, self.compared_at) = (None, Some(now));
        true
    }

    /// Forgets the response times, because the client has left their node or leader.
    pub(super) fn reset(&mut self) {
        (self.slow_since, self.comparison) = (None, None);
    }

    /// Waits until a comparison ends, and returns its result. Dropping the future loses nothing.
    pub(super) async fn faster_node(&mut self) -> Option<String> {
        let Some(comparison) = &mut self.comparison else { return std::future::pending().await };
        let faster = comparison.await;
        self.comparison = None;
        faster
    }
}

impl Driver {
    /// Records the response time of a request if it is a check, and looks for a faster node once too many were slow.
    pub(super) fn time_check(&mut self, answered: &InFlight, now: Instant) {
        let Op::Call(call) = &answered.op else { return };
        if !answered.op.is_check() {
            return;
        }
        let is_abandoned = call.reply.as_ref().is_none_or(|reply| reply.is_closed());
        if !self.slow_node.record(self.host.clock.now().since(answered.sent), is_abandoned, now) {
            return;
        }
        let current = self.route.address().to_owned();
        let mut others = self.settings.nodes.candidates(0);
        others.retain(|other| *other != current);
        if !others.is_empty() {
            let comparison = compare(self.host.clone(), self.settings.clone(), current, others);
            self.slow_node.comparison = Some(Box::pin(comparison));
        } else if is_abandoned && !self.settings.nodes.is_member(&current) {
            // The only endpoint may be a load balancer, or a name with several addresses.
            palisade_host::dns::avoid(&self.host.net, &current);
            self.move_to_faster_node(&current);
        }
    }

    /// Stays there until the stream breaks or the leader changes, even if the client has just left the leader.
    pub(super) fn move_to_faster_node(&mut self, address: &str) {
        tracing::debug!(node = self.route.address(), other = address, "leaving a slow node");
        self.route.avoid(Instant::now());
        self.route.switch_to(address);
        self.reconnect = Some(Reconnect::ToSelected);
    }
}

async fn compare(
    host: Host,
    settings: Arc<Settings>,
    current: String,
    others: Vec<String>,
) -> Option<String> {
    let mut probes = JoinSet::new();
    for address in others {
        let (host, settings) = (host.clone(), settings.clone());
        probes.spawn(async move { Some((response_time(&host, &settings, &address).await?, address)) });
    }
    let own = response_time(&host, &settings, &current).await;
    let mut answered = Vec::new();
    while let Some(probed) = probes.join_next().await {
        answered.extend(probed.ok().flatten());
    }
    let (best, address) = answered.into_iter().min()?;
    own.is_none_or(|own| best * 5 / 4 + Duration::from_millis(5) < own).then_some(address)
}

/// Returns the shortest of several times, because the first includes a handshake.
async fn response_time(host: &Host, settings: &Settings, address: &str) -> Option<Duration> {
    let mut times = Vec::new();
    let measured = &mut times;
    let probes = settings.connector.call(&host.net, address, |mut node| async move {
        loop {
            let began = Instant::now();
            // Any principal may make this call. It takes the same path through the leader as a check, and lists nothing.
            let response = node.list_principals(v1::ListPrincipalsRequest { after: "~".to_owned() }).await?;
            measured.push(began.elapsed());
            if measured.len() == PROBES {
                return Ok(response);
            }
        }
    });
    let _ = timeout(PROBES_TIMEOUT, probes).await;
    times.into_iter().min()
}
