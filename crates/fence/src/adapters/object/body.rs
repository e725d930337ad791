//! The body of a fenced object: a line with the version and the high-water marks, then the data.
//!
//! The marks include one entry that belongs to no lock. Its name lists the IDs of the last writes, so that a writer can find its own
//! after a lost response. A new field would be clearer, but released programs refuse unknown fields, and keep all marks.

use std::hash::{BuildHasher, RandomState};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use palisade_core::ids::{ClusterId, LockName, Slot};
use palisade_core::token::Token;
use serde::{Deserialize, Serialize};

use crate::adapters::marks::Marks;
use crate::admit::{HighWaterMark, MarkKey};

const VERSION: &str = "palisade-object 1 ";
/// Maximum length of the first line. It is enough for several thousand high-water marks.
const HEADER_BYTES_MAX: usize = 1 << 20;
/// The entry with the last write IDs has this cluster and slot. No semaphore has that many slots.
const NO_CLUSTER: ClusterId = ClusterId([0; 16]);
const NO_SLOT: Slot = Slot(u32::MAX);
/// An ID has 6 bytes, which are 8 characters in base64url. So 64 IDs fill a lock name.
const ID_CHARS: usize = 8;
pub(super) const IDS_MAX: usize = 64;

/// What an object shows about an earlier attempt to write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    NotDone,
    /// So many writes have followed that the object would no longer list this one.
    Forgotten,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Body {
    /// The number of writes so far. It makes each write change the content, and so the ETag, even if the data stays the same.
    pub(super) writes: u64,
    /// A random number that identifies the last write, or 0 if its writer set none. It is below 2^53, so that all JSON parsers read
    /// it exactly.
    #[serde(default)]
    pub(super) write_id: u64,
    pub(super) marks: Marks,
    #[serde(skip)]
    pub(super) data: Bytes,
}

impl Body {
    /// Makes this body the next version of the object, with a new ID. If one of the `confirmed` IDs is listed, the new one replaces
    /// it, because its writer no longer looks for it. So a single busy writer doesn't push the IDs of others out.
    pub(super) fn count_write(&mut self, confirmed: &[u64]) {
        self.writes = self.writes.saturating_add(1);
        self.write_id = RandomState::new().hash_one(self.writes) >> 16;
        let confirmed: Vec<String> = confirmed.iter().copied().map(encode_id).collect();
        let mut ids = self.ids();
        if let Some(position) = ids.iter().position(|id| confirmed.contains(id)) {
            ids.remove(position);
        }
        ids.insert(0, encode_id(self.write_id));
        ids.truncate(IDS_MAX);
        self.marks.remove(NO_CLUSTER, NO_SLOT);
        if let (Ok(lock), Some(mark)) = (LockName::new(&ids.concat()), Token::new(1)) {
            self.marks.insert(MarkKey { cluster: NO_CLUSTER, lock, slot: NO_SLOT }, HighWaterMark(mark));
        }
    }

    /// Returns whether `attempt` has been a version of this object.
    pub(super) fn outcome_of(&self, attempt: &Self) -> Outcome {
        let (ids, attempted) = (self.ids(), attempt.ids());
        if ids.contains(&encode_id(attempt.write_id)) {
            return Outcome::Done;
        }
        // The list never shrinks, and drops its oldest ID when it is full.
        let has_dropped_none = ids.len() < IDS_MAX;
        let has_older = attempted.iter().any(|older| ids.contains(older));
        let is_recent = self.writes.saturating_sub(attempt.writes) < IDS_MAX as u64;
        if has_dropped_none || has_older || is_recent { Outcome::NotDone } else { Outcome::Forgotten }
    }

    /// Returns the listed IDs, the newest first.
    fn ids(&self) -> Vec<String> {
        let name =
            self.marks.lock_of(NO_CLUSTER, NO_SLOT).map(LockName::as_str).filter(|name| name.is_ascii());
        let (ids, _) = name.unwrap_or_default().as_bytes().as_chunks::<ID_CHARS>();
        ids.iter().map(|id| String::from_utf8_lossy(id).into()).collect()
    }

    /// Fails if `decode` couldn't read the result.
    pub(super) fn encode(&self) -> Result<Bytes, String> {
        let header = serde_json::to_string(self).map_err(|error| error.to_string())?;
        if VERSION.len() + header.len() >= HEADER_BYTES_MAX {
            return Err(format!("its high-water marks would need more than {HEADER_BYTES_MAX} bytes"));
        }
        Ok([VERSION.as_bytes(), header.as_bytes(), b"\n", &self.data].concat().into())
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, String> {
        let end = bytes.iter().take(HEADER_BYTES_MAX).position(|byte| *byte == b'\n');
        let end = end.ok_or("its first line is incomplete")?;
        let line = std::str::from_utf8(&bytes[..end]).map_err(|_| "its first line is not text")?;
        let header = line.strip_prefix(VERSION).ok_or("it has an unknown format or version")?;
        let body: Self = serde_json::from_str(header).map_err(|error| error.to_string())?;
        Ok(Self { data: bytes.slice(end + 1..), ..body })
    }
}

fn encode_id(id: u64) -> String {
    URL_SAFE_NO_PAD.encode(&id.to_be_bytes()[2..])
}
