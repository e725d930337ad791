//! Keeps the sequencer in the file of a running command valid through a rotation of the cluster key.

use std::fs::File;
use std::future::pending;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use palisade_client::LockGuard;

/// Time between two requests for the sequencer. Nodes don't announce a new key. A request costs less than the renewals of this time.
const REFRESH_EVERY: Duration = Duration::from_secs(10);

/// The file of `PALISADE_SEQUENCER_FILE`. It is written through its descriptor, so it can't reappear after the lock is lost.
pub(crate) struct SequencerFile {
    /// `None` if the command has no file, or the cluster has no key.
    pub(super) file: Option<File>,
    pub(super) sequencer: String,
}

impl SequencerFile {
    /// Replaces the sequencer whenever the cluster signs with another key. After an error, it tries again later.
    pub(crate) async fn refresh(mut self, guard: &LockGuard) -> ! {
        let Some(file) = self.file else { pending::<!>().await };
        loop {
            tokio::time::sleep(REFRESH_EVERY).await;
            let Ok(sequencer) = guard.refresh_sequencer().await else { continue };
            // The file isn't truncated first, because the command could then read an empty one.
            let line = format!("{sequencer}\n");
            let write =
                || file.write_all_at(line.as_bytes(), 0).and_then(|()| file.set_len(line.len() as u64));
            if sequencer != self.sequencer && write().is_ok() {
                self.sequencer = sequencer;
            }
        }
    }
}
