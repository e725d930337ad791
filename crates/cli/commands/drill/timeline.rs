//! Completes the timeline of a drill in the console. If the resource doesn't report its writes, the drill reports what it saw.

use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::{ClientName, LockName, ResourceName, Slot, WallTime};
use palisade_core::rejections::{Refused, RejectedBy, Rejections, StaleHolder, Writer, Writes};
use palisade_core::token::Token;
use tokio::time::{sleep, timeout};

use super::super::console;
use super::verdict::{Report, Verdict};

pub(super) const FIRST_CLIENT: &str = "drill-worker-1";
pub(super) const SECOND_CLIENT: &str = "drill-worker-2";
/// The drill doesn't know the real name of the resource.
const RESOURCE: &str = "drill-resource";
/// Time for the resource's own report of the rejection. Resources report once a second.
const REPORT_WAIT: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The ends of both runs. They stand for the times of their writes, which the drill can't see.
#[derive(Clone, Copy)]
pub(super) struct RunEnds {
    pub(super) second: WallTime,
    pub(super) first: WallTime,
}

/// Reports the write of the second run, and the late write of the first one.
pub(super) async fn report_writes(
    config: ClientConfig,
    lock: &LockName,
    report: &Report,
    ends: RunEnds,
) -> anyhow::Result<()> {
    let Some((first, second)) = Token::new(report.first).zip(report.second.and_then(Token::new)) else {
        return Ok(());
    };
    let writer =
        |token, name| Writer { lock: lock.clone(), slot: Slot(0), token, client: ClientName::new(name).ok() };
    let client = Client::new(config)?;
    let mut writes = Rejections::default();
    writes.add_accepted(writer(second, SECOND_CLIENT), Writes::one(ends.second));
    match report.verdict {
        Verdict::Inconclusive(_) => return Ok(()),
        Verdict::Accepted(_) => writes.add_accepted(writer(first, FIRST_CLIENT), Writes::one(ends.first)),
        Verdict::Rejected(_) => {
            if timeout(REPORT_WAIT, wait_for_rejection(&client, lock, first)).await.is_ok() {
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

async fn wait_for_rejection(client: &Client, lock: &LockName, token: Token) {
    loop {
        let rejections = client.get_lock(lock).await.unwrap_or_default().rejections;
        if rejections
            .into_iter()
            .filter_map(|rejection| rejection.stale)
            .any(|stale| stale.token == token.get())
        {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
