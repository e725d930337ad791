//! Reads the history of real processes. `server/src/node/trace.rs` writes their entries, and `tests/suites/chaos` their calls.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Duration;

use palisade_core::command::Envelope;
use palisade_core::ids::LogIndex;
use palisade_core::table::LockTable;
use palisade_raft::codec::log::decode_command;

use super::History;

impl History {
    /// Reads `calls.jsonl` and all files `*.trace` in a folder.
    pub fn read(folder: &Path) -> Result<Self, Box<dyn Error>> {
        let mut log: BTreeMap<LogIndex, Vec<(String, Duration, Envelope)>> = BTreeMap::new();
        for file in fs::read_dir(folder)? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == "trace") {
                let bytes = fs::read(&path)?;
                let mut rest = bytes.as_slice();
                while let Some((index, at, command)) = next_entry(&mut rest) {
                    log.entry(index).or_default().push((
                        path.display().to_string(),
                        at,
                        decode_command(command)?,
                    ));
                }
            }
        }
        if log.is_empty() {
            return Err("no trace has an entry; run debug builds with PALISADE_TEST_TRACE".into());
        }
        // A trace has no results, so this computes them again. The nodes compare the hashes of their own tables.
        let (mut history, mut table) = (Self::read_calls(folder)?, LockTable::new());
        for (index, copies) in log {
            let applied = table.apply(index, &copies[0].2);
            for (node, at, envelope) in copies {
                history.applied(&node, at, index, &envelope, &applied);
            }
        }
        Ok(history)
    }

    /// Reads only `calls.jsonl` in a folder.
    pub fn read_calls(folder: &Path) -> Result<Self, Box<dyn Error>> {
        let mut history = Self::new(1.0);
        for (number, line) in (1..).zip(fs::read_to_string(folder.join("calls.jsonl"))?.lines()) {
            history.called(serde_json::from_str(line).map_err(|why| format!("calls.jsonl:{number}: {why}"))?);
        }
        Ok(history)
    }
}

/// Returns `None` at the end, and for a last entry that a kill has cut off.
fn next_entry<'a>(rest: &mut &'a [u8]) -> Option<(LogIndex, Duration, &'a [u8])> {
    let mut number = || Some(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?));
    let (index, nanoseconds, length) = (number()?, number()?, number()?);
    Some((
        LogIndex(index),
        Duration::from_nanos(nanoseconds),
        rest.split_off(..usize::try_from(length).ok()?)?,
    ))
}
