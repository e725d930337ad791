//! Splits a snapshot into messages, and notices when the follower takes no more of them.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use palisade_proto::raft::v1::Body;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::codec::peer::{CHUNK_BYTES, SnapshotHead, SnapshotPart, encode_part};
use crate::codec::wire::WireVote;
use crate::types::Vote;

/// How long the follower may take no further part. After the last one, it needs this time for those that are still on the way,
/// and to install the snapshot.
pub(super) const PROGRESS_WAIT: Duration = Duration::from_secs(120);

/// Returns the messages, and a future that ends when none was taken for [`PROGRESS_WAIT`].
pub(super) fn send(
    vote: Vote,
    snapshot: Bytes,
) -> (impl Stream<Item = Body> + Send + 'static, impl Future<Output = ()>) {
    let (taken, mut progress) = watch::channel(());
    let stalled = async move {
        while let Ok(changed) = timeout(PROGRESS_WAIT, progress.changed()).await {
            if changed.is_err() {
                return sleep(PROGRESS_WAIT).await;
            }
        }
    };
    (parts(vote, snapshot).inspect(move |_| taken.send_replace(())), stalled)
}

/// Splits a snapshot into messages: a head, the chunks, and a checksum. The checksum is computed chunk by chunk,
/// because hashing the whole snapshot at once would block other tasks for too long.
fn parts(vote: Vote, snapshot: Bytes) -> impl Stream<Item = Body> + Send + 'static {
    let head = SnapshotPart::Head(SnapshotHead { vote: WireVote(vote), bytes: snapshot.len() as u64 });
    let chunks = stream::unfold(Some((snapshot, crc32fast::Hasher::new())), |left| async move {
        let (mut snapshot, mut checksum) = left?;
        if snapshot.is_empty() {
            return Some((SnapshotPart::End(checksum.finalize()), None));
        }
        let chunk = snapshot.split_to(snapshot.len().min(CHUNK_BYTES));
        checksum.update(&chunk);
        Some((SnapshotPart::Chunk(chunk), Some((snapshot, checksum))))
    });
    stream::iter([head]).chain(chunks).map(|part| Body { body: encode_part(&part), wall_us: 0 })
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_times_out_only_after_its_last_progress() {
        let (parts, stalled) = send(Vote::new_committed(1, 1), vec![0; 3 * CHUNK_BYTES].into());
        let began = Instant::now();
        let taking = tokio::spawn(parts.then(|_| sleep(PROGRESS_WAIT / 2)).count());
        stalled.await;
        assert!(began.elapsed() >= PROGRESS_WAIT * 3);
        assert_eq!(taking.await.expect("the task ends"), 5);
    }
}
