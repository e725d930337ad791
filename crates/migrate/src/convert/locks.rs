//! Converts locks, and what the table remembers of their earlier holders.

use std::collections::BTreeSet;

use earlier as old;
use palisade_core::history::EndedHold;
use palisade_core::ids::Principal;
use palisade_core::lock::{ActiveDelay, Holder, Lock, PendingDelay, Predecessor, SlotState, Tenure};
use palisade_core::payload::Checkpoint;
use palisade_core::queue::WaitQueue;

use super::values::{Convert, convert, entries};

convert! {
    old::lock::Lock => Lock: |lock| {
        let mut queue = WaitQueue::default();
        for (arrived, acquisition) in lock.queue.iter() {
            queue.push(arrived.convert()?, acquisition.convert()?);
        }
        Lock { capacity: lock.capacity, capacity_set: lock.capacity_set, slots: entries(&lock.slots)?, queue }
    };
    old::lock::SlotState => SlotState: |state| match state {
        old::lock::SlotState::Held(tenure) => SlotState::Held(tenure.convert()?),
        old::lock::SlotState::Delayed(delay) => SlotState::Delayed(delay.convert()?),
    };
    old::lock::Tenure => Tenure: |tenure| Tenure {
        token: tenure.token.convert()?,
        begun: tenure.begun.convert()?,
        begun_at: tenure.begun_at.convert()?,
        slot: tenure.slot.convert()?,
        mode: tenure.mode.convert()?,
        holders: entries(&tenure.holders)?,
        pending_delay: tenure.owed.convert()?,
    };
    old::lock::Holder => Holder: |holder| Holder {
        grant: holder.grant.convert()?,
        granted_at: holder.granted_at.convert()?,
        delay: holder.delay.convert()?,
        fenced_by: holder.fenced_by.convert()?,
    };
    old::lock::OwedDelay => PendingDelay: |owed| {
        PendingDelay { delay: owed.delay.convert()?, resources: owed.guards.convert()?, owner: Principal::root() }
    };
    old::lock::Delay => ActiveDelay: |delay| {
        // After a takeover, a slot stayed closed although all its resources had confirmed. They confirm again.
        let is_complete = delay.guards.iter().all(|guard| delay.confirmed.contains(guard));
        let confirmed = delay.confirmed.iter().filter(|_| !is_complete).map(Convert::convert);
        ActiveDelay {
            began: delay.began.convert()?,
            began_at: delay.began_at.convert()?,
            ended: delay.ended.convert()?,
            delay: delay.delay.convert()?,
            resources: delay.guards.convert()?,
            confirmed: confirmed.collect::<anyhow::Result<BTreeSet<_>>>()?,
            owner: Principal::root(),
        }
    };
    old::lock::Predecessor => Predecessor: |last| Predecessor {
        slot: last.slot.convert()?,
        acquisition: last.acquisition.convert()?,
        client: last.client.convert()?,
        token: last.token.convert()?,
        ended: last.ended.convert()?,
        end: last.end.convert()?,
        ended_at: last.ended_at.convert()?,
    };
    old::table::Baton => Checkpoint: |baton| {
        Checkpoint { token: baton.token.convert()?, data: baton.left.convert()?, owner: Principal::root() }
    };
    old::history::EndedHold => EndedHold: |hold| EndedHold {
        number: hold.number,
        lock: hold.lock.convert()?,
        slot: hold.slot.convert()?,
        mode: hold.mode.convert()?,
        acquisition: hold.acquisition.convert()?,
        client: hold.client.convert()?,
        token: hold.token.convert()?,
        // The old history doesn't say how long a holder waited, or how it lost its lock.
        requested_at: hold.granted_at.convert()?,
        loss: None,
        grant: hold.grant.convert()?,
        granted_at: hold.granted_at.convert()?,
        ended: hold.ended.convert()?,
        end: hold.end.convert()?,
        ended_at: hold.ended_at.convert()?,
    };
}
