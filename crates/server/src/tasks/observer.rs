//! Passes each applied log entry to the parts of the node that react to it, and notifies clients of the entry's events.
//!
//! The replica calls `ApplyObserver` for each entry, in log order. It does so before it responds to the request that proposed the
//! entry.

use std::sync::{Arc, OnceLock};

use palisade_core::access::{Caller, Denial, Target};
use palisade_core::command::{Command, Envelope};
use palisade_core::event::{ClusterEvent, Event, LockEvent, SessionEvent};
use palisade_core::ids::{LockName, SessionId};
use palisade_core::reply::{Applied, Deadlock, EndReason, EntryMeta};
use palisade_core::rights::Verb;
use palisade_core::table::LockTable;
use palisade_proto::convert;
use palisade_proto::v1;
use palisade_raft::Observer;

use super::state_check::StateCheck;
use crate::coordinator::Coordinator;
use crate::security::audit::Audit;
use crate::watches::Watches;

/// Passes each applied entry on, in this order:
///
/// 1. to the audit log, the watches, and `state_check`, which compares the lock tables of the nodes
/// 2. to the lease clock, which on a follower only records when the entry was applied, and to the waiting polls
/// 3. on the leader only, to the affected clients, for example a waiter that was granted its lock
///
/// The lock table is locked during all three steps. So a client that binds a session to a stream misses no grant: the response to
/// the bind lists all earlier grants, and later ones follow as events.
pub(crate) struct ApplyObserver {
    watches: Arc<Watches>,
    audit: Arc<Audit>,
    state_check: Arc<StateCheck>,
    /// Empty while the replica starts, because the coordinator is created afterwards. The node has no clients and no timers yet,
    /// so entries that are applied until then skip steps 2 and 3.
    coordinator: Arc<OnceLock<Arc<Coordinator>>>,
    /// Receives each entry before everything else; for tests.
    tap: Option<Box<dyn Observer>>,
}

impl ApplyObserver {
    pub(crate) fn new(
        watches: Arc<Watches>,
        state_check: Arc<StateCheck>,
        tap: Option<Box<dyn Observer>>,
    ) -> Self {
        Self { watches, state_check, audit: Arc::default(), coordinator: Arc::default(), tap }
    }

    pub(crate) fn audit(&self) -> Arc<Audit> {
        self.audit.clone()
    }

    /// Returns where to store the coordinator once it exists.
    pub(crate) fn coordinator_slot(&self) -> Arc<OnceLock<Arc<Coordinator>>> {
        self.coordinator.clone()
    }
}

impl Observer for ApplyObserver {
    fn applied(&mut self, at: EntryMeta, envelope: &Envelope, applied: &Applied, table: &LockTable) {
        let command = &envelope.command;
        if let Some(tap) = &mut self.tap {
            tap.applied(at, envelope, applied, table);
        }
        self.audit.applied(envelope, applied, table);
        self.watches.applied(at, command, applied, table);
        self.state_check.applied(table);
        let Some(coordinator) = self.coordinator.get() else { return };
        coordinator.leader.clock.lock().applied(coordinator.state.host.clock.now(), at, applied, table);
        coordinator.state.metrics.groups.applied(&applied.events);
        coordinator.news.applied(at.index, &applied.events);
        if applied.events.contains(&Event::Cluster(ClusterEvent::AccessChanged)) {
            coordinator
                .leader
                .last_seen
                .lock()
                .retain(|principal, _| table.accounts().contains_key(principal));
            coordinator.state.access_changes.send_replace(());
        }
        if matches!(command, Command::SetVersion(_)) {
            coordinator.state.version_raised.notify_one();
        }
        if !coordinator.state.has_led(table) {
            return;
        }
        coordinator.state.metrics.applied(command, applied);
        coordinator.state.metrics.measured(&applied.spans);
        if !coordinator.state.leads(table) {
            return;
        }
        let index = table.header().token_base.at(at.index);
        for event in &applied.events {
            // Remove the process health of each ended session, and count the sessions that expired with a lock. `forget`
            // returns whether the client's last report said that it held a lock.
            if let Event::Session(SessionEvent::Ended { session, ended }) = event
                && coordinator.leader.process_health.forget(*session)
                && *ended == EndReason::Expired
                && ends_a_hold(&applied.events, *session)
            {
                coordinator.state.metrics.session_expirations_with_locks.inc();
            }
            coordinator.state.metrics.count_repeated_run(event, table);
            notify_client(coordinator, event, index, table);
        }
    }

