//! Encodes everything that is stored or sent between nodes.
//!
//! All data begins with a version byte, and a version that is newer than this program is rejected. Stored data also has
//! a checksum. Single values, such as a command, are encoded with bincode. A command is encoded only once: log entries
//! and messages copy its encoded bytes, and add their own header.
//!
//! A damaged version byte mustn't look like a newer release, so a file's header counts as newer only if its checksum matches. A
//! later format of segments or snapshot files must therefore keep the size of the header and the position of its checksum.
//!
//! Many functions have a parameter `item`. It names the data for error messages, for example "a vote".
//!
//! [`log`] encodes commands and log entries, `peer` and `wire` encode messages between nodes, and `snapshot` encodes the
//! whole lock table. `earlier` recognizes the format of the release 6f68d71.

pub(crate) mod earlier;
pub mod log;
pub(crate) mod peer;
#[doc(hidden)]
pub mod round_trip;
pub(crate) mod snapshot;
pub(crate) mod wire;

use bincode::Options;
use bytes::{Buf, Bytes};
use palisade_core::command::ClusterVersion;
use palisade_core::table::LockTable;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::version::{TooOld, newest_version};

/// The newest version that this program can read. It can read all earlier ones as well.
pub const VERSION: u8 = ClusterVersion::CURRENT.0;
/// The version byte of all data whose format doesn't depend on the cluster version.
///
/// Only two kinds of data can have another version byte. A lock table has the cluster version, and a command that sets
/// the cluster version has the version that it sets. A program that is too old for that version fails to decode this
/// table or command, and stops before it misreads anything. All other data stays readable for it. So nodes can be
/// downgraded until the cluster version is raised.
pub(crate) const FIRST_VERSION: u8 = 1;

/// The reason why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(
        "{item} has format version {found}, but this binary supports only versions up to {VERSION}; start a newer one"
    )]
    Newer { item: &'static str, found: u8 },
    #[error("{item} (format version {version}) is damaged: {why}")]
    Damaged {
        item: &'static str,
        /// The version byte, 0 if there is none.
        version: u8,
        why: String,
    },
    #[error("{item} can have at most {max} bytes, but has {bytes}")]
    TooLarge { item: &'static str, bytes: usize, max: usize },
}

impl DecodeError {
    /// Returns `Some` if decoding failed because this program is too old for the cluster version of the data.
    pub(crate) fn too_old(&self) -> Option<TooOld> {
        match self {
            Self::Newer { found, .. } => Some(TooOld { cluster: ClusterVersion(*found) }),
            Self::Damaged { .. } | Self::TooLarge { .. } => None,
        }
    }

    pub(crate) fn damaged(item: &'static str, why: impl ToString) -> Self {
        Self::Damaged { item, version: VERSION, why: why.to_string() }
    }
}

/// Returns the settings for decoding at most `limit` bytes. Without the limit, a damaged length could allocate too much
/// memory.
fn options(limit: usize) -> impl Options {
    bincode::DefaultOptions::new().with_fixint_encoding().with_limit(limit as u64).reject_trailing_bytes()
}

/// Encodes a version byte and `value`. This can't fail for the types of this crate and of `palisade-core`.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    encode_as(FIRST_VERSION, value)
}

/// Does the same as [`encode`], but with the given version byte.
#[allow(clippy::expect_used)]
pub(crate) fn encode_as(version: u8, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(version);
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .serialize_into(&mut bytes, value)
        .expect("writing to memory can't fail");
    bytes
}

/// Decodes the result of [`encode`]. Fails if it has more than `max` bytes.
pub(crate) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    item: &'static str,
    max: usize,
) -> Result<T, DecodeError> {
    if bytes.len() > max {
        return Err(DecodeError::TooLarge { item, bytes: bytes.len(), max });
    }
    decode_body(strip_version(bytes, item)?, item)
}

/// Decodes the bytes after the version byte.
pub(crate) fn decode_body<T: DeserializeOwned>(body: &[u8], item: &'static str) -> Result<T, DecodeError> {
    options(body.len()).deserialize(body).map_err(|why| DecodeError::damaged(item, why))
}

