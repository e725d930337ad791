//! Reads a follower's responses to log entries, and notices when they stop.

use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::errors::{NetworkError, Unreachable};
use palisade_proto::raft::v1::Body;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use super::append_pacing::PendingRequests;
use super::clocks::PeerClocks;
use crate::codec::peer::decode_message;
use crate::types::{AppendResult, RpcError};

/// The results of the requests on one stream.
pub(super) struct AppendResults {
    pub(super) inbound: Streaming<Body>,
    pub(super) target: u64,
    pub(super) clocks: Arc<PeerClocks>,
    pub(super) pending: PendingRequests,
    /// How long the follower may send no response while a request is pending.
    pub(super) stalled: Duration,
    /// The error to return after that time.
    pub(super) timed_out: RpcError,
    /// The first entry that the follower hasn't confirmed.
    pub(super) first_needed: u64,
    /// See `Compaction::first_offered`.
    pub(super) first_offered: watch::Receiver<u64>,
    /// Dropping this sender ends the outgoing stream of requests. A task of the connection polls that stream, so it
    /// would otherwise outlive this value.
    pub(super) _keep_sending: oneshot::Sender<()>,
}

impl AppendResults {
    /// Returns the next result, or `None` if the follower has answered all requests and closed the stream. A follower that holds
    /// back a purge gets an error, after which openraft sends it a snapshot.
    pub(super) async fn next(&mut self) -> Option<Result<AppendResult, RpcError>> {
        self.first_needed = self.first_needed.max(self.pending.confirmed().next_index());
        let overtaken = overtaken(self.first_offered.clone(), self.first_needed);
        tokio::select! {
            biased;
            error = overtaken => Some(Err(error)),
            result = self.receive() => result,
        }
    }

    /// The time for a response counts from the one before at the earliest. On a slow link, a request first waits behind the
    /// others, and would otherwise be sent again and again.
    async fn receive(&mut self) -> Option<Result<AppendResult, RpcError>> {
        let began = Instant::now();
        let deadline = |sent: Instant| sent.max(began) + self.stalled;
        loop {
            let until = deadline(self.pending.oldest().unwrap_or_else(Instant::now));
            match timeout_at(until, self.inbound.message()).await {
                Ok(Ok(Some(response))) => {
                    self.pending.completed();
                    self.clocks.record(self.target, &response);
                    return Some(decode_result(&response));
                }
                Ok(Ok(None)) if self.pending.oldest().is_none() => return None,
                Ok(Ok(None)) => {
                    return Some(Err(Unreachable::from_string("the peer closed the stream").into()));
                }
                Ok(Err(status)) => return Some(Err(Unreachable::from_string(status.message()).into())),
                Err(_) if self.pending.oldest().is_some_and(|sent| deadline(sent) <= Instant::now()) => {
                    return Some(Err(self.timed_out.clone()));
                }
                // No request is pending, or the oldest one was sent during this wait and still has time. Wait again.
                Err(_) => {}
            }
        }
    }
}

/// Returns when the leader no longer offers the entry that a follower needs next.
pub(super) async fn overtaken(mut first_offered: watch::Receiver<u64>, first_needed: u64) -> RpcError {
    // The channel closes only when the replica stops.
    let _ = first_offered.wait_for(|offered| *offered > first_needed).await;
    Unreachable::from_string("the peer needs entries that must be purged").into()
}

pub(super) fn decode_result(response: &Body) -> Result<AppendResult, RpcError> {
    decode_message(&response.body, "the response to an append").map_err(|why| NetworkError::new(&why).into())
}
