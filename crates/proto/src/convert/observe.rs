//! Describes the holder of a lock for `observe_holders`.

use palisade_core::ids::{AcquisitionId, LockName, Slot};
use palisade_core::table::LockTable;
use palisade_core::token::Token;

use super::common;
use crate::v1;

/// The version of a lock that nobody holds.
const FREE: &str = "free";

/// Returns the state of a lock, unless it still has the version `known`.
pub fn change(table: &LockTable, lock: &LockName, known: &str) -> Option<v1::HolderChange> {
    let Some((id, token)) = first_holder(table, lock) else {
        let free = || v1::HolderChange { lock: lock.to_string(), version: FREE.to_owned(), holder: None };
        return (known != FREE).then(free);
    };
    let session = table.session(id.session)?;
    // A hold in the compact form has no metadata.
    let acquisition = session.acquisitions.get_full(id.number);
    let revision = acquisition.map_or(0, |acquisition| acquisition.metadata_revision);
    let version = format!("{}.{}.{}.{revision}", token.get(), id.session.0, id.number.0);
    if version == known {
        return None;
    }
    let metadata = acquisition.map(|acquisition| common::metadata(&acquisition.options.metadata));
    let client = session.client.as_str().to_owned();
    let holder = v1::CurrentHolder { token: token.get(), client, metadata: metadata.unwrap_or_default() };
    Some(v1::HolderChange { lock: lock.to_string(), version, holder: Some(holder) })
}

/// Only slot 0 counts, because tokens rise only within one slot.
fn first_holder(table: &LockTable, lock: &LockName) -> Option<(AcquisitionId, Token)> {
    let tenure = table.lock(lock)?.slots.get(&Slot(0))?.tenure()?;
    Some((*tenure.holders.first_key_value()?.0, tenure.token))
}
