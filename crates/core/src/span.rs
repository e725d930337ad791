//! How long the waits and holds lasted that a log entry has ended. The server's metrics use this.

use std::time::Duration;

use crate::ids::WallTime;
use crate::reply::EndReason;

/// A wait or a hold that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub kind: SpanKind,
    /// The time between two log entries, by the wall clocks of the leaders that proposed them. Zero if the later entry has the
    /// earlier time.
    pub length: Duration,
}

/// What a [`Span`] measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// An acquisition was queued, and then granted.
    GrantedWait,
    /// An acquisition was queued, and left its queues for this reason.
    FailedWait(EndReason),
    /// One slot was held.
    Hold,
}

impl Span {
    pub(crate) fn new(kind: SpanKind, began: WallTime, ended: WallTime) -> Self {
        Self { kind, length: Duration::from_micros(ended.0.saturating_sub(began.0)) }
    }
}
