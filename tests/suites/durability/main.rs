//! Checks that nodes write to disk before they acknowledge anything (`docs/internals/spec.md`, section 11).
//!
//! Needs: strace, and user namespaces.
//!
//! The nodes run under strace. A test checks that the system calls of a node have this order:
//!
//! 1. The node has read a request.
//! 2. It starts to write the request to its log, and the write returns.
//! 3. It flushes the log with `fdatasync`, unless the write itself waits for the disk (`RWF_DSYNC`).
//! 4. It starts to send the response.
//!
//! Each request has a unique lock name, which the tests find in the bytes of the system calls. They find the response by its
//! connection and HTTP/2 stream.
//!
//! - [`one_voter`] checks the response to a client, [`follower`] the response to `AppendEntries`, and [`voter`] the response to
//!   `RequestVote`.
//! - [`files`] checks that new files are flushed before and after they get their names.
//! - [`failed_flush`] makes a flush fail. The process must exit and must not repeat the flush.
//! - [`damage`] changes bytes of stored files. The node must not start.
//! - [`full_disk`] leaves no room for a snapshot or for the next file of the log. The node must keep running.
//!
//! The other modules are helpers: `holder` is the client, `trace` starts strace and searches its output, `strace` parses that
//! output, and `http2` finds the gRPC calls in it.
//!
//! All tests of the log run with both storage engines, `segments` and `sled`. `tests/mutants/prove` plants bugs in the
//! program, for example a missing flush, and checks that these tests fail then.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod damage;
mod failed_flush;
mod files;
mod follower;
mod full_disk;
mod holder;
mod http2;
mod hung_disk;
mod one_voter;
mod strace;
mod trace;
mod voter;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use palisade_raft::EngineKind;
use palisade_testkit::cluster::ProcessCluster;

/// Maximum time of each wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Prepares a cluster of `count` nodes with the storage engine `kind`, without starting them.
fn prepare_cluster(kind: EngineKind, count: usize) -> ProcessCluster {
    let cluster = ProcessCluster::new(Path::new(env!("CARGO_BIN_EXE_palisade")), count).expect("a cluster");
    with_flags(cluster, kind, &[])
}

/// Like [`prepare_cluster`], but with `--insecure`, for tests that look for messages in the system calls. TLS would hide them.
fn prepare_insecure_cluster(kind: EngineKind, count: usize) -> ProcessCluster {
    prepare_cluster(kind, count).insecure()
}

/// Sets the flags for the next start of the nodes.
fn with_flags(cluster: ProcessCluster, kind: EngineKind, more: &[&str]) -> ProcessCluster {
    cluster.with_arguments(&[&["--storage", kind.as_str()], more].concat())
}

/// Returns the data directory of a node, as strace prints it: with symbolic links resolved.
fn data_dir(cluster: &ProcessCluster, node: usize) -> PathBuf {
    let directory = std::fs::canonicalize(cluster.directory()).expect("the directory exists");
    directory.join(&cluster.nodes()[node].name)
}

/// Returns the log file of a node. The tests write so little that the first segment is enough.
fn log_file(cluster: &ProcessCluster, kind: EngineKind, node: usize) -> PathBuf {
    data_dir(cluster, node).join(log_name(kind))
}

/// Returns the path of the log file relative to the data directory.
fn log_name(kind: EngineKind) -> &'static str {
    match kind {
        EngineKind::Sled => "log/db",
        EngineKind::Segments => "log/segment-000000",
    }
}

/// Calls `found` until it returns a value.
async fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    with_timeout(what, async {
        loop {
            if let Some(found) = found() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

/// Waits for a future, for at most [`WAIT_TIMEOUT`].
async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(WAIT_TIMEOUT, future).await;
    done.unwrap_or_else(|_| panic!("{what}: not within {WAIT_TIMEOUT:?}"))
}
