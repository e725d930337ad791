//! Implements `poll`, with which a client renews its session, or waits for the news of all its acquisitions.
//!
//! The call waits at the node that got it, and asks the leader once there is news (`coordinator/poll.rs`). A call that waits never
//! renews the lease. Otherwise it would extend the lease of a client that has frozen meanwhile.

use std::time::Duration;

use palisade_core::access::Caller;
use palisade_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Api;
use crate::coordinator::session_news::Latest;
use crate::coordinator::{Coordinator, log_index};
use crate::error;
use crate::node_state::dns::no_leader_error;

const WAIT_MS_MAX: u64 = 60_000;
/// How often a waiting call checks that this node reaches a leader. It fails at the second check in a row that finds none, so
/// that an election doesn't make all clients reconnect.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a call waits at a time if this node hasn't applied the opening of the session yet.
const BEHIND_WAIT: Duration = Duration::from_millis(50);

/// What this node knows of a session.
enum Known {
    /// The leader has news, or the reason why there is no such session.
    Ask,
    Quiet(watch::Receiver<Latest>),
    Behind,
}

pub(super) async fn poll(
    api: &Api,
    caller: &Caller,
    request: v1::PollRequest,
) -> Result<v1::PollResponse, v1::Error> {
    check_wait(request.wait_ms)?;
    let is_report = Coordinator::costly_pause_in(&request).is_some();
    let response = if request.wait_ms == 0 || wait_for_news(api, caller, &request).await? || is_report {
        api.call(caller, request).await?
    } else {
        v1::PollResponse { index: request.after, ..v1::PollResponse::default() }
    };
    Ok(v1::PollResponse { addresses: api.addresses(), ..response })
}

pub(super) fn check_wait(wait_ms: u64) -> Result<(), v1::Error> {
    if wait_ms > WAIT_MS_MAX {
        return Err(error::bad_argument(format!("wait_ms must be at most {WAIT_MS_MAX}, but is {wait_ms}")));
    }
    Ok(())
}

/// Fails if this node hasn't reached a leader for too long. `leader_seen` is when it last did.
pub(super) fn check_leader(api: &Api, leader_seen: &mut Instant) -> Result<(), v1::Error> {
    if api.router.reaches_leader(&api.state) {
        *leader_seen = Instant::now();
    } else if leader_seen.elapsed() > CHECK_INTERVAL * 3 / 2 {
        return Err(no_leader_error(&api.state));
    }
    Ok(())
}

/// Returns false if the wait has ended without news.
async fn wait_for_news(api: &Api, caller: &Caller, request: &v1::PollRequest) -> Result<bool, v1::Error> {
    let _permit = api.polls.try_acquire().map_err(|_| error::overloaded())?;
    let end = Instant::now() + Duration::from_millis(request.wait_ms);
    let mut leader_seen = Instant::now();
    loop {
        let (known, now) = (look_up(&api.coordinator, caller, request), Instant::now());
        check_leader(api, &mut leader_seen)?;
        match known {
            Known::Ask => return Ok(true),
            Known::Quiet(_) if now >= end => return Ok(false),
            Known::Behind if now >= end => return Err(error::behind()),
            Known::Quiet(mut news) => drop(timeout(CHECK_INTERVAL.min(end - now), news.changed()).await),
            Known::Behind => sleep(BEHIND_WAIT).await,
        }
    }
}

fn look_up(coordinator: &Coordinator, caller: &Caller, request: &v1::PollRequest) -> Known {
    coordinator.state.replica.read(|table| {
        let after = log_index(table, request.after);
        match Coordinator::find_session(table, &request.key) {
            Some((id, session))
                if session.principal == caller.principal && table.rights_of(caller).is_some() =>
            {
                let latest = coordinator.latest_news(table, id, session);
                if latest.grant.max(latest.end) > after {
                    Known::Ask
                } else {
                    Known::Quiet(coordinator.news.subscribe(id))
                }
            }
            None if after > table.header().applied => Known::Behind,
            Some(_) | None => Known::Ask,
        }
    })
}
