//! The limits that an admin can set for each node. The lock table's limits are in `palisade_core::limits`.

use std::time::Duration;

/// Limits for the clients of this node. Each node has its own; [`ServerConfig::limits`](super::ServerConfig::limits) are those of
/// the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiLimits {
    /// Unanswered requests on one stream. Acquire requests that wait in a queue don't count. The node sends this limit to
    /// the client.
    pub stream_requests_max: u32,
    /// Open client streams. Unary calls in progress count as well.
    pub streams_max: usize,
    /// Unary calls in progress, including those that wait for a lock. Unary keepalives have a separate limit of the same size.
    pub calls_max: usize,
    /// Size of a gRPC message from a client, in bytes.
    pub message_bytes_max: usize,
    /// Requests in one frame, which is one message of a client stream.
    pub frame_requests_max: usize,
    /// Sequencers in one `Check` request.
    pub check_items_max: usize,
    /// Requests with uncached sequencers that are queued or being verified. With `None`, the number depends on their size.
    pub verifications_max: Option<usize>,
    /// Size of an HTTP body, in bytes.
    pub body_bytes_max: usize,
    /// Connections to the client port. The node lowers this limit if the process can't open enough files.
    pub connections_max: usize,
    /// Requests per second from one client address. 0 means no limit.
    pub client_requests_per_second: u32,
    /// Reports of rejected writes per second from one client address. 0 means no limit.
    pub reports_per_second: u32,
}

impl Default for ApiLimits {
    fn default() -> Self {
        Self {
            stream_requests_max: 4_096,
            streams_max: 15_000,
            calls_max: 4_096,
            message_bytes_max: 1 << 20,
            frame_requests_max: 4_096,
            check_items_max: 256,
            verifications_max: None,
            body_bytes_max: 256 << 10,
            connections_max: 30_000,
            client_requests_per_second: 0,
            reports_per_second: 20,
        }
    }
}

/// Limits for the watches of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLimits {
    /// Maximum number of watches and floor watches.
    pub streams_max: usize,
    /// Maximum number of events in the event log. A watch that resumes from an older position gets a snapshot instead.
    pub history_max: usize,
    /// Maximum number of events that wait for one watcher. If there are more, its stream ends.
    pub buffer_max: usize,
    /// If this node hasn't applied the requested position yet, it waits at most this long.
    pub behind_wait: Duration,
    /// Maximum number of watches that send the current state of their locks (a snapshot) at the same time. Each one keeps an old
    /// state of the table in memory.
    pub snapshots_max: usize,
}

impl Default for WatchLimits {
    fn default() -> Self {
        Self {
            streams_max: 1_000,
            history_max: 16_384,
            buffer_max: 8_192,
            behind_wait: Duration::from_secs(2),
            snapshots_max: 4,
        }
    }
}

/// Limits for reported rejections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RejectionLimits {
    /// If one resource rejects one stale holder this often within 10 s, it is a rejection storm.
    pub storm_rejections: u64,
}

impl Default for RejectionLimits {
    fn default() -> Self {
        Self { storm_rejections: 10 }
    }
}
