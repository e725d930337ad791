//! Encodes the table. What later cluster versions have added follows the fields of the first one: the runs from version 4 on, the
//! jobs from 5 on, the lasting part of the history and the details of jobs from 6 on, the timelines of jobs from 7 on, and the
//! skipped indexes and the closed state from 8 on.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::LockTable;
use crate::command::ClusterVersion;
use crate::ids::LockName;
use crate::jobs::{Job, Jobs};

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
        let additions = [
            self.remembers_runs(),
            self.remembers_jobs(),
            self.history.lasting.is_some(),
            self.has_job_details(),
            self.has_job_timelines(),
            self.has_epochs(),
        ];
        let mut parts = serializer.serialize_tuple(1 + additions.map(usize::from).iter().sum::<usize>())?;
        parts.serialize_element(&CommonFields(self))?;
        if self.remembers_runs() {
            parts.serialize_element(&self.runs)?;
        }
        if self.remembers_jobs() {
            parts.serialize_element(&self.jobs)?;
        }
        if let Some(lasting) = &self.history.lasting {
            parts.serialize_element(lasting)?;
        }
        if self.has_job_details() {
            parts.serialize_element(&job_parts(&self.jobs, Jobs::details))?;
        }
        if self.has_job_timelines() {
            parts.serialize_element(&job_parts(&self.jobs, Jobs::timeline))?;
        }
        if self.has_epochs() {
            parts.serialize_element(&(&self.skipped, self.is_closed))?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for LockTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(7, TableVisitor)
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
        if table.header.version >= ClusterVersion::HAS_LASTING_HISTORY {
            table.history.lasting =
                Some(parts.next_element()?.ok_or_else(|| Error::invalid_length(3, &self))?);
        }
        if table.has_job_details() {
            let details = parts.next_element()?.ok_or_else(|| Error::invalid_length(4, &self))?;
            add_job_parts(&mut table, details, |job| &mut job.details);
        }
        if table.has_job_timelines() {
            let timelines = parts.next_element()?.ok_or_else(|| Error::invalid_length(5, &self))?;
            add_job_parts(&mut table, timelines, |job| &mut job.timeline);
        }
        if table.has_epochs() {
            (table.skipped, table.is_closed) =
                parts.next_element()?.ok_or_else(|| Error::invalid_length(6, &self))?;
        }
        Ok(table)
    }
}

/// Returns one part of each job that has it.
fn job_parts<'a, T>(
    jobs: &'a Jobs,
    part: fn(&'a Jobs, &LockName) -> Option<&'a T>,
) -> BTreeMap<&'a LockName, &'a T> {
    jobs.locks().filter_map(|lock| Some((lock, part(jobs, lock)?))).collect()
}

fn add_job_parts<T>(
    table: &mut LockTable,
    parts: BTreeMap<LockName, T>,
    field: fn(&mut Job) -> &mut Option<T>,
) {
    let jobs = Arc::make_mut(&mut table.jobs);
    for (lock, part) in parts {
        *field(jobs.entry(&lock)) = Some(part);
    }
}
