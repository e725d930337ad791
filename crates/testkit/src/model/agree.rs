//! Compares the result of a log entry in the lock table with its result in the reference.

use palisade_core::command::{Command, Envelope};
use palisade_core::event::{ClusterEvent, Event, LockEvent, SessionEvent};
use palisade_core::ids::{AcquisitionId, LogIndex};
use palisade_core::reply::{Applied, Deadlock, EndReason, Refusal, Reply};

use super::reference::{ModelEvent, Reference};

impl Reference {
    /// Applies an entry, and returns its events. Fails unless the lock table's result, `applied`, is the same.
    pub fn agree(
        &mut self,
        index: LogIndex,
        envelope: &Envelope,
        applied: &Applied,
    ) -> Result<Vec<ModelEvent>, String> {
        let command = &envelope.command;
        // The specification doesn't say which wait of a deadlock ends, so the reference follows the table.
        self.deadlocked = deadlocked(applied);
        let (reply, events) = self.apply(index, envelope.wall, command);
        let (actual_reply, actual_events) = (without_cycle(applied.reply.clone()), convert_events(applied));
        let is_left_out =
            matches!(command, Command::ChangeAccess(_) | Command::Restore(_) | Command::FinishRestore);
        if actual_reply != reply && !is_left_out {
            return Err(format!("wrong reply to {command:?}: {actual_reply:?}, expected {reply:?}"));
        }
        if actual_events != events {
            return Err(format!("wrong events of {command:?}: {actual_events:?}, expected {events:?}"));
        }
        Ok(events)
    }
}

/// Removes the cycle of a deadlock from a reply, because the reference only knows whether there is a deadlock.
fn without_cycle(reply: Reply) -> Reply {
    match reply {
        Reply::Refused(Refusal::WouldDeadlock(_)) => {
            Reply::Refused(Refusal::WouldDeadlock(Deadlock { steps: Vec::new() }))
        }
        reply => reply,
    }
}

/// Returns the waits that an entry ended because of deadlocks.
fn deadlocked(applied: &Applied) -> Vec<AcquisitionId> {
    let ended = applied.events.iter().filter_map(|event| match event {
        Event::Lock(LockEvent::WaitEnded { acquisition, ended: EndReason::Deadlocked, .. }) => {
            Some(*acquisition)
        }
        _ => None,
    });
    ended.collect()
}

/// Converts the events of an entry to those of the reference.
fn convert_events(applied: &Applied) -> Vec<ModelEvent> {
    let mut events: Vec<_> = applied.events.iter().filter_map(convert_event).collect();
    events.sort();
    events
}

/// Returns `None` for events that the reference leaves out.
fn convert_event(event: &Event) -> Option<ModelEvent> {
    Some(match event.clone() {
        Event::Session(SessionEvent::Opened { session, .. }) => ModelEvent::Opened(session),
        Event::Session(SessionEvent::Ended { session, ended }) => ModelEvent::SessionEnded(session, ended),
        Event::Session(SessionEvent::KeepaliveRecorded { session }) => ModelEvent::KeepaliveRecorded(session),
        Event::Lock(LockEvent::Queued { acquisition, locks, .. }) => ModelEvent::Queued(acquisition, locks),
        Event::Lock(LockEvent::Granted { grant, .. }) => {
            let parts = grant.parts.into_iter().map(|part| (part.lock, part.slot, part.mode, part.token));
            ModelEvent::Granted(grant.acquisition, parts.collect())
        }
        Event::Lock(LockEvent::HoldEnded { acquisition, lock, slot, token, ended }) => {
            ModelEvent::HoldEnded(acquisition, lock, slot, token, ended)
        }
        Event::Lock(LockEvent::WaitEnded { acquisition, ended, .. }) => {
            ModelEvent::WaitEnded(acquisition, ended)
        }
        Event::Lock(LockEvent::DelayStarted { lock, slot, delay, .. }) => {
            ModelEvent::DelayStarted(lock, slot, delay)
        }
        Event::Lock(LockEvent::DelayEnded { lock, slot, began }) => ModelEvent::DelayEnded(lock, slot, began),
        Event::Lock(LockEvent::MetadataSet { acquisition, metadata, .. }) => {
            ModelEvent::Metadata(acquisition, metadata)
        }
        Event::Session(SessionEvent::ProgressReported { acquisition }) => ModelEvent::Progress(acquisition),
        Event::Cluster(ClusterEvent::Ticked) => ModelEvent::Ticked,
        Event::Lock(LockEvent::Broken { lock, slot, token, by }) => ModelEvent::Broken(lock, slot, token, by),
        Event::Lock(LockEvent::CapacitySet { lock, capacity }) => ModelEvent::CapacitySet(lock, capacity),
        Event::Lock(LockEvent::FloorConfirmed { lock, slot, resource }) => {
            ModelEvent::Confirmed(lock, slot, resource)
        }
        Event::Cluster(ClusterEvent::VersionSet { version }) => ModelEvent::Version(version),
        Event::Session(
            SessionEvent::Contended { .. }
            | SessionEvent::Refused { .. }
            | SessionEvent::DeadlockSearchAborted { .. },
        )
        | Event::Cluster(
            ClusterEvent::Bootstrapped | ClusterEvent::LeaderReady { .. } | ClusterEvent::AccessChanged,
        ) => return None,
    })
}
