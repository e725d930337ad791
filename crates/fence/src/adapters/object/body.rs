//! The body of a fenced object: a line with the version and the high-water marks, then the data.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::adapters::marks::Marks;

const VERSION: &str = "palisade-object 1 ";
/// Maximum length of the first line. It is enough for several thousand high-water marks.
const HEADER_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Body {
    /// The number of writes so far. It makes each write change the content, and so the ETag, even if the data stays the same.
    pub(super) writes: u64,
    /// A random number that identifies the last write, or 0 if its writer set none. A writer whose response was lost uses it to
    /// recognize its own write. It is below 2^53, so that all JSON parsers read it exactly.
    #[serde(default)]
    pub(super) write_id: u64,
    pub(super) marks: Marks,
    #[serde(skip)]
    pub(super) data: Bytes,
}

impl Body {
    pub(super) fn encode(&self) -> Result<Bytes, serde_json::Error> {
        let header = serde_json::to_string(self)?;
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
