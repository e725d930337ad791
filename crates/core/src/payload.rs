//! Metadata and checkpoints: data that a holder stores in the cluster. Palisade doesn't interpret it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::Principal;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::token::Token;

/// Up to 4 KiB of data (docs/internals/spec.md, section 4). Empty data is stored as `None`, which needs no allocation.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Payload(Option<Arc<[u8]>>);

/// A checkpoint that a holder saved for the next one.
///
/// It stays until a holder replaces or deletes it. So if a holder crashes before it saves its own checkpoint, the
/// previous one remains. At its limit for the number or the total size of checkpoints, the cluster refuses new ones.
/// Below cluster version 3, it can drop the oldest instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The token of the holder that saved it.
    pub token: Token,
    /// Invariant: never empty, because an empty checkpoint is deleted.
    pub data: Payload,
    /// The principal that saved it. The checkpoint counts toward this principal's limits.
    pub owner: Principal,
}

/// The data is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data must have at most {PAYLOAD_BYTES_MAX} bytes, but has {bytes}; store it elsewhere and save a reference here"
)]
pub struct PayloadTooLong {
    pub bytes: usize,
}

impl Payload {
    pub fn new(bytes: &[u8]) -> Result<Self, PayloadTooLong> {
        match bytes.len() {
            0 => Ok(Self(None)),
            length if length > PAYLOAD_BYTES_MAX => Err(PayloadTooLong { bytes: length }),
            _ => Ok(Self(Some(bytes.into()))),
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Returns the number of bytes.
    pub fn size(&self) -> u64 {
        self.as_bytes().len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({:?})", self.as_bytes().escape_ascii().to_string())
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_bytes().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Vec::<u8>::deserialize(deserializer)?;
        Self::new(&bytes).map_err(serde::de::Error::custom)
    }
}
