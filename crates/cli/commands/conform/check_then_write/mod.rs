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

/// A round starts only if it is expected to end within this time from the start of the scenario.
const ROUNDS_TIME: Duration = Duration::from_secs(9);
/// Ends the scenario even if the service hangs.
const TIME_MAX: Duration = Duration::from_secs(13);
/// A round takes up to this many response times.
const ROUND_RESPONSES: u32 = 5;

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
    began: Instant,
    /// The response time of a write.
    latency: Duration,
}

impl Timing {
    async fn measure(subject: &mut Subject) -> Result<Self, ScenarioError> {
        let began = Instant::now();
        let holder = subject.next_holder().await?;
        let mut latency = Duration::MAX;
        for _ in 0..2 {
            let sent = Instant::now();
            subject.expect_accepted(&holder, "the write of the holder").await?;
            latency = latency.min(sent.elapsed());
        }
        Ok(Self { began, latency })
    }

    fn allows_round(self) -> bool {
        self.began.elapsed() + self.latency * ROUND_RESPONSES < ROUNDS_TIME
    }
}

pub(super) async fn run(subject: &mut Subject) -> Outcome {
    let outcome = timeout(TIME_MAX, try_both_ways(subject)).await;
    outcome.unwrap_or(Err(ScenarioError::Unproven("the service responds too slowly")))
}

async fn try_both_ways(subject: &mut Subject) -> Outcome {
    let timing = Timing::measure(subject).await?;
    let by_late_body = late_body::run(subject, timing).await?;
    let by_handover = handover::run(subject, timing).await?;
    if by_late_body || by_handover {
        return Ok(());
    }
    Err(ScenarioError::Unproven(if subject.read.is_none() {
        "no request was caught there; try with --read"
    } else {
        "no request was caught there"
    }))
}

/// Returns the stored data, or `None` if there is no `--read` or it fails.
async fn read(subject: &Subject) -> Option<String> {
    let response = subject.service.send(subject.read.as_ref()?, &[], String::new()).await.ok()?;
    response.status.is_success().then_some(response.body)
}
