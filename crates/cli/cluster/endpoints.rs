//! Checks whether any node can be reached, so that a command fails immediately and with the exact reason.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::anyhow;
use palisade_client::Client;
use palisade_host::Host;
use palisade_host::dns::{Freshness, Resolved, resolve};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::client;
use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::span;

/// The address at which `palisade dev` and a local node listen by default.
const LOCAL: &str = "127.0.0.1:7170";
/// How long a lookup is repeated while the name server reports a temporary failure.
const DNS_PATIENCE: Duration = Duration::from_secs(3);
const DNS_RETRY: Duration = Duration::from_millis(250);

/// Returns a client after at least one node has accepted a connection.
pub(crate) async fn connect(globals: &Globals) -> Result<Client, Failure> {
    let client = client(globals)?;
    check_reachable(globals).await?;
    Ok(client)
}

/// Fails with the reason for each node if none accepts a connection within `--timeout`.
///
/// Without this check, a user who mistyped an address would wait for the whole timeout. The client library retries a refused
/// connection until then, because a node that is restarting also refuses connections for a moment.
pub(crate) async fn check_reachable(globals: &Globals) -> Result<(), Failure> {
    let endpoints = globals.context()?.known_endpoints();
    let mut attempts = JoinSet::new();
    for (number, endpoint) in endpoints.iter().cloned().enumerate() {
        let limit = globals.timeout;
        attempts.spawn(async move { probe(&endpoint, limit).await.map_err(|error| (number, error)) });
    }
    let mut problems = Vec::new();
    while let Some(attempt) = attempts.join_next().await {
        match attempt.map_err(anyhow::Error::from)? {
            Ok(()) => return Ok(()),
            Err(problem) => problems.push(problem),
        }
    }
    problems.sort_by_key(|(number, _)| *number);
    let problems = endpoints.iter().zip(problems.into_iter().map(|(_, error)| error)).collect();
    Err(Failure::new(Exit::UNAVAILABLE, anyhow!(describe(problems, &span(globals.timeout)))))
}

/// Adds the client's latest failure to the reason why it has lost a lock. A healthy cluster may have refused its access token.
pub(crate) fn with_connection_error(reason: &str, client: &Client) -> String {
    client
        .connection_error()
        .map_or_else(|| reason.to_owned(), |error| format!("{reason} (last error: {error})"))
}

/// Opens one connection. An error of `None` means that the node didn't answer within `limit`.
async fn probe(endpoint: &str, limit: Duration) -> Result<(), Option<io::Error>> {
    let began = Instant::now();
    let Ok(resolved) = timeout(limit, look_up(endpoint, DNS_PATIENCE.min(limit / 2))).await else {
        return Err(Some(io::Error::other(format!("DNS didn't answer within {}", span(limit)))));
    };
    let resolved = resolved?;
    let rest = limit.saturating_sub(began.elapsed());
    timeout(rest, resolved.net.connect(endpoint)).await.map_err(|_| None)??;
    Ok(())
}

async fn look_up(endpoint: &str, patience: Duration) -> io::Result<Resolved> {
    let (net, began) = (Host::system().net, Instant::now());
    // The standard library passes on only the text of `EAI_AGAIN`.
    let is_temporary = |error: &io::Error| error.to_string().contains("Temporary failure");
    loop {
        match resolve(&net, endpoint, Freshness::Remembered).await {
            Err(error) if is_temporary(&error) && began.elapsed() < patience => sleep(DNS_RETRY).await,
            result => return result,
        }
    }
}

/// Describes why no endpoint could be reached. An error of `None` means that the endpoint didn't answer within `limit`.
fn describe(problems: Vec<(&String, Option<io::Error>)>, limit: &str) -> String {
    let is_refused = |error: &Option<io::Error>| {
        error.as_ref().is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    if problems.iter().all(|(_, error)| is_refused(error)) {
        let names: Vec<&str> = problems.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
        let advice = if names.contains(&LOCAL) {
            "To use an existing cluster, set PALISADE_CONTEXT. Start a test cluster with: palisade dev"
        } else {
            "Check --endpoints, or the context: palisade context show"
        };
        return format!("nothing listens at {}. {advice}", names.join(", "));
    }
    let reasons = problems.iter().map(|(endpoint, error)| match error {
        Some(_) if is_refused(error) => format!("{endpoint}: connection refused"),
        Some(error) => format!("{endpoint}: {error}"),
        None => format!("{endpoint}: no answer within {limit}"),
    });
    let is_silent = problems.iter().any(|(_, error)| error.is_none());
    let advice =
        if is_silent { "; check the addresses, and that no firewall drops connections to them" } else { "" };
    format!("could not reach any node ({}){advice}", reasons.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_endpoint_has_its_own_reason() {
        let refused = || Some(io::Error::from(ErrorKind::ConnectionRefused));
        let (local, remote) = (LOCAL.to_owned(), "10.0.0.1:7170".to_owned());
        let text = describe(vec![(&local, refused())], "10 s");
        assert_eq!(
            text,
            "nothing listens at 127.0.0.1:7170. To use an existing cluster, set PALISADE_CONTEXT. Start a test cluster with: palisade dev"
        );
        let text = describe(vec![(&remote, None), (&local, refused())], "10 s");
        let expected = "10.0.0.1:7170: no answer within 10 s; 127.0.0.1:7170: connection refused";
        assert_eq!(
            text,
            format!(
                "could not reach any node ({expected}); check the addresses, and that no firewall drops connections to them"
            )
        );
    }
}
