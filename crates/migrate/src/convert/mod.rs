//! Converts the lock table of the release 6f68d71 to today's.
//!
//! Tokens, session IDs and all indexes that clients see stay the same. Downgrades, handovers and takeovers no longer exist, so
//! what they left behind becomes the nearest state that does.

mod locks;
mod sessions;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, ensure};
use earlier as old;
use palisade_core::command::{ClusterVersion, Member};
use palisade_core::history::{History, HistorySizes};
use palisade_core::ids::{ClusterId, Incarnation, LogIndex, NodeId};
use palisade_core::limits::Limits;
use palisade_core::lock::DelayRule;
use palisade_core::table::{ClusterIdentity, Header, LockTable, TableContents, Ticks};
use palisade_core::token::TokenBase;

use self::values::Convert;
pub(crate) use self::values::visible;

/// The token base of a migrated cluster. The first release had a base of 0, which today means "unknown".
const MIGRATED_TOKEN_BASE: u64 = 1;

/// The new log starts at a multiple of this number, and at least this far after the old one. So new tokens are higher even if the
/// old cluster has granted some more after its directories were copied.
const INDEX_GAP: u64 = 100_000_000;

type SlotName = (old::ids::LockName, old::ids::Slot);
/// The holds of one ring of the history, after the entry up to which it has forgotten holds.
type Ring = (old::ids::LogIndex, Vec<old::history::EndedHold>);

/// The old table in the order in which it is stored. Decoding it this way reaches the fields that its type keeps private.
#[derive(serde::Deserialize)]
struct Stored {
    header: old::table::Header,
    sessions: Vec<(old::ids::SessionId, old::session::Session)>,
    _secrets: Vec<(old::ids::SecretHash, old::ids::SessionId)>,
    locks: Vec<(old::ids::LockName, old::lock::Lock)>,
    ended: BTreeMap<old::ids::SessionId, old::table::EndedSession>,
    ended_in_order: Vec<old::ids::SessionId>,
    slots: BTreeMap<SlotName, (u64, old::table::SlotMemory)>,
    slots_in_order: BTreeMap<u64, SlotName>,
    _slot_counters: (u64, u64),
    _keys: BTreeMap<old::ids::KeyId, old::table::SigningKey>,
    _counts: old::table::Counts,
    history: (old::history::HistorySizes, u64, Ring, Ring),
    more_limits: old::limits::MoreLimits,
    delay_rules: BTreeMap<old::ids::LockPrefix, old::lock::DelayRule>,
    ticks: old::table::Ticks,
}

pub(crate) fn table(table: &old::table::LockTable) -> Result<LockTable> {
    let bytes = old::codec::encode_table(table);
    // The first byte is the version.
    let stored: Stored = old::codec::body_of(&bytes[1..], "the lock table")?;
    drop(bytes);
    check_names(&stored)?;

    let ended = stored.ended_in_order.iter().filter_map(|id| stored.ended.get_key_value(id));
    let ended_sessions = ended.map(|(id, session)| Ok((id.convert()?, sessions::ended(*id, session)?)));
    let slots = stored.slots_in_order.values().filter_map(|name| stored.slots.get_key_value(name));
    let slots = slots.map(|((lock, slot), (_, memory))| {
        Ok((lock.convert()?, slot.convert()?, memory.last.convert()?, memory.baton.convert()?))
    });
    let (sizes, next, expired, others) = &stored.history;
    let sizes = HistorySizes { expired_max: sizes.expired_max, others_max: sizes.others_max };
    let mut contents = TableContents {
        header: header(&stored)?,
        sessions: stored.sessions.convert()?,
        locks: stored.locks.convert()?,
        ended_sessions: ended_sessions.collect::<Result<_>>()?,
        slots: slots.collect::<Result<_>>()?,
        history: History::from_holds(sizes, *next, [expired.convert()?, others.convert()?]),
        delay_rules: stored
            .delay_rules
            .iter()
            .map(|(prefix, rule)| Ok((prefix.convert()?, rule.convert()?)))
            .collect::<Result<_>>()?,
        ticks: Ticks { count: stored.ticks.count, last: None },
    };
    sessions::queue_kept(&stored.sessions, &mut contents)?;
    LockTable::assemble(contents).map_err(|why| anyhow!("the converted lock table is invalid: {why}"))
}

fn header(Stored { header, more_limits, .. }: &Stored) -> Result<Header> {
    ensure!(header.token_base.get() == 0, "the token base must be 0, but is {}", header.token_base.get());
    let founding = header.founding.as_ref().context("the lock table belongs to no cluster")?;
    let members = founding
        .members
        .iter()
        .map(|member| Ok(Member { node: NodeId(member.node.0), name: member.name.convert()? }));
    let limits = &header.limits;
    Ok(Header {
        identity: Some(ClusterIdentity {
            cluster: ClusterId(founding.cluster.0),
            name: founding.name.convert()?,
            incarnation: Incarnation(founding.incarnation.0),
            members: members.collect::<Result<_>>()?,
        }),
        limits: Limits {
            sessions_max: limits.sessions_max,
            locks_max: limits.locks_max,
            acquisitions_per_session_max: limits.acquisitions_per_session_max,
            waiters_per_lock_max: limits.waiters_per_lock_max,
            outcomes_per_session_max: limits.outcomes_per_session_max,
            ended_sessions_max: limits.ended_sessions_max,
            slot_memories_max: limits.predecessors_max,
            checkpoint_bytes_max: more_limits.baton_bytes_max,
            delay_rules_max: more_limits.delay_rules_max,
            deadlock_search_max: more_limits.cycle_search_max,
            lock_delay_default: limits.lock_delay_default.convert()?,
            ..Limits::default()
        },
        token_base: TokenBase::new(MIGRATED_TOKEN_BASE).context("the token base is too high")?,
        version: ClusterVersion::CURRENT,
        wall_max: header.wall_max.convert()?,
        lease: None,
        applied: LogIndex((header.applied.0 / INDEX_GAP + 2) * INDEX_GAP - MIGRATED_TOKEN_BASE),
    })
}

/// Says which locks get another name, and fails if two would get the same one.
fn check_names(stored: &Stored) -> Result<()> {
    let locks = stored.locks.iter().map(|(name, _)| name).chain(stored.slots.keys().map(|(name, _)| name));
    let locks: BTreeSet<_> = locks.collect();
    let mut taken = BTreeSet::new();
    for name in &locks {
        let new = name.convert()?;
        if new.as_str() != name.as_str() {
            eprintln!(
                "warning: the lock {name:?} has invisible characters, which names can no longer have; its new name is {new}"
            );
        }
        ensure!(
            taken.insert(new.clone()),
            "two locks would get the name {new}; release one, and delete its baton"
        );
    }
    Ok(())
}

impl Convert for old::lock::DelayRule {
    type New = DelayRule;
    fn convert(&self) -> Result<DelayRule> {
        Ok(DelayRule {
            least: self.least.convert()?,
            most: self.most.convert()?,
            fenced_by: self.fenced_by.convert()?,
        })
    }
}
