//! Requests of a holder about its own hold: metadata, checkpoints and progress reports.
//!
//! The client may send each of these requests several times, for example after a lost connection. So each request has the token
//! of the hold and a number that this process counts up (`revision` or `report`). The cluster ignores a request unless its
//! number is higher than the last one, so a repeated or delayed request can't overwrite a newer value.
//!
//! The field `key` (the session key) stays empty, because the client has already sent the key on this stream.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use palisade_core::reply::PreviousHolder;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::connection::wire;
use crate::driver::TimedResponse;
use crate::error::{CallError, HoldError};
use crate::holding::guard::LockGuard;

/// Time between two attempts to save the result of finished work.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

impl LockGuard {
    /// Returns the previous holder of the slot, and how its hold ended. `None` if the cluster doesn't remember it.
    pub fn previous(&self) -> Option<&PreviousHolder> {
        self.held.previous.as_deref()
    }

    /// Returns the text that an earlier holder saved with [`LockGuard::save_checkpoint`].
    pub fn checkpoint(&self) -> Option<&str> {
        let previous = self.previous()?;
        // `checkpoint_token` is the token of the holder that saved the checkpoint. `None` means that there is no checkpoint.
        previous.checkpoint_token?;
        str::from_utf8(previous.checkpoint.as_bytes()).ok()
    }

    /// Replaces the text that others can read about this holder: up to 4 KiB.
    ///
    /// # Errors
    ///
    /// See [`HoldError`]. `NotHeld` if the lock was lost.
    pub async fn set_metadata(&self, metadata: &str) -> Result<(), HoldError> {
        let acquisition = &self.held.acquisition;
        let request = v1::SetMetadataRequest {
            key: String::new(),
            number: acquisition.id.number.0,
            token: self.held.token.get(),
            metadata: metadata.to_owned(),
            revision: next_number(&acquisition.metadata_revision),
        };
        match self.request(Op::SetMetadata(request)).await?.result {
            Ok(ResponseBody::SetMetadata(_)) => Ok(()),
            Ok(_) => Err(wire::unexpected().into()),
            Err(error) => Err(self.handle_error(error)),
        }
    }

    /// Saves a text for the next holder of this slot, for example how far the work got: up to 4 KiB. It replaces the
    /// previous checkpoint, and an empty text removes it.
    ///
    /// By default, the cluster keeps at most 10,000 checkpoints with 16 MiB in total, and refuses further ones with
    /// `LIMIT_REACHED`.
    ///
    /// # Errors
    ///
    /// See [`HoldError`]. `NotHeld` if the lock was lost.
    pub async fn save_checkpoint(&self, checkpoint: &str) -> Result<(), HoldError> {
        let held = &self.held;
        let request = v1::SetCheckpointRequest {
            key: String::new(),
            number: held.acquisition.id.number.0,
            token: held.token.get(),
            lock: held.lock.as_str().to_owned(),
            slot: held.slot.0,
            checkpoint: checkpoint.to_owned(),
            revision: next_number(&held.checkpoint_revision),
        };
        match self.request(Op::SetCheckpoint(request)).await?.result {
            Ok(ResponseBody::SetCheckpoint(_)) => Ok(()),
            Ok(_) => Err(wire::unexpected().into()),
            Err(error) => Err(self.handle_error(error)),
        }
    }

    /// Saves a checkpoint after the work has ended, and repeats that until the cluster responds. The local lease doesn't matter
    /// then, because the cluster checks the token. This is public only for `palisade lock`.
    #[doc(hidden)]
    pub async fn save_result(&self, checkpoint: &str) -> Result<(), HoldError> {
        self.held.acquisition.session.shared.outlast_lease();
        loop {
            match self.save_checkpoint(checkpoint).await {
                Err(HoldError::Unavailable { .. }) => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Reports that the work is making progress, for all slots of the acquisition. If the call succeeds, the progress timeout
    /// starts again, counted from the moment when the report was sent.
    ///
    /// # Errors
    ///
    /// See [`HoldError`]. `NotHeld` if the cluster has ended the hold, for example after a missed deadline.
    pub async fn report_progress(&self) -> Result<(), HoldError> {
        let acquisition = &self.held.acquisition;
        let message = v1::ReportProgressRequest {
            key: String::new(),
            number: acquisition.id.number.0,
            token: self.held.token.get(),
            report: next_number(&acquisition.progress_reports),
        };
        let response = self.request(Op::ReportProgress(message)).await?;
        match response.result {
            Ok(ResponseBody::ReportProgress(_)) => {
                // If the request was repeated, the leader may have restarted its timeout at the first attempt. The client
                // counts from that attempt too, so that its own timeout never ends later than the leader's.
                acquisition.deadlines.record_report(response.first_sent);
                Ok(())
            }
            Ok(_) => Err(wire::unexpected().into()),
            Err(error) => Err(self.handle_error(error)),
        }
    }

    async fn request(&self, message: Op) -> Result<TimedResponse, CallError> {
        let session = &self.held.acquisition.session;
        session.client.request(Some(session.shared.clone()), message).await
    }

    /// Converts an error of the cluster. If it says that the hold has ended, this also marks the guard as lost.
    fn handle_error(&self, error: v1::Error) -> HoldError {
        match wire::not_held(&error) {
            Some((ended, superseded_by)) => {
                self.held.end(ended);
                HoldError::NotHeld { ended, superseded_by }
            }
            None => HoldError::Refused { name: error.name, message: error.message },
        }
    }
}

/// Returns the next number of a counter. The first one is 1.
fn next_number(counter: &AtomicU64) -> u64 {
    counter.fetch_add(1, Ordering::AcqRel) + 1
}