    fn installed(&mut self, table: &LockTable) {
        if let Some(tap) = &mut self.tap {
            tap.installed(table);
        }
        self.watches.installed(table);
        // Only a follower receives snapshots, so there are no clients to notify. Without a coordinator, the replica is
        // starting from its own snapshot, which doesn't count as installed.
        if let Some(coordinator) = self.coordinator.get() {
            coordinator.state.metrics.snapshots_installed.inc();
            coordinator.state.metrics.groups.forget();
            coordinator.state.access_changes.send_replace(());
            coordinator.news.installed(table.header().applied);
            coordinator
                .leader
                .clock
                .lock()
                .installed(coordinator.state.host.clock.now(), table.header().applied);
        }
        tracing::info!(index = table.raft_index().0, "replaced the lock table by a snapshot");
    }
}

/// A client may have released its last lock after its last report, and exited without closing the session.
fn ends_a_hold(events: &[Event], session: SessionId) -> bool {
    events.iter().any(|event| {
        matches!(event, Event::Lock(LockEvent::HoldEnded { acquisition, .. }) if acquisition.session == session)
    })
}

/// Sends an event to the client that it concerns. Only the leader does this. `index` is the entry's log index plus the token
/// base.
fn notify_client(coordinator: &Coordinator, event: &Event, index: u64, table: &LockTable) {
    let routes = &coordinator.leader.event_routes;
    match event {
        Event::Lock(LockEvent::Granted { grant, waited: true }) => {
            let streams = routes.take_acquisition(grant.acquisition);
            if streams.is_empty() {
                // No stream or call waits for this grant, so the client doesn't know that it holds the lock. If the session
                // expires before the client finds out, the lock needs no lock-delay (see `lease/unnotified.rs`).
                coordinator.leader.clock.lock().grant_unsent(grant.acquisition);
            }
            for to in streams {
                let mut wire = convert::common::grant(grant);
                if to.take_wants_sequencer(grant.acquisition) {
                    coordinator.add_sequencers(&to, &mut wire, table, grant);
                }
                let session = grant.acquisition.session.0;
                to.event(v1::Event { session, index, event: Some(v1::event::Event::Granted(wire)) });
            }
        }
        Event::Lock(LockEvent::WaitEnded { acquisition, locks, ended, deadlock }) => {
            for to in routes.take_acquisition(*acquisition) {
                // There is no grant to add sequencers to, so forget that the client wanted them.
                to.take_wants_sequencer(*acquisition);
                let error = Some(wait_error(&to.caller, locks, *ended, deadlock.as_deref().cloned(), table));
                let event =
                    Some(v1::event::Event::WaitEnded(v1::WaitEnded { number: acquisition.number.0, error }));
                to.event(v1::Event { session: acquisition.session.0, index, event });
            }
        }
        Event::Session(SessionEvent::Ended { session, .. }) => {
            for to in routes.take_session(*session) {
                if let Some(wire) = convert::session::event(event, index) {
                    to.event(wire);
                }
            }
        }
        // Only these two end reasons need an event. Otherwise the client has ended the hold itself and gets a response, or it
        // gets the event that its whole session has ended.
        Event::Lock(LockEvent::HoldEnded {
            acquisition,
            ended: EndReason::Overdue | EndReason::Broken,
            ..
        }) => {
            for to in routes.of_holder(*acquisition) {
                if let Some(wire) = convert::session::event(event, index) {
                    to.event(wire);
                }
            }
        }
        Event::Session(SessionEvent::Contended { holder, .. }) => {
            for to in routes.of_holder(*holder) {
                if let Some(wire) = convert::session::event(event, index) {
                    to.hint(wire);
                }
            }
        }
        Event::Lock(_) | Event::Session(_) | Event::Cluster(_) => {}
    }
}

/// Returns why a wait ended, without the names of locks that the caller may not observe.
fn wait_error(
    caller: &Caller,
    locks: &[LockName],
    ended: EndReason,
    mut deadlock: Option<Deadlock>,
    table: &LockTable,
) -> v1::Error {
    let rights = table.rights_of(caller).cloned();
    // If the caller has lost its credential or its right to acquire one of the locks, report that as the reason.
    if ended == EndReason::Refused {
        let Some(rights) = rights.clone() else { return convert::access::unauthenticated() };
        if let Some(lock) = locks.iter().find(|lock| rights.for_lock(Verb::Acquire, lock.as_str()).is_none())
        {
            let (principal, target) = (caller.principal.clone(), Target::Lock(lock.clone()));
            return convert::access::denied(&Denial { principal, verb: Verb::Acquire, target, rights });
        }
    }
    if let Some(deadlock) = &mut deadlock {
        deadlock.redact(&rights.unwrap_or_default());
    }
    convert::refusal::wait_ended(ended, deadlock.as_ref())
}
