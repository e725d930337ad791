//! Encodes snapshots: `[version][length of the metadata u32][metadata][lock table]`. This format has no checksum,
//! because the snapshot store and the messages between nodes add their own.

use std::io::{self, BufWriter, Write};

use bytes::Buf;
use palisade_core::table::LockTable;
use serde::{Deserialize, Serialize};

use super::log::EncodedMembership;
use super::{DecodeError, decode_body, get_u32, options, strip_version};
use crate::engine::LogPoint;
use crate::types::{SnapshotMeta, StoredMembership};

const ITEM: &str = "a snapshot";
/// Size of the write buffer.
const BUFFER_BYTES: usize = 16 << 10;

/// Which entries the snapshot covers, and the members of the cluster.
#[derive(Serialize, Deserialize)]
struct Metadata {
    /// The last entry that the snapshot covers.
    last: Option<LogPoint>,
    /// The entry with the last change of the members.
    members_at: Option<LogPoint>,
    members: EncodedMembership,
}

/// Writes a snapshot in small pieces. This is slow for large tables, so don't call it in asynchronous code.
pub(crate) fn write_snapshot(meta: &SnapshotMeta, table: &LockTable, to: &mut dyn Write) -> io::Result<()> {
    use bincode::Options;
    let metadata = Metadata {
        last: meta.last_log_id.map(LogPoint::from),
        members_at: meta.last_membership.log_id().map(LogPoint::from),
        members: EncodedMembership::from(meta.last_membership.membership()),
    };
    let encoder = bincode::DefaultOptions::new().with_fixint_encoding();
    // The four zeros are a placeholder for the length of the metadata.
    let mut bytes = vec![table.header().version.0, 0, 0, 0, 0];
    encoder.serialize_into(&mut bytes, &metadata).map_err(io::Error::other)?;
    let len = (bytes.len() - 5) as u32;
    bytes[1..5].copy_from_slice(&len.to_le_bytes());
    // bincode writes each field separately, so these small writes need a buffer.
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
    to.write_all(&bytes)?;
    let encoder = bincode::DefaultOptions::new().with_fixint_encoding();
    encoder.serialize_into(&mut to, table).map_err(io::Error::other)?;
    to.flush()
}

/// Decodes only the metadata.
pub(crate) fn decode_snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, DecodeError> {
    split(bytes).map(|(meta, _)| meta)
}

/// Decodes a whole snapshot. This is slow for large tables.
pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<(SnapshotMeta, LockTable), DecodeError> {
    let (meta, body) = split(bytes)?;
    Ok((meta, decode_body(body, ITEM)?))
}

/// Decodes the metadata, and returns it with the bytes of the lock table, which are still encoded.
fn split(bytes: &[u8]) -> Result<(SnapshotMeta, &[u8]), DecodeError> {
    use bincode::Options;
    let mut body = strip_version(bytes, ITEM)?;
    let len = get_u32(&mut body, ITEM)? as usize;
    if len > body.remaining() {
        return Err(DecodeError::damaged(ITEM, "it ends early"));
    }
    let (metadata, table) = body.split_at(len);
    let metadata: Metadata =
        options(len).deserialize(metadata).map_err(|why| DecodeError::damaged(ITEM, why))?;
    let membership =
        StoredMembership::new(metadata.members_at.map(Into::into), metadata.members.into_membership()?);
    Ok((SnapshotMeta { last_log_id: metadata.last.map(Into::into), last_membership: membership }, table))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn a_truncated_snapshot_is_rejected() {
        let meta =
            SnapshotMeta { last_log_id: Some(log_id(3, 9)), last_membership: StoredMembership::default() };
        let mut bytes = Vec::new();
        write_snapshot(&meta, &LockTable::new(), &mut bytes).expect("writing to memory works");
        assert_eq!(decode_snapshot_meta(&bytes), Ok(meta.clone()));
        assert_eq!(decode_snapshot(&bytes), Ok((meta, LockTable::new())));
        for len in 0..bytes.len() {
            assert!(decode_snapshot(&bytes[..len]).is_err(), "{len} bytes");
        }
    }
}
