//! Counts the shards without an owner, in all groups of `palisade shards` and of the clients (docs/use/shards.md).

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_core::event::{Event, LockEvent};
use palisade_core::ids::{LockName, Slot, WallTime};
use palisade_core::lock::{Lock, SlotState, Tenure};
use palisade_core::reply::EndReason;
use palisade_core::table::LockTable;
use parking_lot::Mutex;

/// The capacity of the lock `GROUP/members`. It tells a group from other locks with such a name.
const MEMBERS_MAX: u32 = 1_000;
/// If nobody asks for the metrics, the names are dropped beyond this number.
const NAMES_MAX: usize = 100_000;
/// After the last member of a group has crashed, its shards count for this time. The group may be gone on purpose.
const ABANDONED_FOR: Duration = Duration::from_secs(3_600);
/// A member can keep a shard whose work has failed for 3 s. So a shard that was released counts until it has been held for longer.
const ON_TRIAL_FOR: Duration = Duration::from_secs(10);

/// The names of the locks `GROUP/members` that may be in use, so that a scrape needn't read all locks. `None` if they are unknown.
#[derive(Debug, Default)]
pub(crate) struct Groups(Mutex<Option<BTreeSet<LockName>>>);

impl Groups {
    pub(crate) fn applied(&self, events: &[Event]) {
        for event in events {
            let Event::Lock(LockEvent::Granted { grant, .. }) = event else { continue };
            for part in grant.parts.iter().filter(|part| is_members(&part.lock)) {
                let mut known = self.0.lock();
                known.take_if(|names| names.len() >= NAMES_MAX);
                if let Some(names) = known.as_mut() {
                    names.insert(part.lock.clone());
                }
            }
        }
    }

    /// Call this when a snapshot has replaced the table.
    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn shards_without_owner(&self, table: &LockTable, now: WallTime) -> u64 {
        let mut known = self.0.lock();
        let all = || table.locks().map(|(name, _)| name).filter(|name| is_members(name)).cloned().collect();
        let names = known.get_or_insert_with(all);
        names.retain(|name| {
            table.lock(name).is_some_and(|lock| lock.capacity == MEMBERS_MAX && held(lock) > 0)
        });
        let of_live_groups: u64 = names.iter().filter_map(|members| unowned(table, members, now)).sum();
        of_live_groups + abandoned(table, names, now)
    }
}

fn is_members(name: &LockName) -> bool {
    name.as_str().ends_with("/members")
}

fn held(lock: &Lock) -> u64 {
    lock.slots.values().filter_map(SlotState::tenure).count() as u64
}

fn sibling(name: &LockName, part: &str) -> Option<LockName> {
    LockName::new(&format!("{}/{part}", name.as_str().rsplit_once('/')?.0)).ok()
}

fn is_on_trial(table: &LockTable, shards: &LockName, tenure: &Tenure, now: WallTime) -> bool {
    let age = Duration::from_micros(now.0.saturating_sub(tenure.begun_at.0));
    let last = || table.slot_memory(shards, tenure.slot)?.last.as_ref();
    age < ON_TRIAL_FOR && last().is_some_and(|last| last.ended == EndReason::Released)
}

fn unowned(table: &LockTable, members: &LockName, now: WallTime) -> Option<u64> {
    let name = sibling(members, "shards")?;
    if let Some(shards) = table.lock(&name) {
        let tenures = shards.slots.values().filter_map(SlotState::tenure);
        let owned = tenures.filter(|tenure| !is_on_trial(table, &name, tenure, now)).count();
        return Some(u64::from(shards.capacity).saturating_sub(owned as u64));
    }
    // The table has no lock for the shards while all are free. Each member has the count as metadata.
    let seats = table.lock(members)?.slots.values().filter_map(SlotState::tenure);
    let (id, _) = seats.min_by_key(|seat| seat.token)?.holders.first_key_value()?;
    let seat = table.session(id.session)?.acquisitions.get_full(id.number)?;
    str::from_utf8(seat.options.metadata.as_bytes()).ok()?.parse::<u16>().ok().map(u64::from)
}

/// Counts the shards that their last owner has lost, in groups without members.
fn abandoned(table: &LockTable, live: &BTreeSet<LockName>, now: WallTime) -> u64 {
    let is_recent = |at: WallTime| Duration::from_micros(now.0.saturating_sub(at.0)) < ABANDONED_FOR;
    let recent = table.history().expired().rev().take_while(|hold| is_recent(hold.ended_at));
    let shards = recent.filter(|hold| hold.lock.as_str().ends_with("/shards")).filter(|hold| {
        let last = table.slot_memory(&hold.lock, hold.slot).and_then(|memory| memory.last.as_ref());
        let state = table.lock(&hold.lock).and_then(|lock| lock.slots.get(&hold.slot));
        let was_group =
            |members: LockName| !live.contains(&members) && table.slot_memory(&members, Slot(0)).is_some();
        last.is_some_and(|last| last.token == hold.token)
            && state.and_then(SlotState::tenure).is_none()
            && sibling(&hold.lock, "members").is_some_and(was_group)
    });
    shards.count() as u64
}
