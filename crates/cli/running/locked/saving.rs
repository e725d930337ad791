//! Brings the result of a command to the cluster or to a bucket, also through an outage.

use std::time::Duration;

use anyhow::anyhow;
use palisade_client::OnceRecord;
use tokio::time::sleep;

use crate::output::span;
use crate::running::child::{Ended, Signals};

/// After a signal, the result gets this much time. Supervisors usually send SIGKILL after 30 s or more.
const AFTER_SIGNAL_MAX: Duration = Duration::from_secs(10);
/// After this time, the user learns why the process hasn't ended.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

/// Waits for `saving`, which may repeat its requests forever. A signal shortens the wait, and the later release.
pub(super) async fn persist(
    saving: impl Future<Output = anyhow::Result<()>>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    persist_at("the cluster", saving, ended, signals).await
}

/// Like [`persist`], for a result that goes to another place.
pub(super) async fn persist_at<T>(
    place: &str,
    saving: impl Future<Output = anyhow::Result<T>>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> anyhow::Result<T> {
    let limit = OnceRecord::PATIENCE;
    let signalled = async {
        if !ended.interrupted {
            signals.next_ending().await;
            ended.interrupted = true;
        }
        sleep(AFTER_SIGNAL_MAX).await;
    };
    let too_late = async {
        sleep(EXPLAIN_AFTER).await;
        say!("palisade: the command has ended; trying for up to {} to save its result", span(limit));
        sleep(limit.saturating_sub(EXPLAIN_AFTER)).await;
    };
    tokio::select! {
        biased;
        result = saving => result,
        () = signalled => Err(anyhow!("{place} didn't acknowledge it within {} after a signal", span(AFTER_SIGNAL_MAX))),
        () = too_late => Err(anyhow!("{place} didn't acknowledge it within {}", span(limit))),
    }
}
