//! Applies commands to the real lock table, and remembers each result.
//!
//! Even a small table has thousands of shards, and needs over 100 kB. So only recent tables stay in memory. The others are made
//! again from the log that led to them.

use std::collections::HashMap;
use std::rc::Rc;

use palisade_core::command::{Command, Envelope};
use palisade_core::floors::floor_of;
use palisade_core::ids::{LogIndex, NodeId, Slot, WallTime};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_core::token::Token;

use crate::commands;
use crate::pool::{Id, Pool, fingerprint};

const TABLES_KEPT_MAX: usize = 1_024;

/// A command that is applied to a table.
pub(crate) type Entry = (Id<LockTable>, Id<Command>);

pub(crate) struct Tables {
    pub(crate) commands: Pool<Command>,
    /// For each table, the entry that first led to it. The empty table has none.
    origins: Vec<Option<Entry>>,
    by_fingerprint: HashMap<u128, Id<LockTable>>,
    results: HashMap<Entry, (Id<LockTable>, Rc<Applied>)>,
    kept: HashMap<Id<LockTable>, Rc<LockTable>>,
}

impl Tables {
    pub(crate) fn new() -> Self {
        Self {
            commands: Pool::new(),
            origins: vec![None],
            by_fingerprint: HashMap::new(),
            results: HashMap::new(),
            kept: HashMap::new(),
        }
    }

    pub(crate) fn empty() -> Id<LockTable> {
        Id::new(0)
    }

    /// Returns the next table. Fails if that table breaks one of its own invariants, or if a token floor has gone down.
    pub(crate) fn apply(&mut self, entry: Entry) -> Result<(Id<LockTable>, Rc<Applied>), String> {
        if let Some(known) = self.results.get(&entry) {
            return Ok(known.clone());
        }
        let before = self.get(entry.0);
        let mut table = LockTable::clone(&before);
        let applied = Rc::new(self.apply_to(&mut table, entry.1));
        table.check_invariants()?;
        if floors(&table).iter().zip(floors(&before)).any(|(now, before)| *now < before) {
            return Err("a token floor went down".to_owned());
        }
        // This text leaves out the history of holds, on which no decision depends.
        let print = fingerprint(&format!("{table:?}"));
        let id = *self.by_fingerprint.entry(print).or_insert(Id::new(self.origins.len()));
        if id.index() == self.origins.len() {
            self.origins.push(Some(entry));
            self.keep(id, table);
        }
        self.results.insert(entry, (id, applied.clone()));
        Ok((id, applied))
    }

    /// Returns the result of an entry that `apply` has seen.
    pub(crate) fn result(&self, entry: Entry) -> (Id<LockTable>, Rc<Applied>) {
        self.results[&entry].clone()
    }

    pub(crate) fn get(&mut self, id: Id<LockTable>) -> Rc<LockTable> {
        if let Some(table) = self.kept.get(&id) {
            return table.clone();
        }
        let table = self.make_again(id);
        self.keep(id, table)
    }

    fn make_again(&self, id: Id<LockTable>) -> LockTable {
        let Some((before, command)) = self.origins[id.index()] else { return LockTable::new() };
        let kept = self.kept.get(&before).map(|table| LockTable::clone(table));
        let mut table = kept.unwrap_or_else(|| self.make_again(before));
        self.apply_to(&mut table, command);
        table
    }

    fn keep(&mut self, id: Id<LockTable>, table: LockTable) -> Rc<LockTable> {
        if self.kept.len() == TABLES_KEPT_MAX {
            self.kept.clear();
        }
        self.kept.entry(id).or_insert(Rc::new(table)).clone()
    }

    fn apply_to(&self, table: &mut LockTable, command: Id<Command>) -> Applied {
        let EntryMeta { index, wall, node } = meta(LogIndex(table.header().applied.0 + 1));
        table
            .apply(index, &Envelope { wall, node, command: self.commands.get(command).clone(), caller: None })
    }
}

pub(crate) fn meta(index: LogIndex) -> EntryMeta {
    EntryMeta { index, wall: WallTime(1), node: NodeId(1) }
}

pub(crate) fn floors(table: &LockTable) -> [Token; 2] {
    [Slot(0), Slot(1)].map(|slot| floor_of(table, &commands::lock(), slot))
}
