//! Reads a group of shards for `palisade who` and `palisade why`, from its two locks and their history. `text.rs` describes it.
//!
//! The console has the same rules in `ui/group.js`.

mod text;

use std::collections::{BTreeMap, BTreeSet};

use palisade_client::{CallError, Client};
use palisade_core::ids::LockName;
use palisade_host::{Clock, SystemClock};
use palisade_proto::v1;
use serde::Serialize;

pub(crate) use self::text::shard_list;
use super::view;

/// The capacity of the lock `GROUP/members`. It tells a group from other locks with such a name.
const MEMBERS_MAX: u32 = 1_000;
/// The history is read in at most this many pages of 1,000 holds.
const HISTORY_PAGES_MAX: usize = 5;
/// Work is failing if a shard came back this often to members that had released it. In a handover, it goes to a new owner.
const RETRIES_MIN: usize = 2;
/// Only releases in this time count: 10 min.
const FAILURES_WITHIN_US: u64 = 600_000_000;
/// Work has recovered once it has run for this time: 1 min.
const RECOVERED_AFTER_US: u64 = 60_000_000;

/// A group. This is also its JSON output.
#[derive(Debug, Serialize)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// The number of shards. For a group without members, it is the number of those in the history.
    pub(crate) count: u32,
    /// The oldest comes first.
    members: Vec<Member>,
    without_owner: Vec<u32>,
    failing: Vec<u32>,
    /// The lock `GROUP/shards`.
    #[serde(skip)]
    pub(crate) shards: v1::Lock,
    /// The holds of each shard, the oldest first. The current one has no `ended`.
    #[serde(skip)]
    holds: BTreeMap<u32, Vec<v1::EndedHold>>,
}

#[derive(Debug, Serialize)]
struct Member {
    client: String,
    session: u64,
    shards: Vec<u32>,
    /// The number of further shards that it waits for.
    waiting: usize,
    /// It has left the group, but still has shards.
    leaving: bool,
}

/// Returns the name of the group that may use this lock.
pub(crate) fn group_of(lock: &str) -> Option<&str> {
    lock.strip_suffix("/shards").or_else(|| lock.strip_suffix("/members"))
}

/// Returns whether nobody holds, waits for or has just lost this lock.
fn is_unused(lock: &v1::Lock) -> bool {
    lock.queue.is_empty() && lock.slots.iter().all(|slot| slot.held.is_none() && slot.lock_delay.is_none())
}

/// What a name stands for. It can be both a lock and a group.
pub(crate) enum Subject {
    /// A lock, and the group with the same name if there is one.
    Lock(v1::Lock, Option<Group>),
    /// A group, and the lock with the same name if the caller may observe it.
    Group(Group, Option<v1::Lock>),
}

impl Subject {
    pub(crate) async fn read(client: &Client, name: &LockName) -> Result<Self, CallError> {
        let lock = client.get_lock(name).await;
        let of_shards = name.as_str().strip_suffix("/shards");
        let group = match &lock {
            Ok(lock) if of_shards.is_none() && !is_unused(lock) => None,
            // The right for `GROUP/*` doesn't cover the lock `GROUP`.
            Err(CallError::Refused { .. }) | Ok(_) => {
                Group::read(client, of_shards.unwrap_or(name.as_str())).await?
            }
            Err(_) => None,
        };
        let is_own_lock = |lock: &v1::Lock| of_shards.is_none() && lock.previous.is_some();
        match group {
            Some(group) if !lock.as_ref().is_ok_and(is_own_lock) => Ok(Self::Group(group, lock.ok())),
            group => Ok(Self::Lock(lock?, group)),
        }
    }
}

impl Group {
    async fn read(client: &Client, name: &str) -> Result<Option<Self>, CallError> {
        let Some(seats) = observable(client, name, "members").await else { return Ok(None) };
        let seats = client.get_lock(&seats).await?;
        let is_stopped = is_unused(&seats) && seats.previous.is_some();
        if seats.capacity != MEMBERS_MAX && !is_stopped {
            return Ok(None);
        }
        let Some(lock) = observable(client, name, "shards").await else { return Ok(None) };
        // The lock is read before its history. Otherwise a hold that ends between the calls would be in neither.
        let shards = client.get_lock(&lock).await?;
        let mut history: Vec<v1::EndedHold> = Vec::new();
        for _ in 0..HISTORY_PAGES_MAX {
            let page = client.history(&lock, 1_000, history.last().map_or(0, |hold| hold.id)).await?;
            history.extend(page.holds);
            if !page.more {
                break;
            }
        }
        let group = Self::new(name, &seats, shards, history, SystemClock.wall_micros());
        Ok(Some(group).filter(|group| group.count > 0))
    }

