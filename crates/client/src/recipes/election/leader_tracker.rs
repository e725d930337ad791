//! Converts the updates of a lock watch into a sequence of leaders. Here, a leader is the client that holds the lock of an
//! election, not the Raft leader.

use palisade_core::ids::{ClientName, LockName, SessionId};
use palisade_core::mode::Mode;
use palisade_core::token::Token;
use palisade_proto::convert::common;
use palisade_proto::v1;
use palisade_proto::v1::lock_event::Kind;

use super::Leader;
use crate::client::watch::WatchUpdate;

/// Remembers which leader an `Observer` was last notified of, so that it only gets changes.
#[derive(Debug)]
pub(super) struct LeaderTracker {
    lock: LockName,
    /// `None` before the first notification. `Some(None)` means that there is no leader.
    current: Option<Option<Leader>>,
    /// The highest token of a leader so far.
    highest: Option<Token>,
}

impl LeaderTracker {
    pub(super) fn new(lock: LockName) -> Self {
        Self { lock, current: None, highest: None }
    }

    /// Returns the changes in an update of the watch, in their order. Each is a new leader, the same leader with a new value,
    /// or `None` if there is no leader.
    pub(super) fn update(&mut self, update: WatchUpdate) -> Vec<Option<Leader>> {
        let mut changes = Vec::new();
        match update {
            WatchUpdate::Progress => {}
            WatchUpdate::Snapshot { locks, .. } => {
                let lock = locks.iter().find(|lock| lock.name == self.lock.as_str());
                self.set_leader(lock.and_then(leader_of), &mut changes);
            }
            WatchUpdate::Entry(entry) => {
                let mut leader = self.current.clone().flatten();
                for event in &entry.events {
                    if event.lock != self.lock.as_str() {
                        continue;
                    }
                    apply(&mut leader, event);
                    // Record a new leader right away. A later event of the same log entry can already end its hold, and
                    // observers would otherwise never see this leader.
                    if event.kind() == Kind::Granted {
                        self.set_leader(leader.clone(), &mut changes);
                    }
                }
                self.set_leader(leader, &mut changes);
            }
        }
        changes
    }

    fn set_leader(&mut self, leader: Option<Leader>, changes: &mut Vec<Option<Leader>>) {
        // Ignore a leader that is older than one seen before. After a reconnect, the watch can be on a node that is behind.
        if let Some(leader) = &leader {
            if self.highest.is_some_and(|highest| leader.token < highest) {
                return;
            }
            self.highest = Some(leader.token);
        }
        if self.current.as_ref() != Some(&leader) {
            self.current = Some(leader.clone());
            changes.push(leader);
        }
    }
}

/// Changes the leader according to an event of the lock.
fn apply(current: &mut Option<Leader>, event: &v1::LockEvent) {
    match event.kind() {
        Kind::Granted if event.slot == 0 => *current = granted(event).or(current.take()),
        Kind::HoldEnded if current.as_ref().is_some_and(|leader| leader.token.get() == event.token) => {
            *current = None;
        }
        Kind::MetadataSet => {
            if let Some(leader) = current.as_mut().filter(|leader| leader.session.0 == event.session) {
                leader.value.clone_from(&event.metadata);
            }
        }
        Kind::Unspecified
        | Kind::Queued
        | Kind::Granted
        | Kind::HoldEnded
        | Kind::WaitEnded
        | Kind::DelayStarted
        | Kind::DelayEnded
        | Kind::Broken
        | Kind::CapacitySet
        | Kind::FloorConfirmed => {}
    }
}

/// Returns the leader after a grant. `None` if the grant is a shared one.
fn granted(event: &v1::LockEvent) -> Option<Leader> {
    exclusive(event.mode)?;
    Some(Leader {
        token: Token::new(event.token)?,
        value: event.metadata.clone(),
        client: ClientName::new(&event.client).ok()?,
        session: SessionId(event.session),
    })
}

/// Returns the exclusive holder of slot 0.
pub(super) fn leader_of(lock: &v1::Lock) -> Option<Leader> {
    let slot = lock.slots.iter().find(|slot| slot.slot == 0)?;
    let held = slot.held.as_ref()?;
    exclusive(held.mode)?;
    let holder = held.holders.first()?;
    Some(Leader {
        token: Token::new(held.token)?,
        value: holder.metadata.clone(),
        client: ClientName::new(&holder.client).ok()?,
        session: SessionId(holder.session),
    })
}

/// Returns `None` unless the mode is exclusive.
fn exclusive(mode: i32) -> Option<()> {
    (common::mode_from(mode).ok()? == Mode::Exclusive).then_some(())
}

#[cfg(test)]
mod tests {
    use palisade_proto::v1::resync::Reason;

    use super::*;

    fn tracker() -> LeaderTracker {
        LeaderTracker::new(LockName::new("leader").expect("a name"))
    }

