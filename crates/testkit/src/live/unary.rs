//! Makes unary gRPC calls, as a client without streams does.

use palisade_proto::convert::error::error_of;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use tonic::Status;

use super::{Channel, POLL_INTERVAL, RawSession, eventually};

/// A session that makes unary calls to one node.
#[derive(Clone)]
pub struct Caller {
    service: LockServiceClient<Channel>,
    pub session: RawSession,
}

impl Caller {
    pub fn new(channel: Channel, session: &RawSession) -> Self {
        Self { service: LockServiceClient::new(channel), session: session.clone() }
    }

    fn key(&self) -> String {
        self.session.key.clone()
    }

    pub async fn acquire(&mut self, acquire: v1::AcquireRequest) -> Result<v1::Grant, Status> {
        Ok(self.service.acquire(v1::AcquireRequest { key: self.key(), ..acquire }).await?.into_inner())
    }

    /// Waits for a lock without a timeout. Repeats the request after transient errors, such as a missing leader.
    pub async fn wait_for(mut self, acquire: v1::AcquireRequest) -> Result<v1::Grant, Status> {
        loop {
            match self.acquire(acquire.clone()).await {
                Err(status) if is_transient(&status) => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }

    pub async fn release(&mut self, release: v1::ReleaseRequest) -> Result<v1::ReleaseResponse, Status> {
        Ok(self.service.release(v1::ReleaseRequest { key: self.key(), ..release }).await?.into_inner())
    }

    pub async fn set_metadata(&mut self, set: v1::SetMetadataRequest) -> Result<u64, Status> {
        let set = v1::SetMetadataRequest { key: self.key(), ..set };
        Ok(self.service.set_metadata(set).await?.into_inner().revision)
    }

    pub async fn set_checkpoint(&mut self, set: v1::SetCheckpointRequest) -> Result<u64, Status> {
        let set = v1::SetCheckpointRequest { key: self.key(), ..set };
        Ok(self.service.set_checkpoint(set).await?.into_inner().revision)
    }

    pub async fn report(&mut self, report: v1::ReportProgressRequest) -> Result<(), Status> {
        let report = v1::ReportProgressRequest { key: self.key(), ..report };
        self.service.report_progress(report).await.map(drop)
    }
}

/// Returns the name of a call's error, such as `NOT_LEADER`, or an empty string if it has none.
pub fn status_name(status: &Status) -> String {
    error_of(status).map(|error| error.name).unwrap_or_default()
}

/// Returns whether the same call can succeed later. An error without a name comes from the connection.
pub(super) fn is_transient(status: &Status) -> bool {
    ["", "NOT_LEADER", "NO_QUORUM", "OUTCOME_UNKNOWN", "OVERLOADED"].contains(&status_name(status).as_str())
}

/// Repeats a call after transient errors, such as a missing leader. `what` describes the call if the test times out.
pub async fn insist<T>(what: &str, mut call: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
    eventually(what, async || match call().await {
        Err(status) if is_transient(&status) => None,
        result => Some(result),
    })
    .await
}
