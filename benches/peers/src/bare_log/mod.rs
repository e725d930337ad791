//! The *bare log*: a replicated log with three nodes that does only the work that it can't avoid. On the command line and
//! in the results, this backend is called `floor`. That name has nothing to do with token floors.
//!
//! It shows how fast a lock service could be on this machine. It is **not a lock service** itself, because it has no
//! elections and no snapshots. The leader is fixed.
//!
//! Each acquire and each release is one log entry. The leader writes and syncs a batch of entries, and sends it to both
//! followers, which do the same. When two of the three nodes have the batch, the leader applies it and responds to the
//! clients.

mod client;
mod log;
mod node;

pub(crate) use client::BareLog;
pub(crate) use node::run as run_node;

/// Size of a request: the ID is at byte 0, the operation at 8, the holder (or the lease of a keepalive) at 16, the token at
/// 24, and the hash of the lock name at 32. The last 16 bytes are unused.
const REQUEST_BYTES: usize = 64;
/// Size of a response: the ID of the request is at byte 0, the status at 8 (0 means success), and the token at 16.
const RESPONSE_BYTES: usize = 24;

// The operations of a request.
const ACQUIRE: u8 = 1;
const RELEASE: u8 = 2;
const KEEPALIVE: u8 = 3;
/// Asks whether a token is still current. The leader responds from its memory.
const CHECK: u8 = 4;

type Request = [u8; REQUEST_BYTES];
type Response = [u8; RESPONSE_BYTES];

/// Reads the 8 bytes at the position `at` as a little-endian number.
fn read_u64(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Encodes a response.
fn response(id: u64, status: u64, token: u64) -> Response {
    let mut response = [0; RESPONSE_BYTES];
    response[..8].copy_from_slice(&id.to_le_bytes());
    response[8..16].copy_from_slice(&status.to_le_bytes());
    response[16..].copy_from_slice(&token.to_le_bytes());
    response
}
