//! Adds the writes of a drill to the lock's timeline in the web console.
//!
//! A drill runs the user's command twice. The first run is frozen until it has lost the lock, a second run writes, and then the
//! first run continues and makes its late write. The cluster knows about writes only if a resource reports them, and the user's
//! resource may not do that. So the drill sends such a report itself, based on its verdict.

use std::time::Duration;

use palisade_client::Client;
use palisade_core::ids::{ClientName, LockName, ResourceName, Slot, WallTime};
use palisade_core::rejections::{Refused, RejectedBy, Rejections, StaleHolder, Writer, Writes};
use palisade_core::token::Token;
use tokio::time::{sleep, timeout};

use super::verdict::{Report, Verdict};
use crate::cluster::console;

pub(super) const FIRST_CLIENT: &str = "drill-worker-1";
pub(super) const SECOND_CLIENT: &str = "drill-worker-2";
/// The name of the resource in the report. The drill doesn't know the real one.
const RESOURCE: &str = "drill-resource";
/// How long to wait for the resource to report the rejection itself. Resources that report do so once a second.
const REPORT_WAIT: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The times at which the two runs ended. The report uses them as the times of the writes, which the drill can't observe.
#[derive(Clone, Copy)]
pub(super) struct RunEnds {
    pub(super) second: WallTime,
    pub(super) first: WallTime,
}

/// Reports the write of the second run and the late write of the first run to the cluster.
///
/// Reports nothing if the drill has seen no late write, or if the resource has reported the rejection itself.
pub(super) async fn report_writes(
    client: &Client,
    lock: &LockName,
    report: &Report,
    ends: RunEnds,
) -> anyhow::Result<()> {
    let Some((first, second)) = Token::new(report.first).zip(report.second.and_then(Token::new)) else {
        return Ok(());
    };
    let writer =
        |token, name| Writer { lock: lock.clone(), slot: Slot(0), token, client: ClientName::new(name).ok() };
    let mut writes = Rejections::default();
    writes.add_accepted(writer(second, SECOND_CLIENT), Writes::one(ends.second));
    match report.verdict {
        Verdict::Inconclusive(_) | Verdict::Unfenced(_) => return Ok(()),
        Verdict::Accepted(_) => writes.add_accepted(writer(first, FIRST_CLIENT), Writes::one(ends.first)),
        Verdict::Rejected(_) => {
            if is_rejection_reported(client, lock, first.get()).await {
                return Ok(());
            }
            let Writer { lock, slot, client, .. } = writer(first, FIRST_CLIENT);
            let holder = StaleHolder { lock, slot, presented: first, client, acquisition: None };
            writes.add_stale(
                holder,
                Refused { count: 1, lowest_accepted: second, above: RejectedBy::HighWaterMark },
            );
        }
    }
    let ago = Duration::from_micros(console::now().0.saturating_sub(ends.first.0));
    Ok(client.report_rejections(&ResourceName::new(RESOURCE)?, writes, ago).await?)
}

/// Returns whether a resource reports within [`REPORT_WAIT`] that it has rejected this token.
pub(super) async fn is_rejection_reported(client: &Client, lock: &LockName, token: u64) -> bool {
    timeout(REPORT_WAIT, wait_for_rejection(client, lock, token)).await.is_ok()
}

/// Polls the cluster until it knows of a rejected write with this token.
async fn wait_for_rejection(client: &Client, lock: &LockName, token: u64) {
    loop {
        let rejections = client.get_lock(lock).await.unwrap_or_default().rejections;
        if rejections.into_iter().filter_map(|rejection| rejection.stale).any(|stale| stale.token == token) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
