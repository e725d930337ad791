//! Builds a lock table from its contents, for a program that converts data of another format.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyContext, EndedSession, Header, LockTable, Ticks};
use crate::command::ItemName;
use crate::history::History;
use crate::ids::{LockName, LockPrefix, NodeId, SessionId, Slot};
use crate::lock::{DelayRule, Lock, Predecessor, SlotState};
use crate::payload::Checkpoint;
use crate::reply::EntryMeta;
use crate::session::{AcquisitionState, Session};

/// The contents of a lock table without principals and reports. The table derives its counters and indexes from them.
#[derive(Clone, Debug)]
pub struct TableContents {
    /// `applied` must be higher than each index in the other fields. The table treats the assembly as that log entry.
    pub header: Header,
    pub sessions: Vec<(SessionId, Session)>,
    pub locks: Vec<(LockName, Lock)>,
    /// In the order in which they ended.
    pub ended_sessions: Vec<(SessionId, EndedSession)>,
    /// The last holder and the checkpoint of each slot. The slot that was changed last comes last.
    pub slots: Vec<(LockName, Slot, Option<Predecessor>, Option<Checkpoint>)>,
    pub history: History,
    pub delay_rules: BTreeMap<LockPrefix, DelayRule>,
    pub ticks: Ticks,
}

impl LockTable {
    /// Builds a table, and grants the requests that needn't wait. Fails with a description if the contents break an invariant.
    pub fn assemble(contents: TableContents) -> Result<Self, String> {
        let TableContents { header, sessions, locks, ended_sessions, slots, history, delay_rules, ticks } =
            contents;
        let at = EntryMeta { index: header.applied, wall: header.wall_max, node: NodeId(0) };
        let mut table = Self { header, history, delay_rules, ticks, ..Self::new() };
        table.use_version(table.header.version);
        let mut ctx = ApplyContext::new(at, &table.header.limits);
        for (id, session) in sessions {
            let waits = session.acquisitions.iter().filter(|(_, it)| it.state == AcquisitionState::Waiting);
            table.counts.waiting += waits.count() as u64;
            table.session_keys.insert(session.key, id);
            table.sessions.insert(id, session);
        }
        for (name, lock) in locks {
            for state in lock.slots.values() {
                match state {
                    SlotState::Held(_) => table.counts.held += 1,
                    SlotState::Delayed(_) => table.counts.delayed += 1,
                }
            }
            if !lock.queue.is_empty() {
                ctx.touched.push(name.clone());
            }
            table.locks.insert(name, lock);
        }
        table.usages = table.count_usages();
        for (id, session) in ended_sessions {
            Arc::make_mut(&mut table.ended).remember(id, session, table.header.limits.ended_sessions_max);
        }

        // A backup lists only items that have a change.
        let (changed, limits) = (table.this_change(), table.slot_memory_limits());
        for (lock, slot, last, checkpoint) in slots {
            if checkpoint.is_some() {
                table.slot_memories.save_checkpoint(&lock, slot, checkpoint, changed, limits);
            }
            if let Some(last) = last {
                table.slot_memories.remember(&lock, last, limits);
            }
        }
        let rules: Vec<_> = table.delay_rules.keys().cloned().map(ItemName::DelayRule).collect();
        for name in rules.into_iter().chain([ItemName::Settings]) {
            table.record_change(name, changed);
        }

        table.grant_waiters(&mut ctx);
        table.check_invariants()?;
        Ok(table)
    }
}
