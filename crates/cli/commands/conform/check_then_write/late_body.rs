//! Withholds the end of a write's body until the lock has changed hands.
//!
//! This catches a service that checks the sequencer as soon as it has the headers, as middleware does. It can't catch one that
//! reads the body first, or that is behind a buffering proxy.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::super::holders::Holder;
use super::super::rejection::Rejection;
use super::super::subject::{ScenarioError, Subject, failed};
use super::super::wire::{Pause, Status};
use super::{Successor, Timing, read};

/// The service gets this long to check the sequencer, and twice its response time.
const CHECK_TIME: Duration = Duration::from_millis(150);
/// The next holder counts as blocked by the write after this long, and twice the response time.
const BLOCKED_AFTER: Duration = Duration::from_millis(400);

/// Returns whether the service rejected a write that was caught in the window.
pub(super) async fn run(subject: &mut Subject, timing: Timing) -> Result<bool, ScenarioError> {
    let mut rejections = 0;
    for successor in Successor::all(subject) {
        if timing.allows_round() {
            rejections += usize::from(round(subject, timing, *successor).await?);
        }
    }
    let has_rejected_all = rejections == Successor::all(subject).len();
    Ok(has_rejected_all && timing.allows_round() && control(subject, timing).await?)
}

/// Returns whether the service rejected the write as stale.
async fn round(subject: &mut Subject, timing: Timing, successor: Successor) -> Result<bool, ScenarioError> {
    let old = subject.next_holder().await?;
    let write = UnfinishedWrite::begin(subject, &old, timing).await;
    let (id, new) = (write.id.clone(), subject.next_holder().await?);
    let (_, body) = subject.next_body();
    let mut request = pin!(successor.send(subject, &new, body));
    let Ok(is_accepted) = timeout(BLOCKED_AFTER + timing.latency * 2, &mut request).await else {
        // The service may have one thread, or lock its data before it reads the body. The write then rightly comes first.
        tokio::join!(write.finish(), request);
        return Ok(false);
    };
    let status = write.finish().await;
    if !is_accepted {
        return Ok(false);
    }
    let (is_stale, verb) = match read(subject).await {
        Some(data) => (data.contains(&id), "stored"),
        None => (subject.read.is_none() && status.is_some_and(Status::is_success), "accepted"),
    };
    if is_stale {
        let (token, successor) = (old.token, successor.describe(&new));
        return Err(failed(format!(
            "a write with token {token} was {verb}, although its body ended after {successor}"
        )));
    }
    Ok(status.is_some_and(|status| Rejection::STALE.matches(status)))
}

/// Returns whether the service accepts a write whose body ends after its hold. It must have checked the sequencer earlier then.
async fn control(subject: &mut Subject, timing: Timing) -> Result<bool, ScenarioError> {
    let old = subject.next_holder().await?;
    let write = UnfinishedWrite::begin(subject, &old, timing).await;
    subject.next_holder().await?;
    Ok(write.finish().await.is_some_and(Status::is_success))
}

struct UnfinishedWrite {
    id: String,
    end: oneshot::Sender<()>,
    /// Has one task, which is canceled if this is dropped.
    response: JoinSet<Option<Status>>,
}

impl UnfinishedWrite {
    /// Sends most of a write, and gives the service time to check it.
    async fn begin(subject: &mut Subject, holder: &Holder, timing: Timing) -> Self {
        let ((id, body), (end, until)) = (subject.next_body(), oneshot::channel());
        let (service, call, sequencer) =
            (subject.service.clone(), subject.write.clone(), holder.sequencer.clone());
        let pause = Pause { within: id.clone(), until };
        let mut response = JoinSet::new();
        response.spawn(async move {
            Some(service.send_with(&call, &[&sequencer], body, Some(pause)).await.ok()?.status)
        });
        sleep(CHECK_TIME + timing.latency * 2).await;
        Self { id, end, response }
    }

    /// Sends the rest, and returns the status. Returns `None` if there is no response, or if the service didn't wait for the body.
    async fn finish(mut self) -> Option<Status> {
        if self.response.try_join_next().is_some() {
            return None;
        }
        self.end.send(()).ok()?;
        self.response.join_next().await?.ok()?
    }
}
