//! Applies the committed log to the reference, and builds the timeline from the events of the reference.
//!
//! The reference grants in the order of the queues, and ends a hold only by the commands that may end it. So the nodes keep
//! invariants 1, 3, 4 and 7 if they agree with it.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_core::command::Command;
use palisade_core::ids::{AcquisitionId, LockName, LogIndex, Millis, Slot};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::reply::Reply;
use palisade_core::token::{Token, TokenBase};

use super::Entry;
use super::call::{Hold, WatchedEvent};
use super::timeline::{Delay, Held, LockState, Timeline};
use crate::model::{ModelEvent, Reference};

/// The reference forgets finished requests whenever the log index is a multiple of this number.
const FORGET_EVERY: u64 = 32;

struct Replay {
    model: Reference,
    timeline: Timeline,
    /// The lengths of the current lock-delays.
    delays: BTreeMap<(LockName, Slot), Millis>,
    /// The locks that were busy after the last entry.
    busy: Vec<LockName>,
}

/// Fails at the first entry for which the reference has another result than the nodes.
pub(super) fn replay(log: &BTreeMap<LogIndex, Entry>) -> Result<Timeline, String> {
    let mut model = Reference::new(Limits::default(), TokenBase::default());
    let bootstrap = log.values().find_map(|entry| entry.envelope.command.as_bootstrap());
    if let Some(bootstrap) = bootstrap {
        (model.limits, model.base, model.version) =
            (bootstrap.limits.clone(), bootstrap.token_base, bootstrap.version);
    }
    let timeline = Timeline { base: model.base, ..Timeline::default() };
    let mut replay = Replay { model, timeline, delays: BTreeMap::new(), busy: Vec::new() };
    for (index, entry) in log {
        replay.apply(*index, entry).map_err(|why| format!("entry {index}: {why}"))?;
    }
    Ok(replay.timeline)
}

fn hold(lock: &LockName, slot: Slot, token: Token) -> Hold {
    Hold { lock: lock.as_str().to_owned(), slot: slot.0, token: token.get() }
}

fn text(payload: &Payload) -> String {
    String::from_utf8_lossy(payload.as_bytes()).into_owned()
}

impl Replay {
    fn apply(&mut self, index: LogIndex, entry: &Entry) -> Result<(), String> {
        if self.timeline.times.last().is_some_and(|(_, earlier)| *earlier > entry.at) {
            return Err("it was applied before the previous entry".to_owned());
        }
        self.timeline.times.push((index, entry.at));
        let command = &entry.envelope.command;
        let events = self.model.agree(index, &entry.envelope, &entry.applied)?;
        if let (Command::SetCheckpoint(set), Reply::Written { .. }) = (command, &entry.applied.reply) {
            let held = self.held(&hold(&set.lock, set.slot, set.token), set.acquisition)?;
            held.saved.push((index, text(&set.checkpoint)));
        }
        for event in &events {
            self.record(index, command, event)?;
        }
        if !events.is_empty() {
            self.record_locks(index);
        }
        if index.0.is_multiple_of(FORGET_EVERY) {
            self.model.forget_finished_requests();
        }
        Ok(())
    }

    fn record(&mut self, index: LogIndex, command: &Command, event: &ModelEvent) -> Result<(), String> {
        let position = self.model.base.at(index);
        match event {
            ModelEvent::Granted(acquisition, parts) => {
                let request = self.model.requests.iter().find(|request| request.id == *acquisition);
                let requested = request.ok_or("a grant has no request")?.arrived;
                for (lock, slot, mode, token) in parts {
                    let checkpoint =
                        self.model.slots.get(lock, *slot).and_then(|memory| memory.checkpoint.as_ref());
                    let held = Held {
                        acquisition: *acquisition,
                        shared: *mode == Mode::Shared,
                        requested,
                        granted: index,
                        inherited: checkpoint.map(|checkpoint| text(&checkpoint.data)).unwrap_or_default(),
                        saved: Vec::new(),
                        end: None,
                        is_unnotified: false,
                    };
                    let hold = hold(lock, *slot, *token);
                    self.timeline.holders.entry(hold.clone()).or_default().push(held);
                    self.timeline.events.push(WatchedEvent { position, hold, is_grant: true });
                }
            }
            ModelEvent::HoldEnded(acquisition, lock, slot, token, how) => {
                let hold = hold(lock, *slot, *token);
                let held = self.held(&hold, *acquisition)?;
                held.end = Some((index, *how));
                held.is_unnotified = matches!(command, Command::ExpireUnnotified(expire) if expire.unnotified.contains(&acquisition.number));
                self.timeline.events.push(WatchedEvent { position, hold, is_grant: false });
            }
            ModelEvent::DelayStarted(lock, slot, length) => {
                self.delays.insert((lock.clone(), *slot), *length);
            }
            // Resources may end a lock-delay early, so only the decisions of the leader count.
            ModelEvent::DelayEnded(lock, slot, began) if matches!(command, Command::EndLockDelay(_)) => {
                let length = self.delays.remove(&(lock.clone(), *slot)).ok_or("a lock-delay has no start")?;
                let (lock, length) = (lock.as_str().to_owned(), Duration::from_millis(length.0));
                self.timeline.delays.push(Delay { lock, length, began: *began, ended: index });
            }
            _ => {}
        }
        Ok(())
    }

    fn held(&mut self, hold: &Hold, acquisition: AcquisitionId) -> Result<&mut Held, String> {
        let mut holders = self.timeline.holders.get_mut(hold).into_iter().flatten();
        holders
            .find(|held| held.acquisition == acquisition)
            .ok_or_else(|| format!("{acquisition} never had {hold:?}"))
    }

    fn record_locks(&mut self, index: LogIndex) {
        let busy = self.model.locks();
        for lock in busy.iter().chain(self.busy.iter().filter(|lock| !busy.contains(lock))) {
            let tenures = self.model.busy(lock).into_iter().filter_map(|slot| self.model.tenure(lock, slot));
            let state = LockState {
                tokens: tenures.map(|(_, token)| token.get()).collect(),
                is_busy: busy.contains(lock),
            };
            let states = self.timeline.locks.entry(lock.as_str().to_owned()).or_default();
            if states.values().next_back() != Some(&state) {
                states.insert(index, state);
            }
        }
        self.busy = busy;
    }
}