    fn new(name: &str, seats: &v1::Lock, shards: v1::Lock, history: Vec<v1::EndedHold>, now_us: u64) -> Self {
        let current = holders(&shards).map(|(slot, holder)| v1::EndedHold {
            slot,
            session: holder.session,
            client: holder.client.clone(),
            token: holder.token,
            granted_at_us: holder.granted_at_us,
            ..v1::EndedHold::default()
        });
        let by_token: BTreeMap<_, _> =
            current.chain(history).map(|hold| ((hold.slot, hold.token), hold)).collect();
        let mut holds: BTreeMap<u32, Vec<v1::EndedHold>> = BTreeMap::new();
        for hold in by_token.into_values() {
            holds.entry(hold.slot).or_default().push(hold);
        }
        let oldest_seat = holders(seats).map(|(_, seat)| seat).min_by_key(|seat| seat.token);
        let count = match oldest_seat.and_then(|seat| seat.metadata.parse::<u16>().ok()) {
            _ if !is_unused(&shards) => shards.capacity,
            Some(count) => count.into(),
            None => holds.last_key_value().map_or(0, |(slot, _)| slot + 1),
        };
        let owned: BTreeSet<u32> = holders(&shards).map(|(slot, _)| slot).collect();
        let failing = holds.iter().filter(|(_, holds)| view::is_held(seats) && is_failing(holds, now_us));
        Self {
            name: name.to_owned(),
            count,
            members: members(seats, &shards),
            without_owner: (0..count).filter(|slot| !owned.contains(slot)).collect(),
            failing: failing.map(|(slot, _)| *slot).collect(),
            shards,
            holds,
        }
    }
}

/// Returns the name `GROUP/PART` if the caller may read that lock. A refused read could raise an alert.
async fn observable(client: &Client, group: &str, part: &str) -> Option<LockName> {
    let name = LockName::new(&format!("{group}/{part}")).ok()?;
    client.me(&name).await.ok()?.may.iter().any(|verb| verb == "observe").then_some(name)
}

fn holders(lock: &v1::Lock) -> impl Iterator<Item = (u32, &v1::Holder)> {
    lock.slots.iter().filter_map(|slot| Some((slot.slot, slot.held.as_ref()?.holders.first()?)))
}

fn members(seats: &v1::Lock, shards: &v1::Lock) -> Vec<Member> {
    let member = |holder: &v1::Holder| Member {
        client: holder.client.clone(),
        session: holder.session,
        shards: Vec::new(),
        waiting: shards.queue.iter().filter(|waiter| waiter.session == holder.session).count(),
        leaving: false,
    };
    let mut members: BTreeMap<u64, Member> =
        holders(seats).map(|(_, seat)| (seat.session, member(seat))).collect();
    for (slot, owner) in holders(shards) {
        members
            .entry(owner.session)
            .or_insert_with(|| Member { leaving: true, ..member(owner) })
            .shards
            .push(slot);
    }
    members.into_values().collect()
}

/// Returns whether the work of a shard keeps ending. The cluster doesn't learn why a member releases a shard.
fn is_failing(holds: &[v1::EndedHold], now_us: u64) -> bool {
    let is_current = |hold: &v1::EndedHold| hold.ended() == v1::EndReason::Unspecified;
    let is_recent =
        |hold: &&v1::EndedHold| is_current(hold) || hold.ended_at_us + FAILURES_WITHIN_US > now_us;
    let recent = holds.iter().filter(is_recent);
    let sessions: BTreeSet<u64> = recent.clone().map(|hold| hold.session).collect();
    let has_recovered = holds
        .last()
        .is_some_and(|last| is_current(last) && last.granted_at_us + RECOVERED_AFTER_US <= now_us);
    recent.count() >= sessions.len() + RETRIES_MIN && !has_recovered
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Returns holds of one second each by these sessions. The last one still lasts.
    fn holds(sessions: &[u64]) -> Vec<v1::EndedHold> {
        let hold = |(second, session): (u64, &u64)| v1::EndedHold {
            session: *session,
            granted_at_us: second * SECOND,
            ended_at_us: (second + 1) * SECOND,
            ended: if second + 1 < sessions.len() as u64 { v1::EndReason::Released.into() } else { 0 },
            ..v1::EndedHold::default()
        };
        (0..).zip(sessions).map(hold).collect()
    }

    #[test]
    fn retries_are_failures_but_handovers_are_not() {
        for (sessions, expected) in
            [(&[1, 1, 1][..], true), (&[1, 2, 1, 2], true), (&[1, 2, 3, 4, 5], false), (&[1, 2, 1, 3], false)]
        {
            assert_eq!(is_failing(&holds(sessions), 10 * SECOND), expected, "{sessions:?}");
        }
        assert!(!is_failing(&holds(&[1, 1, 1]), 70 * SECOND));
    }
}
