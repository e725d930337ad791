//! Hands the lock over while a steady stream of writes is in flight.
//!
//! The next holder claims or writes at once, and then reads. A write that appears only in a later read has landed after that. This
//! catches any service whose window is longer than a claim and a read take, wherever it checks the sequencer.

use std::pin::pin;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::super::holders::Holder;
use super::super::subject::{ScenarioError, Subject, failed};
use super::{Successor, Timing, read};

/// The scenario has this many sets of rounds, each followed by a control.
const SETS: u32 = 8;
/// This many controls must find a late write, and at least half of them. Fewer could be luck, and the rounds may have had none.
const CONTROLS_MIN: u32 = 3;
/// Writes in flight, unless `--racers` is lower. Their starts are spread evenly over the response time.
const IN_FLIGHT_MAX: usize = 8;
const SPACING_MIN: Duration = Duration::from_millis(2);
/// Limits the writes of one round if the cluster is slow.
const WRITES_MAX: usize = 256;

/// Returns whether writes were caught in the window, and none of them landed late.
pub(super) async fn run(subject: &mut Subject, timing: Timing) -> Result<bool, ScenarioError> {
    if subject.read.is_none() {
        return Ok(false);
    }
    let mut holder = subject.next_holder().await?;
    let (mut sets, mut caught) = (0, 0);
    while sets < SETS && timing.allows_round() {
        // Otherwise each handover would come at the same point between two writes.
        let delay = timing.latency + timing.latency * sets / SETS + SPACING_MIN;
        let mut rounds = Rounds { subject, holder, timing, delay };
        caught += u32::from(rounds.run_set().await?);
        holder = rounds.holder;
        sets += 1;
    }
    Ok(caught >= CONTROLS_MIN && caught * 2 >= sets)
}

struct Rounds<'a> {
    subject: &'a mut Subject,
    /// The current holder.
    holder: Holder,
    timing: Timing,
    /// The time from the first write of a round until the release.
    delay: Duration,
}

/// The writes of a holder that has just lost its lock.
struct Writes {
    token: u64,
    ids: Vec<String>,
    in_flight: JoinSet<()>,
}

impl Rounds<'_> {
    /// Returns whether the control found a late write, with the timing of a round that was conclusive.
    async fn run_set(&mut self) -> Result<bool, ScenarioError> {
        let kinds = Successor::all(self.subject);
        let mut silence = None;
        // A claim is usually faster than a write, so it has the better chance. It gets two rounds, and sets the control's timing.
        for successor in kinds.iter().chain(&kinds[..1]) {
            if !self.timing.allows_round() {
                return Ok(false);
            }
            silence = self.round(*successor).await?;
        }
        match silence {
            Some(silence) if self.timing.allows_round() => self.control(silence).await,
            _ => Ok(false),
        }
    }

    /// Returns how long the successor's request took, or `None` if the round was inconclusive.
    async fn round(&mut self, successor: Successor) -> Result<Option<Duration>, ScenarioError> {
        let (own_id, body) = self.subject.next_body();
        let writes = self.hand_over().await?;
        let (token, granted) = (writes.token, Instant::now());
        if !successor.send(self.subject, &self.holder, body).await {
            writes.in_flight.join_all().await;
            return Ok(None);
        }
        let took = granted.elapsed();
        match self.has_late_write(writes, &own_id).await {
            Some(true) => Err(failed(format!(
                "a write with token {token} was stored after {}",
                successor.describe(&self.holder)
            ))),
            Some(false) => Ok(Some(took)),
            None => Ok(None),
        }
    }

    /// Returns whether a write lands late if the successor does nothing for as long as its request took.
    async fn control(&mut self, silence: Duration) -> Result<bool, ScenarioError> {
        let (unused_id, _) = self.subject.next_body();
        let writes = self.hand_over().await?;
        sleep(silence).await;
        Ok(self.has_late_write(writes, &unused_id).await == Some(true))
    }

    /// Keeps starting writes of the current holder until the next one has the lock.
    async fn hand_over(&mut self) -> Result<Writes, ScenarioError> {
        let mut bodies = Vec::from_iter((0..WRITES_MAX).map(|_| self.subject.next_body()));
        let Subject { service, write, holders, racers, .. } = &mut *self.subject;
        let in_flight_max = IN_FLIGHT_MAX.min(*racers);
        let mut starts = interval(SPACING_MIN.max(self.timing.latency.div_f64(in_flight_max as f64)));
        starts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut writes = Writes { token: self.holder.token, ids: Vec::new(), in_flight: JoinSet::new() };
        let mut next = pin!(holders.hand_over(self.delay));
        self.holder = loop {
            tokio::select! {
                biased;
                next = &mut next => break next?,
                Some(_) = writes.in_flight.join_next() => {}
                _ = starts.tick(), if writes.in_flight.len() < in_flight_max => {
                    let Some((id, body)) = bodies.pop() else { break next.await? };
                    let (service, call, sequencer) = (service.clone(), write.clone(), self.holder.sequencer.clone());
                    writes.ids.push(id);
                    writes.in_flight.spawn(async move { drop(service.send(&call, &[&sequencer], body).await) });
                }
            }
        };
        Ok(writes)
    }

    /// Returns whether one of the writes is stored from now on, or after the write with `successor_id`. Returns `None` if a read
    /// fails.
    async fn has_late_write(&self, writes: Writes, successor_id: &str) -> Option<bool> {
        let before = read(self.subject).await;
        writes.in_flight.join_all().await;
        let (before, after) = (before?, read(self.subject).await?);
        let successor_at = after.rfind(successor_id).unwrap_or(usize::MAX);
        let is_late =
            |id: &String| after.rfind(id).is_some_and(|at| at > successor_at || !before.contains(id));
        Some(writes.ids.iter().any(is_late))
    }
}
