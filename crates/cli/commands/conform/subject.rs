//! Sends writes and claims to the service under test, and checks the responses.
//!
//! The scenarios of `palisade conform` do this through `Subject`, which remembers the writes of the current scenario. With
//! `--read`, it compares them afterwards with the data that the service stored. In all methods, `what` describes the request
//! for the failure message, for example "the write of the first holder".

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};

use palisade_core::ids::LockName;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::advice;
use super::holders::{Forger, Holder, Holders};
use super::rejection::Rejection;
use super::wire::{Call, Response, Service, Status};
use crate::exit::failure::Failure;

/// Maximum time for the command of `--restart`, and for the service to accept connections again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two attempts to connect.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The fence for PostgreSQL ends the sessions of earlier holders when a newer one has waited this long.
const FENCE_PATIENCE: Duration = Duration::from_secs(1);
/// Placeholder for the ID of a write.
pub(super) const ID: &str = "{id}";

/// The reason why a scenario didn't pass.
pub(super) enum ScenarioError {
    /// The service behaved incorrectly. The `advice` replaces that of the scenario.
    Service { reason: String, advice: Option<&'static str> },
    /// The scenario couldn't cause the situation that it tests, for this reason.
    Unproven(&'static str),
    /// The cluster failed, which says nothing about the service.
    Cluster(Failure),
}

impl From<Failure> for ScenarioError {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

pub(super) type Outcome = Result<(), ScenarioError>;

pub(super) fn failed(reason: impl Into<String>) -> ScenarioError {
    ScenarioError::Service { reason: reason.into(), advice: None }
}

/// Returns a failure whose cause isn't the mistake that the scenario looks for.
pub(super) fn failed_with(advice: &'static str, reason: impl Into<String>) -> ScenarioError {
    ScenarioError::Service { reason: reason.into(), advice: Some(advice) }
}

fn no_response(reason: String) -> ScenarioError {
    failed_with(advice::NO_RESPONSE, reason)
}

/// Fails unless the service has accepted a request of the current holder.
fn check_accepted(what: &str, response: &Response) -> Outcome {
    let status = response.status;
    if status.is_success() {
        return Ok(());
    }
    Err(failed_with(
        advice::of_valid_request(status),
        format!("{what} was rejected: {status} {}", brief(&response.body)),
    ))
}

/// A write that was sent to the service.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    id: String,
    /// 0 if the write didn't have exactly one valid sequencer.
    token: u64,
    is_accepted: bool,
    /// The service could not say whether it has stored the write.
    is_unknown: bool,
    sent: Instant,
    responded: Instant,
}

impl Sent {
    /// Returns whether this write has made a newer holder wait so long that the fence may have ended its transaction.
    fn has_delayed(&self, newer: &Self) -> bool {
        newer.token > self.token
            && self.sent <= newer.responded
            && newer.sent + FENCE_PATIENCE <= newer.responded.min(self.responded)
    }
}

/// The service under test, its write, claim and read requests, and the holders that send them. Most fields are options of
/// `palisade conform`, and `ConformArgs` explains them.
pub(super) struct Subject {
    pub(super) service: Service,
    pub(super) write: Call,
    pub(super) claim: Option<Call>,
    pub(super) read: Option<Call>,
    /// Body of a write, with [`ID`] as a placeholder.
    pub(super) body: String,
    pub(super) restart: Option<String>,
    /// Number of concurrent writers.
    pub(super) racers: usize,
    pub(super) shared_writers: bool,
    pub(super) other_lock: LockName,
    pub(super) holders: Holders,
    pub(super) forger: Forger,
    /// Writes of the current scenario.
    pub(super) sent: Vec<Sent>,
    /// Number of writes so far, from which the next ID is made.
    pub(super) writes: u64,
}

impl Subject {
    /// Lets the next holder acquire the lock.
    pub(super) async fn next_holder(&mut self) -> Result<Holder, ScenarioError> {
        Ok(self.holders.next().await?)
    }

    /// Lets the next holder acquire the lock in shared mode.
    pub(super) async fn next_shared_holder(&mut self) -> Result<Holder, ScenarioError> {
        Ok(self.holders.next_shared().await?)
    }

    /// Sends a write that the service must accept.
    pub(super) async fn expect_accepted(&mut self, holder: &Holder, what: &str) -> Outcome {
        let response = self.write_as(holder.token, &[&holder.sequencer]).await?;
        check_accepted(&format!("{what} with token {}", holder.token), &response)
    }

    /// Sends a write that the service must reject.
    pub(super) async fn expect_rejected(
        &mut self,
        holder: &Holder,
        rejection: Rejection,
        what: &str,
    ) -> Outcome {
        let response = self.write_as(holder.token, &[&holder.sequencer]).await?;
        rejection.check(&format!("{what} with token {}", holder.token), &response)
    }

    /// Sends a write that the service must reject. It carries the sequencers in `texts`, which can be none or several.
    pub(super) async fn expect_sequencers_rejected(
        &mut self,
        texts: &[&str],
        rejection: Rejection,
        what: &str,
    ) -> Outcome {
        let response = self.write_as(0, texts).await?;
        rejection.check(what, &response)
    }

    /// Sends a claim that the service must accept, or reject if `rejection` is set. Does nothing without `--claim`.
    pub(super) async fn expect_claim(
        &self,
        holder: &Holder,
        rejection: Option<Rejection>,
        what: &str,
    ) -> Outcome {
        let Some(call) = &self.claim else { return Ok(()) };
        let response =
            self.service.send(call, &[&holder.sequencer], String::new()).await.map_err(no_response)?;
        let what = format!("{what} with token {}", holder.token);
        match rejection {
            Some(rejection) => rejection.check(&what, &response),
            None => check_accepted(&what, &response),
        }
    }

    /// Sends the claim of a shared holder, which the service must accept. Does nothing without `--claim`.
    pub(super) async fn expect_shared_claim(&self, holder: &Holder, what: &str) -> Outcome {
        self.expect_claim(holder, None, what).await.map_err(|error| match error {
            ScenarioError::Service { reason, advice: Some(advice::FORBIDDEN) } => {
                failed_with(advice::SHARED_CLAIM, reason)
            }
            other => other,
        })
    }

    /// Sends a write that always has the same body. The service must accept it, or reject it if `rejection` is set.
    ///
    /// `check_stored` ignores this write, because it couldn't distinguish several writes with the same body.
    pub(super) async fn write_same(
        &self,
        holder: &Holder,
        rejection: Option<Rejection>,
        what: &str,
    ) -> Outcome {
        let body = self.body.replace(ID, &format!("conform-{}-same", self.holders.run_id()));
        let response =
            self.service.send(&self.write, &[&holder.sequencer], body).await.map_err(no_response)?;
        match rejection {
            Some(rejection) => rejection.check(what, &response),
            None => check_accepted(what, &response),
        }
    }

    async fn write_as(&mut self, token: u64, sequencers: &[&str]) -> Result<Response, ScenarioError> {
        let (id, body) = self.next_body();
        let sent = Instant::now();
        let response = self.service.send(&self.write, sequencers, body).await.map_err(no_response)?;
        let is_accepted = response.status.is_success();
        self.sent.push(Sent { id, token, is_accepted, is_unknown: false, sent, responded: Instant::now() });
        Ok(response)
    }

    /// Returns a new write ID, and the body that contains it.
    pub(super) fn next_body(&mut self) -> (String, String) {
        self.writes += 1;
        // All IDs have the same length, so that none is a prefix of another.
        let id = format!("conform-{}-{:06}", self.holders.run_id(), self.writes);
        let body = self.body.replace(ID, &id);
        (id, body)
    }

    /// Starts `self.racers` concurrent writers, which are assigned to the `holders` in turn. Each writer sends two writes, one
    /// after the other.
    ///
    /// Fails if the service accepted a write that was sent after it had acknowledged a write with a higher token. Also fails
    /// if it rejected the newest holder as stale, or returned an unexpected status.
    pub(super) async fn race(&mut self, holders: &[Holder]) -> Outcome {
        let newest = holders.iter().map(|holder| holder.token).max().unwrap_or_default();
        let mut racers = JoinSet::new();
        for at in 0..self.racers {
            let Some(holder) = holders.get(at % holders.len()).cloned() else { continue };
            let (service, call) = (self.service.clone(), self.write.clone());
            let bodies = [self.next_body(), self.next_body()];
            racers.spawn(async move { send_two_writes(&service, &call, &holder, bodies).await });
        }
        let mut responses = Vec::new();
        while let Some(raced) = racers.join_next().await {
            let raced = raced.map_err(|error| Failure::from(anyhow::Error::from(error)))?;
            responses.extend(raced.map_err(no_response)?);
        }
        for (sent, status) in &responses {
            let is_unknown = Rejection::ENDED.matches(*status)
                && responses.iter().any(|(newer, _)| sent.has_delayed(newer));
            if !sent.is_accepted && !is_unknown && !Rejection::RACE.matches(*status) {
                let reason = format!(
                    "a concurrent write with token {} got the unexpected response {status}",
                    sent.token
                );
                return Err(failed_with(advice::of_other_status(*status), reason));
            }
            if sent.token == newest && Rejection::STALE.matches(*status) {
                let reason = format!("the newest holder with token {newest} was rejected as stale");
                return Err(failed_with(advice::of_valid_request(*status), reason));
            }
            self.sent.push(Sent { is_unknown, ..sent.clone() });
        }
        let accepted: Vec<&Sent> = self.sent.iter().filter(|sent| sent.is_accepted).collect();
        for late in &accepted {
            let newer =
                accepted.iter().find(|newer| newer.token > late.token && newer.responded <= late.sent);
            if let Some(newer) = newer {
                let (late, newer) = (late.token, newer.token);
                return Err(failed(format!(
                    "token {late} was accepted after the response to a write with token {newer}"
                )));
            }
        }
        Ok(())
    }

    /// Checks with `--read` that the service stored all accepted writes in the order of tokens, and no rejected one.
    pub(super) async fn check_stored(&mut self) -> Outcome {
        let sent = std::mem::take(&mut self.sent);
        let Some(call) = &self.read else { return Ok(()) };
        let response = self.service.send(call, &[], String::new()).await.map_err(no_response)?;
        if !response.status.is_success() {
            return Err(failed_with(
                advice::READ,
                format!("the request of --read failed: {}", response.status),
            ));
        }
        // The response lists the writes in the order in which they were stored. So the offsets of their IDs in the response
        // give that order, whatever the format of the response is.
        let mut tokens_by_offset = BTreeMap::new();
        for write in sent {
            let (token, offset) = (write.token, response.body.rfind(&write.id));
            match (write.is_accepted || (write.is_unknown && offset.is_some()), offset) {
                (true, Some(offset)) => drop(tokens_by_offset.insert(offset, token)),
                (true, None) => {
                    return Err(failed_with(
                        advice::NOT_STORED,
                        format!("a write with token {token} was accepted, but isn't stored"),
                    ));
                }
                (false, Some(_)) => {
                    return Err(failed_with(
                        advice::STORED_ANYWAY,
                        format!("a write with token {token} was rejected, but is stored"),
                    ));
                }
                (false, None) => {}
            }
        }
        let tokens: Vec<u64> = tokens_by_offset.into_values().collect();
        match tokens.windows(2).find(|pair| pair[0] > pair[1]) {
            Some(pair) => Err(failed_with(
                advice::ORDER,
                format!("a write with token {} is stored after one with token {}", pair[1], pair[0]),
            )),
            None => Ok(()),
        }
    }

    /// Restarts the service and waits until it accepts connections again.
    pub(super) async fn restart(&self) -> Outcome {
        let Some(command) = &self.restart else { return Ok(()) };
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        let ended = timeout(RESTART_TIMEOUT, shell.status()).await;
        let ended = ended.map_err(|_| {
            failed_with(
                advice::RESTART,
                format!("the command of --restart took longer than {RESTART_TIMEOUT:?}"),
            )
        })?;
        let status = ended.map_err(Failure::from)?;
        if !status.success() {
            return Err(failed_with(advice::RESTART, format!("the command of --restart failed: {status}")));
        }
        let deadline = Instant::now() + RESTART_TIMEOUT;
        while let Err(error) = self.service.check_listening().await {
            if Instant::now() >= deadline {
                return Err(failed_with(advice::RESTART, format!("the service didn't start again: {error}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Sends the two writes of one concurrent writer, one after the other.
async fn send_two_writes(
    service: &Service,
    call: &Call,
    holder: &Holder,
    bodies: [(String, String); 2],
) -> Result<Vec<(Sent, Status)>, String> {
    let mut raced = Vec::with_capacity(bodies.len());
    for (id, body) in bodies {
        let sent = Instant::now();
        let response = service.send(call, &[&holder.sequencer], body).await?;
        let is_accepted = response.status.is_success();
        raced.push((
            Sent { id, token: holder.token, is_accepted, is_unknown: false, sent, responded: Instant::now() },
            response.status,
        ));
    }
    Ok(raced)
}

/// Returns the start of a response body on one line.
fn brief(body: &str) -> String {
    body.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_of_a_newer_holder_explains_an_error() {
        let start = Instant::now();
        let write = |token, sent, responded| {
            let [sent, responded] = [sent, responded].map(|ms| start + Duration::from_millis(ms));
            Sent { id: String::new(), token, is_accepted: false, is_unknown: false, sent, responded }
        };
        let newer = write(8, 100, 1_200);
        assert!(write(7, 0, 1_150).has_delayed(&newer) && write(7, 1_000, 1_300).has_delayed(&newer));
        for other in [write(7, 0, 900), write(7, 1_250, 1_300), write(8, 0, 1_150), write(9, 0, 1_150)] {
            assert!(!other.has_delayed(&newer), "{other:?}");
        }
        assert!(!write(7, 0, 5_000).has_delayed(&write(8, 100, 900)));
    }
}
