//! Lets a debug build write each applied entry to the file in `PALISADE_TEST_TRACE`. The log itself is purged, so tests of real
//! processes need this copy to check their history. Release builds ignore the variable.
//!
//! An entry is stored as `[index u64][nanoseconds u64][length u64][command]`, with little-endian numbers.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use palisade_core::command::Envelope;
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_host::SharedClock;
use palisade_raft::Observer;
use palisade_raft::codec::log::encode_command;

use super::error::NodeError;

struct Trace {
    file: File,
    clock: SharedClock,
}

/// Returns the observer that writes the file, or `None` if no test has asked for it.
pub(crate) fn open(clock: &SharedClock) -> Result<Option<Box<dyn Observer>>, NodeError> {
    let Some(path) = std::env::var_os("PALISADE_TEST_TRACE").filter(|_| cfg!(debug_assertions)) else {
        return Ok(None);
    };
    let file = File::options().create(true).append(true).open(&path);
    let file = file.map_err(|source| NodeError::Io { path: PathBuf::from(path), source })?;
    Ok(Some(Box::new(Trace { file, clock: clock.clone() })))
}

impl Observer for Trace {
    fn applied(&mut self, at: EntryMeta, envelope: &Envelope, _: &Applied, _: &LockTable) {
        let command = encode_command(envelope);
        let head = [at.index.0, self.clock.now().as_nanos(), command.len() as u64].map(u64::to_le_bytes);
        // A buffer would be lost when the test kills the node.
        if let Err(error) = self.file.write_all(&[head.as_flattened(), &command].concat()) {
            tracing::error!(%error, "could not write to the file in PALISADE_TEST_TRACE");
        }
    }

    fn installed(&mut self, _: &LockTable) {}
}
