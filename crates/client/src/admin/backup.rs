//! Reads and restores the lines of a backup (`docs/operate/backup.md`). All calls need the right `admin`.

use palisade_proto::v1;

use crate::client::Client;
use crate::connection::wire::call;
use crate::error::CallError;

impl Client {
    /// Returns a page of a backup. `cursor` is empty for the first page, and otherwise the field `next` of the previous
    /// response.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn backup(&self, cursor: &str) -> Result<v1::BackupResponse, CallError> {
        call!(self, Backup, v1::BackupRequest { cursor: cursor.to_owned(), with_jobs: true })
    }

    /// Restores at most 32 lines of a backup, with at most 64 KiB in total, or a single larger line. Returns one result
    /// for each line.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. It is always safe to repeat the call.
    pub async fn restore(&self, lines: &[String]) -> Result<Vec<v1::RestoreResult>, CallError> {
        Ok(call!(self, Restore, v1::RestoreRequest { lines: lines.to_vec(), finishes: false })?.results)
    }

    /// Opens a cluster that [`Client::init`] has created for a restore, so that it starts to serve.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. It is always safe to repeat the call.
    pub async fn finish_restore(&self) -> Result<(), CallError> {
        call!(self, Restore, v1::RestoreRequest { lines: Vec::new(), finishes: true }).map(drop)
    }
}
