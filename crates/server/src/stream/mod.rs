//! Handles the streams of this node's clients. [`Router`] sends their frames (batches of requests) to the leader, and
//! [`ClientQueue`] collects the responses.
//!
//! If this node leads, it handles the frames itself. Otherwise it forwards the frames of all its clients to the leader on one
//! gRPC stream, the *relay* (`relay/`).

mod edge;
mod intake;
pub(crate) mod io_threads;
mod queue;
mod router;

pub(crate) use edge::EdgeStream;
pub(crate) use intake::Intake;
pub(crate) use queue::{ClientQueue, FRAME_BYTES, Frames, LARGE_BYTES, refuse_without_room};
pub(crate) use router::{Route, Router};

/// Returns how many requests a client may send before it waits for a response. They may all be in one frame, so a client that
/// keeps to this number breaks neither limit.
pub(crate) fn window(limits: &crate::config::ApiLimits) -> u32 {
    limits.stream_requests_max.min(u32::try_from(limits.frame_requests_max).unwrap_or(u32::MAX))
}