/// Checks the version byte and returns what follows it.
pub(crate) fn strip_version<'a>(bytes: &'a [u8], item: &'static str) -> Result<&'a [u8], DecodeError> {
    let damaged = |why: &str| Err(DecodeError::Damaged { item, version: 0, why: why.into() });
    match bytes.split_first() {
        None => damaged("it is empty"),
        Some((0, _)) => damaged("version 0 does not exist"),
        Some((&version, _)) if version == ClusterVersion::UNUSED.0 => Err(DecodeError::Damaged {
            item,
            version,
            why: "only the release 6f68d71 wrote this version".into(),
        }),
        Some((&found, _)) if found > newest_version().0 => Err(DecodeError::Newer { item, found }),
        Some((_, body)) => Ok(body),
    }
}

/// Encodes a lock table, for tests. Equal tables have equal bytes on all replicas. This is slow for large tables, so
/// replicas write snapshots in pieces instead.
pub fn encode_table(table: &LockTable) -> Bytes {
    encode_as(table.header().version.0, table).into()
}

/// Decodes the result of [`encode_table`].
pub fn decode_table(bytes: &[u8]) -> Result<LockTable, DecodeError> {
    const ITEM: &str = "a table";
    decode_body(strip_version(bytes, ITEM)?, ITEM)
}

/// Encodes a version byte, a checksum and `value`, for storage.
pub(crate) fn seal(value: &impl Serialize) -> Vec<u8> {
    let body = encode(value);
    let mut bytes = Vec::with_capacity(body.len() + 4);
    bytes.push(FIRST_VERSION);
    bytes.extend_from_slice(&crc32fast::hash(&body[1..]).to_le_bytes());
    bytes.extend_from_slice(&body[1..]);
    bytes
}

/// Decodes the result of [`seal`].
pub(crate) fn unseal<T: DeserializeOwned>(bytes: &[u8], item: &'static str) -> Result<T, DecodeError> {
    decode_body(strip_version_and_checksum(bytes, item)?, item)
}

/// Checks the version byte and the checksum, and returns what follows them.
pub(crate) fn strip_version_and_checksum<'a>(
    bytes: &'a [u8],
    item: &'static str,
) -> Result<&'a [u8], DecodeError> {
    let mut body = strip_version(bytes, item)?;
    let expected = get_u32(&mut body, item)?;
    if crc32fast::hash(body) != expected {
        return Err(DecodeError::damaged(item, "its checksum does not match"));
    }
    Ok(body)
}

pub(crate) fn get_u32(bytes: &mut impl Buf, item: &'static str) -> Result<u32, DecodeError> {
    bytes.try_get_u32_le().map_err(|_| DecodeError::damaged(item, "it ends early"))
}

pub(crate) fn get_u64(bytes: &mut impl Buf, item: &'static str) -> Result<u64, DecodeError> {
    bytes.try_get_u64_le().map_err(|_| DecodeError::damaged(item, "it ends early"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_value_with_a_changed_byte_is_rejected() {
        let bytes = seal(&(7_u64, "seven".to_owned()));
        assert_eq!(unseal::<(u64, String)>(&bytes, "a record"), Ok((7, "seven".into())));
        for at in 1..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(unseal::<(u64, String)>(&damaged, "a record").is_err(), "byte {at}");
        }
    }

    #[test]
    fn the_error_for_a_newer_version_names_it() {
        let mut bytes = encode(&7_u64);
        bytes[0] = VERSION + 1;
        let error = decode::<u64>(&bytes, "a vote", 100).expect_err("the version is too new");
        assert_eq!(error, DecodeError::Newer { item: "a vote", found: VERSION + 1 });
        assert_eq!(
            error.to_string(),
            "a vote has format version 9, but this binary supports only versions up to 8; start a newer one"
        );
    }

    #[test]
    fn oversized_empty_or_padded_input_is_rejected() {
        let mut bytes = encode(&7_u64);
        assert!(matches!(decode::<u64>(&bytes, "a vote", 8), Err(DecodeError::TooLarge { bytes: 9, .. })));
        bytes.push(0);
        assert!(matches!(decode::<u64>(&bytes, "a vote", 100), Err(DecodeError::Damaged { .. })));
        assert!(matches!(decode::<u64>(&[], "a vote", 100), Err(DecodeError::Damaged { version: 0, .. })));
    }

    #[test]
    fn a_huge_length_prefix_is_rejected() {
        let mut bytes = vec![FIRST_VERSION];
        bytes.extend_from_slice(&u64::MAX.to_le_bytes());
        assert!(decode::<Vec<u8>>(&bytes, "a list", 100).is_err());
    }
}
