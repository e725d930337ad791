//! Converts the events of an applied entry to the form that watches use.

use palisade_core::event::{self, Event};
use palisade_core::ids::{AcquisitionId, ClientName, LogIndex, SessionId};
use palisade_core::payload::Payload;
use palisade_core::table::LockTable;
use palisade_proto::convert::watch::{LockEvent, LockEventKind};

/// Returns the events for watches, in order. An event that concerns several locks becomes one event for each lock.
pub(super) fn lock_events(events: &[Event], table: &LockTable) -> Vec<LockEvent> {
    // Most events concern one lock, so this capacity is usually enough.
    let mut converted = Vec::with_capacity(events.len());
    for event in events {
        let Event::Lock(event) = event else { continue };
        match event {
            event::LockEvent::Queued { acquisition, locks, .. } => {
                let queued = |lock| LockEvent {
                    lock,
                    what: LockEventKind::Queued(with_client_name(table, *acquisition)),
                };
                converted.extend(locks.iter().cloned().map(queued));
            }
            event::LockEvent::Granted { grant, .. } => {
                converted.extend(grant.parts.iter().map(|part| LockEvent {
                    lock: part.lock.clone(),
                    what: LockEventKind::Granted {
                        who: with_client_name(table, grant.acquisition),
                        slot: part.slot,
                        token: part.token,
                        mode: part.mode,
                        capacity: table.lock(&part.lock).map_or(1, |lock| lock.capacity),
                        metadata: metadata(table, grant.acquisition),
                    },
                }))
            }
            event::LockEvent::MetadataSet { acquisition, locks, metadata } => {
                let what = LockEventKind::Metadata {
                    who: with_client_name(table, *acquisition),
                    metadata: metadata.clone(),
                };
                converted.extend(locks.iter().cloned().map(|lock| LockEvent { lock, what: what.clone() }));
            }
            event::LockEvent::Broken { lock, slot, token, by } => converted.push(LockEvent {
                lock: lock.clone(),
                what: LockEventKind::Broken { slot: *slot, token: *token, by: by.clone() },
            }),
            event::LockEvent::CapacitySet { lock, capacity } => {
                converted.push(LockEvent { lock: lock.clone(), what: LockEventKind::Capacity(*capacity) });
            }
            event::LockEvent::FloorConfirmed { lock, slot, resource } => converted.push(LockEvent {
                lock: lock.clone(),
                what: LockEventKind::Confirmed { slot: *slot, resource: resource.clone() },
            }),
            event::LockEvent::HoldEnded { acquisition, lock, slot, token, ended } => {
                converted.push(LockEvent {
                    lock: lock.clone(),
                    what: LockEventKind::HoldEnded {
                        who: with_client_name(table, *acquisition),
                        slot: *slot,
                        token: *token,
                        ended: *ended,
                    },
                })
            }
            event::LockEvent::WaitEnded { acquisition, locks, ended, .. } => {
                let what =
                    LockEventKind::WaitEnded { who: with_client_name(table, *acquisition), ended: *ended };
                converted.extend(locks.iter().cloned().map(|lock| LockEvent { lock, what: what.clone() }));
            }
            event::LockEvent::DelayStarted { lock, slot, delay, .. } => converted.push(LockEvent {
                lock: lock.clone(),
                what: LockEventKind::DelayStarted { slot: *slot, delay: *delay },
            }),
            event::LockEvent::DelayEnded { lock, slot, began } => converted.push(LockEvent {
                lock: lock.clone(),
                what: LockEventKind::DelayEnded { slot: *slot, began: public_index(table, *began) },
            }),
        }
    }
    converted
}

fn metadata(table: &LockTable, id: AcquisitionId) -> Payload {
    let acquisition = table.session(id.session).and_then(|session| session.acquisitions.get_full(id.number));
    acquisition.map(|acquisition| acquisition.options.metadata.clone()).unwrap_or_default()
}

/// Returns a log index as clients see it: with the token base.
fn public_index(table: &LockTable, index: LogIndex) -> u64 {
    table.header().token_base.at(index)
}

/// Returns an acquisition with the name of its client. The table still knows the name if this entry ended the session.
fn with_client_name(table: &LockTable, acquisition: AcquisitionId) -> (AcquisitionId, ClientName) {
    (acquisition, client_name(table, acquisition.session))
}

fn client_name(table: &LockTable, session: SessionId) -> ClientName {
    let live = table.session(session).map(|session| &session.client);
    let ended = || table.ended_session(session).map(|session| &session.client);
    live.or_else(ended).cloned().unwrap_or_else(ClientName::unnamed)
}