    fn event(kind: Kind, session: u64, token: u64) -> v1::LockEvent {
        v1::LockEvent {
            kind: kind.into(),
            lock: "leader".to_owned(),
            session,
            number: 1,
            token,
            mode: v1::Mode::Exclusive.into(),
            metadata: format!("address of {session}"),
            ..v1::LockEvent::default()
        }
    }

    fn entry(events: Vec<v1::LockEvent>) -> WatchUpdate {
        WatchUpdate::Entry(v1::LockEntry { index: 1, wall_us: 0, events })
    }

    fn held(session: u64, token: u64) -> v1::Lock {
        let holder = v1::Holder {
            session,
            number: 1,
            metadata: format!("address of {session}"),
            ..v1::Holder::default()
        };
        let mode = v1::Mode::Exclusive.into();
        let held = v1::HeldSlot { token, mode, holders: vec![holder], ..v1::HeldSlot::default() };
        let slot = v1::Slot { held: Some(held), ..v1::Slot::default() };
        v1::Lock { name: "leader".to_owned(), slots: vec![slot], ..v1::Lock::default() }
    }

    fn snapshot(locks: Vec<v1::Lock>, missing: Option<Reason>) -> WatchUpdate {
        WatchUpdate::Snapshot { missing, locks }
    }

    /// Returns the tokens of the leaders. 0 means that there is no leader.
    fn tokens(changes: &[Option<Leader>]) -> Vec<u64> {
        changes.iter().map(|leader| leader.as_ref().map_or(0, |leader| leader.token.get())).collect()
    }

    #[test]
    fn the_first_change_is_the_current_state() {
        assert_eq!(tokens(&tracker().update(snapshot(Vec::new(), None))), [0]);
        let changes = tracker().update(snapshot(vec![held(3, 40)], None));
        assert_eq!(tokens(&changes), [40]);
        assert_eq!(changes[0].as_ref().map(|leader| leader.value.as_str()), Some("address of 3"));
    }

    #[test]
    fn an_entry_with_a_handover_is_one_change() {
        let mut tracker = tracker();
        tracker.update(snapshot(vec![held(3, 40)], None));
        let handover = vec![event(Kind::HoldEnded, 3, 40), event(Kind::Granted, 4, 45)];
        assert_eq!(tokens(&tracker.update(entry(handover))), [45]);
        assert_eq!(tokens(&tracker.update(entry(vec![event(Kind::HoldEnded, 4, 45)]))), [0]);
        assert_eq!(tokens(&tracker.update(entry(vec![event(Kind::Granted, 5, 50)]))), [50]);
    }

    #[test]
    fn a_proclaimed_value_is_a_change_with_the_same_token() {
        let mut tracker = tracker();
        tracker.update(snapshot(vec![held(3, 40)], None));
        let other = v1::LockEvent { metadata: "elsewhere".to_owned(), ..event(Kind::MetadataSet, 3, 0) };
        let changes = tracker.update(entry(vec![other]));
        assert_eq!(tokens(&changes), [40]);
        assert_eq!(changes[0].as_ref().map(|leader| leader.value.as_str()), Some("elsewhere"));
        assert!(
            tracker.update(entry(vec![event(Kind::MetadataSet, 9, 0)])).is_empty(),
            "a waiter changed its metadata"
        );
    }

    #[test]
    fn a_snapshot_with_the_same_leader_is_no_change() {
        let mut tracker = tracker();
        tracker.update(snapshot(vec![held(3, 40)], None));
        assert!(tracker.update(snapshot(vec![held(3, 40)], Some(Reason::TooOld))).is_empty());
        assert_eq!(tokens(&tracker.update(snapshot(vec![held(4, 60)], Some(Reason::TooOld)))), [60]);
        assert_eq!(tokens(&tracker.update(snapshot(Vec::new(), Some(Reason::Incarnation)))), [0]);
    }

    #[test]
    fn an_earlier_leader_is_ignored() {
        let mut tracker = tracker();
        tracker.update(snapshot(vec![held(4, 60)], None));
        assert!(tracker.update(snapshot(vec![held(3, 40)], Some(Reason::Gap))).is_empty());
        assert!(
            tracker.update(entry(vec![event(Kind::HoldEnded, 3, 40)])).is_empty(),
            "the hold of an earlier leader ended"
        );
    }

    #[test]
    fn shared_holders_and_other_locks_are_ignored() {
        let mut tracker = tracker();
        tracker.update(snapshot(Vec::new(), None));
        let shared = v1::LockEvent { mode: v1::Mode::Shared.into(), ..event(Kind::Granted, 3, 40) };
        let other = v1::LockEvent { lock: "leaders".to_owned(), ..event(Kind::Granted, 3, 41) };
        assert!(tracker.update(entry(vec![shared, other])).is_empty());
    }
}
