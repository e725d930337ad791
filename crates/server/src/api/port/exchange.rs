//! Counts the bytes that a request and its response keep in memory, and closes connections that keep too many.
//!
//! The bytes also count against the caller's share of the node's memory (`limits/principal_shares.rs`). All strangers (callers
//! that haven't authenticated) have one share together. A *trusted* connection has presented a valid credential, so it is exempt
//! from the limits for strangers.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use palisade_host::ConnectionControl;
use parking_lot::Mutex;

use crate::limits::principal_shares::{Buffered, Counted, Permit, Share};

/// Maximum bytes of unfinished requests and unread responses on one connection.
const CONNECTION_BYTES_MAX: usize = 16 << 20;
/// A connection may buffer this many bytes even if its principal has used up its share of the memory. So small calls still work.
const CONNECTION_BYTES_MIN: usize = 32 << 10;
/// The approximate memory of an open request. It is counted for strangers, whose number of calls has no other limit.
const REQUEST_BYTES: usize = 8 << 10;

/// One request and its response.
pub(super) struct Exchange {
    pub(super) connection: Arc<ConnectionControl>,
    /// The kind of the request, which selects the limit that it counts against.
    pub(super) counted: Counted,
    /// The share of all strangers. The bytes count against it until `permit` is set.
    strangers: Arc<Share>,
    /// Counts this request against its principal's share. Empty while the caller is a stranger.
    permit: OnceLock<Permit>,
    /// The charge of [`REQUEST_BYTES`] for a stranger's request. `None` for an authenticated request.
    overhead: Mutex<Option<Charge>>,
}

impl Exchange {
    pub(super) fn new(
        connection: Arc<ConnectionControl>,
        counted: Counted,
        strangers: Arc<Share>,
    ) -> Arc<Self> {
        Arc::new(Self { connection, counted, strangers, permit: OnceLock::new(), overhead: Mutex::default() })
    }

    pub(super) fn set_permit(&self, permit: Permit) {
        let _ = self.permit.set(permit);
    }

    /// Charges `REQUEST_BYTES` once if the caller is a stranger. Call it only after the API has tried to authenticate the
    /// request, because until then every caller looks like a stranger.
    pub(super) fn count_stranger(&self) {
        if self.permit.get().is_none() {
            self.overhead.lock().get_or_insert_with(|| self.charge(REQUEST_BYTES));
        }
    }

    /// Lets the server keep reading the body of an authenticated request on a connection that is no longer trusted. That happens
    /// if the connection also carried another credential, which was revoked. The server reads only 32 KiB per request from
    /// such a connection, and `note_request` resets that count.
    pub(super) fn keep_reading(&self) {
        if self.permit.get().is_some() && !self.connection.is_trusted() {
            self.connection.note_request();
        }
    }

    fn share(&self) -> &Arc<Share> {
        self.permit.get().map_or(&self.strangers, |permit| &permit.share)
    }

    /// Counts `bytes` until the returned `Charge` is dropped. Closes the connection if it already buffers too much, or if it
    /// would buffer more than `CONNECTION_BYTES_MIN` while the caller's share is used up.
    pub(super) fn charge(&self, bytes: usize) -> Charge {
        let before = self.connection.buffered_bytes.load(Relaxed);
        let is_large = before + bytes > CONNECTION_BYTES_MIN;
        // An unauthenticated request on a trusted connection counts against the share of all strangers. Anybody can fill that
        // share, so this must not close the connection of an authenticated client.
        let may_close = || self.permit.get().is_some() || !self.connection.is_trusted();
        if before > CONNECTION_BYTES_MAX || (is_large && self.share().is_buffer_full() && may_close()) {
            self.connection.close();
        }
        self.count(bytes)
    }

    /// Like `charge`, but never closes the connection.
    fn count(&self, bytes: usize) -> Charge {
        let mut buffered = Buffered::new(self.share().clone());
        buffered.add(bytes);
        self.connection.buffered_bytes.fetch_add(bytes, Relaxed);
        Charge { buffered, connection: self.connection.clone() }
    }

    /// Returns a body whose bytes count until they are written to the socket.
    pub(super) fn count_response(self: Arc<Self>, body: Body) -> Body {
        self.count_stranger();
        Body::new(ResponseBody { body, exchange: self })
    }
}

/// Bytes that count against a connection and a share.
pub(super) struct Charge {
    buffered: Buffered,
    connection: Arc<ConnectionControl>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.connection.buffered_bytes.fetch_sub(self.buffered.bytes(), Relaxed);
    }
}

/// A part of a response. The transport drops it after it has written the last byte.
struct Chunk {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

struct ResponseBody {
    body: Body,
    exchange: Arc<Exchange>,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, exchange } = self.get_mut();
        let count = |bytes: Bytes| {
            // Don't close the connection because of a session stream. Such a stream has its own queue, which ends the stream if
            // the client reads too slowly (`stream/queue.rs`).
            let is_stream = exchange.counted == Counted::Stream;
            let charge = if is_stream { exchange.count(bytes.len()) } else { exchange.charge(bytes.len()) };
            Bytes::from_owner(Chunk { bytes, _charge: charge })
        };
        Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
