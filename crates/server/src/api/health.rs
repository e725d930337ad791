//! Answers `get_status`, and updates the metric `palisade_problems`.
//!
//! `get_status` and the metric need a *survey*: this node asks every other member for its status. Concurrent callers share one
//! survey.

use std::time::Duration;

use palisade_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::Api;
use crate::{error, status};

/// A scrape of the metrics reuses a survey that is at most this old, because each survey opens connections to all peers.
const PROBLEMS_AGE_MAX: Duration = Duration::from_secs(5);
/// A scrape waits at most this long for a new survey. An unreachable peer must not delay all other metrics.
const PROBLEMS_WAIT: Duration = Duration::from_millis(250);
/// The shortest time between the starts of two surveys. It limits the connections to peers for any number of callers.
const SURVEY_EVERY: Duration = Duration::from_millis(50);

/// A survey whose result goes to all callers that arrive before it starts. A later caller waits for the next survey, so it
/// never gets a result that is older than its call.
pub(super) struct SharedSurvey {
    start: Instant,
    result: watch::Receiver<Option<v1::GetStatusResponse>>,
}

impl Api {
    pub(super) fn readiness(&self) -> Result<(), &'static str> {
        status::readiness(&self.state, &self.router)
    }

    /// Updates `palisade_problems`. Only a scrape calls this, so that an idle node stays idle.
    pub(super) async fn count_problems(&self) {
        let is_outdated =
            self.survey.lock().as_ref().is_none_or(|last| last.start.elapsed() > PROBLEMS_AGE_MAX);
        if is_outdated {
            // After the timeout, the survey continues, and the next scrape gets its count.
            let _ = timeout(PROBLEMS_WAIT, self.status(false)).await;
        }
    }

    /// Returns the status of the cluster. With `local`, it reports only what this node knows, without asking the peers.
    pub(super) async fn status(&self, local: bool) -> Result<v1::GetStatusResponse, v1::Error> {
        if local {
            return Ok(status::cluster(&self.state, &self.router, true).await);
        }
        let mut result = self.next_survey();
        let status = result.wait_for(Option::is_some).await.ok().and_then(|status| status.clone());
        status.ok_or_else(|| error::internal("the survey of the members ended without a result"))
    }

    /// Returns a receiver for the result of a survey that hasn't started yet, and schedules one if there is none.
    fn next_survey(&self) -> watch::Receiver<Option<v1::GetStatusResponse>> {
        let (mut latest, now) = (self.survey.lock(), Instant::now());
        let start = match &*latest {
            Some(next) if next.start > now => return next.result.clone(),
            Some(last) => now.max(last.start + SURVEY_EVERY),
            None => now,
        };
        let (sender, result) = watch::channel(None);
        let (state, router) = (self.state.clone(), self.router.clone());
        tokio::spawn(async move {
            sleep_until(start).await;
            let status = status::cluster(&state, &router, false).await;
            state.metrics.set_problems(&status.problems);
            sender.send_replace(Some(status));
        });
        latest.insert(SharedSurvey { start, result }).result.clone()
    }
}
