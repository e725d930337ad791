//! Waits for the demo's leader. On a busy machine, a cluster that was ready a moment ago can be in another election.

use std::time::Duration;

use anyhow::anyhow;
use palisade_proto::v1::GetStatusResponse;
use tokio::time::{Instant, sleep};

use crate::output::span;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `status` until it names a leader, and returns that leader and its term. Fails with the last reason after `wait`.
pub(super) async fn wait_for_leader(
    wait: Duration,
    mut status: impl AsyncFnMut() -> anyhow::Result<GetStatusResponse>,
) -> anyhow::Result<(String, u64)> {
    let deadline = Instant::now() + wait;
    loop {
        let reason = match status().await {
            Ok(status) if !status.leader.is_empty() => return Ok((status.leader, status.term)),
            Ok(_) => anyhow!("no election succeeded; try again when the machine is less busy"),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(reason.context(format!("the cluster has no leader after {}", span(wait))));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_election_and_a_failed_call_are_waited_out() {
        let elected = GetStatusResponse { leader: "n2".to_owned(), term: 3, ..GetStatusResponse::default() };
        let mut replies = vec![Ok(GetStatusResponse::default()), Err(anyhow!("timed out")), Ok(elected)];
        let found = wait_for_leader(Duration::from_secs(3_600), async || replies.remove(0)).await;
        assert_eq!(found.ok(), Some(("n2".to_owned(), 3)));
    }

    #[tokio::test]
    async fn the_wait_ends_with_the_last_reason() {
        let found = wait_for_leader(Duration::ZERO, async || Err(anyhow!("timed out"))).await;
        assert!(found.is_err_and(|error| format!("{error:#}").ends_with("timed out")));
    }
}
