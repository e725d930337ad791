//! The scenario `check_then_write`: the lock changes hands after the service has checked a write, but before it stores it.
//!
//! The time between the check and the write is the *window*. There are two ways to catch a write in it from outside: [`late_body`]
//! and [`handover`]. Each has *rounds*, in which the next holder claims or writes and the earlier holder's write must not land
//! afterwards. Each also has a *control*: the same round, but the next holder stays silent. A late write is legitimate there, and
//! shows that the rounds do catch writes in the window. Without that evidence, the result is unproven.
//!
//! Only a stale write fails the scenario. Timeouts, resets and unexpected statuses just make a round inconclusive.

mod handover;
mod late_body;

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::holders::Holder;
use super::subject::{Outcome, ScenarioError, Subject};

/// Ends the scenario even if the service hangs.
const TIME_MAX: Duration = Duration::from_secs(13);
/// A round of [`handover`] starts only if it is expected to end within this time from the start of the scenario.
const HANDOVER_TIME: Duration = Duration::from_secs(9);
/// The same for [`late_body`], which comes second.
const LATE_BODY_TIME: Duration = Duration::from_secs(12);
/// A round takes about this many response times.
const ROUND_RESPONSES: u32 = 3;
/// A service that needs longer for a write leaves no time for enough controls.
const LATENCY_MAX: Duration = Duration::from_millis(250);
const TOO_SLOW: &str = "the service responds too slowly for enough attempts";

/// What the next holder does in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Successor {
    Claims,
    Writes,
}

impl Successor {
    /// Returns each kind that the options allow. A service may raise its high-water mark for only one of them.
    fn all(subject: &Subject) -> &'static [Self] {
        if subject.claim.is_some() { &[Self::Claims, Self::Writes] } else { &[Self::Writes] }
    }

    /// Returns whether the service accepted the request. `body` is only used for a write.
    async fn send(self, subject: &Subject, holder: &Holder, body: String) -> bool {
        let (call, body) = match (self, &subject.claim) {
            (Self::Claims, Some(claim)) => (claim, String::new()),
            _ => (&subject.write, body),
        };
        let response = subject.service.send(call, &[&holder.sequencer], body).await;
        response.is_ok_and(|response| response.status.is_success())
    }

    fn describe(self, holder: &Holder) -> String {
        let request = if self == Self::Claims { "claim" } else { "write" };
        format!("the {request} of its successor with token {}", holder.token)
    }
}

#[derive(Clone, Copy)]
struct Timing {
    /// When the last round should end.
    deadline: Instant,
    /// The response time of a write.
    latency: Duration,
}

impl Timing {
    fn allows_round(self) -> bool {
        Instant::now() + self.latency * ROUND_RESPONSES < self.deadline
    }
}

pub(super) async fn run(subject: &mut Subject) -> Outcome {
    timeout(TIME_MAX, try_both_ways(subject)).await.unwrap_or(Err(ScenarioError::Unproven(TOO_SLOW)))
}

async fn try_both_ways(subject: &mut Subject) -> Outcome {
    let began = Instant::now();
    let latency = measure_latency(subject).await?;
    let by_handover = handover::run(subject, Timing { deadline: began + HANDOVER_TIME, latency }).await?;
    let by_late_body = late_body::run(subject, Timing { deadline: began + LATE_BODY_TIME, latency }).await?;
    if by_handover || by_late_body {
        return Ok(());
    }
    Err(ScenarioError::Unproven(match subject.read {
        None => "no request was caught there; try with --read",
        Some(_) if latency > LATENCY_MAX => TOO_SLOW,
        Some(_) => "no request was caught there",
    }))
}

/// Returns the shorter response time of two writes, because one may have been held up.
async fn measure_latency(subject: &mut Subject) -> Result<Duration, ScenarioError> {
    let holder = subject.next_holder().await?;
    let mut latency = Duration::MAX;
    for _ in 0..2 {
        let sent = Instant::now();
        subject.expect_accepted(&holder, "the write of the holder").await?;
        latency = latency.min(sent.elapsed());
    }
    Ok(latency)
}

/// Returns the stored data, or `None` if there is no `--read` or it fails.
async fn read(subject: &Subject) -> Option<String> {
    let response = subject.service.send(subject.read.as_ref()?, &[], String::new()).await.ok()?;
    response.status.is_success().then_some(response.body)
}
