//! Adds the runs of jobs to the table, and stores them behind its other fields from cluster version 4 on. The jobs follow them.

use std::fmt;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::LockTable;
use crate::command::ClusterVersion;
use crate::history::EndedHold;
use crate::ids::Slot;
use crate::reply::EndReason;
use crate::runs::{Label, Run, Runs};
use crate::session::HeldPart;

impl LockTable {
    pub fn runs(&self) -> &Runs {
        &self.runs
    }

    /// Remembers an ended hold if it was the run of a job. Call it before the history gets the hold.
    pub(super) fn remember_run(&mut self, hold: &EndedHold, part: &HeldPart, metadata: &[u8]) {
        let (_, label) = Label::split(metadata);
        let may_be_run = label.is_some() || (part.checkpoint_revision > 0 && self.may_have_record(part));
        // A client that cancels has stopped waiting just as the lock was granted, so its job never started.
        if !may_be_run || hold.ended == EndReason::Cancelled || !self.remembers_runs() {
            return;
        }
        let checkpoint =
            self.slot_memory(&part.lock, part.slot).and_then(|memory| memory.checkpoint.as_ref());
        if let Some(mut run) = Run::of(hold, label, checkpoint) {
            run.hold.number = self.history.next_number();
            self.remember_result(&run);
            Arc::make_mut(&mut self.runs).remember(run);
        }
    }

    fn may_have_record(&self, part: &HeldPart) -> bool {
        !self.remembers_jobs() || (part.slot == Slot(0) && !self.has_plain_list(&part.lock))
    }

    fn remembers_runs(&self) -> bool {
        self.header.version >= ClusterVersion::REMEMBERS_RUNS
    }
}

/// The fields that all versions have. `LockTable::serialize` and `LockTable::deserialize` name the derived functions, because
/// the table has the attribute `remote = "Self"`.
struct CommonFields<T>(T);

impl Serialize for CommonFields<&LockTable> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        LockTable::serialize(self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for CommonFields<LockTable> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        LockTable::deserialize(deserializer).map(Self)
    }
}

impl Serialize for LockTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut parts = serializer
            .serialize_tuple(1 + usize::from(self.remembers_runs()) + usize::from(self.remembers_jobs()))?;
        parts.serialize_element(&CommonFields(self))?;
        if self.remembers_runs() {
            parts.serialize_element(&self.runs)?;
        }
        if self.remembers_jobs() {
            parts.serialize_element(&self.jobs)?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for LockTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, TableVisitor)
    }
}

struct TableVisitor;

impl<'de> Visitor<'de> for TableVisitor {
    type Value = LockTable;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a lock table")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<LockTable, A::Error> {
        let CommonFields::<LockTable>(mut table) =
            parts.next_element()?.ok_or_else(|| Error::invalid_length(0, &self))?;
        if table.remembers_runs() {
            table.runs = parts.next_element()?.ok_or_else(|| Error::invalid_length(1, &self))?;
        }
        if table.remembers_jobs() {
            table.jobs = parts.next_element()?.ok_or_else(|| Error::invalid_length(2, &self))?;
        }
        Ok(table)
    }
}
