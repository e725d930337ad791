//! Builds the URLs of web console pages, which commands print for the user.
//!
//! The URLs never contain an access token, because browsers and proxies store URLs.

use std::ops::Range;
use std::time::Duration;

use palisade_client::Context;
use palisade_core::ids::{LockName, WallTime};
use palisade_host::Host;
use palisade_host::{Clock, SystemClock};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;

/// A timeline shows this many milliseconds before its first event and after its last one.
pub(crate) const MARGIN_MS: u64 = 250;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn now() -> WallTime {
    WallTime(SystemClock.wall_micros())
}

/// Returns the URL of the console's overview page on the node at `endpoint`.
pub(crate) fn overview(context: &Context, endpoint: &str) -> String {
    let scheme = if context.authority.is_some() { "https" } else { "http" };
    format!("{scheme}://{}/ui/", host_and_port(endpoint))
}

/// Returns the URL of the overview page, on a node that accepts connections if there is one. Returns `None` if the context
/// has no endpoints.
pub(crate) async fn find_overview(context: &Context) -> Option<String> {
    for endpoint in &context.endpoints {
        if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, Host::system().net.connect(host_and_port(endpoint))).await
        {
            return Some(overview(context, endpoint));
        }
    }
    Some(overview(context, context.endpoints.first()?))
}

fn host_and_port(endpoint: &str) -> &str {
    endpoint.trim_start_matches("http://").trim_end_matches('/')
}

/// The characters of a lock name that a URL escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/');

/// Returns the URL of a lock's timeline for a time range. `overview` is the URL of the overview page.
pub(crate) fn timeline(overview: &str, lock: &LockName, time: Range<WallTime>) -> String {
    let name = utf8_percent_encode(lock.as_str(), ESCAPED);
    let (from, to) = ((time.start.0 / 1_000).saturating_sub(MARGIN_MS), time.end.0 / 1_000 + MARGIN_MS);
    format!("{overview}lock?name={name}&from={from}&to={to}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_url_escapes_the_lock_name() {
        let (overview, lock) =
            (overview(&Context::default(), "http://n1:7170/"), LockName::new("a/é &#+").unwrap());
        assert_eq!(
            timeline(&overview, &lock, WallTime(1_000_000)..WallTime(2_000_000)),
            "http://n1:7170/ui/lock?name=a/%C3%A9%20%26%23%2B&from=750&to=2250"
        );
    }
}
