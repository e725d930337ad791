//! Checks that new files and directories would survive a power failure.
//!
//! A node writes a new file, such as a snapshot, under a temporary name and then renames it. It must flush the file before the
//! rename, so that the final name never belongs to an incomplete file. It must flush the directory after the rename, so that
//! the new name is on disk as well.

use std::path::{Path, PathBuf};

use palisade_raft::EngineKind;
use palisade_testkit::live::init;
use rustix::process::Signal;

use super::holder::Holder;
use super::http2::exchanges;
use super::strace::Call;
use super::trace::{Trace, run_under_strace};
use super::{data_dir, log_file, prepare_cluster, prepare_insecure_cluster, until, with_flags};

#[tokio::test]
async fn files_are_flushed_before_and_after_the_rename() {
    for kind in EngineKind::ALL {
        check_renames(kind).await;
    }
}

async fn check_renames(kind: EngineKind) {
    let mut cluster = with_flags(
        prepare_cluster(kind, 1),
        kind,
        &["--snapshot-count", "20", "--snapshot-catchup-entries", "5"],
    );
    let file = run_under_strace(&mut cluster, 0, &[]);
    cluster.start_all().expect("the node starts");
    init(&cluster, 0).await;
    Holder::open(&cluster, 0).await.acquire_many("snapshot", 70).await;
    let snapshots = data_dir(&cluster, 0).join("snapshots");
    until("there is a snapshot", || {
        let mut names = std::fs::read_dir(&snapshots).ok()?.flatten().map(|entry| entry.file_name());
        names.any(|name| !name.to_string_lossy().ends_with(".tmp")).then_some(())
    })
    .await;
    cluster.signal(0, Signal::TERM);
    let trace = Trace::read(&file).await;

    let renames: Vec<_> = trace.calls.iter().filter(|call| call.name.starts_with("rename")).collect();
    let renamed = |part: &str| renames.iter().any(|call| rename_target(call).contains(part));
    assert!(renamed("/snapshots/snap-"), "{renames:?}");
    for rename in renames {
        assert_eq!(rename.result, 0);
        let temporary = String::from_utf8_lossy(&rename.strings[0]).into_owned();
        let last_write = trace
            .calls
            .iter()
            .filter(|call| call.writes() && call.target == temporary)
            .map(|call| call.ended)
            .max();
        let flushed = trace.flushed_at(Path::new(&temporary), last_write.expect("the file was written"));
        assert!(flushed.is_some_and(|at| at < rename.began), "{temporary} was renamed before it was flushed");
        let directory = Path::new(&temporary).parent().expect("a parent directory").to_owned();
        assert!(
            trace.flushed_at(&directory, rename.ended).is_some(),
            "the directory of {temporary} was not flushed"
        );
    }
}

/// Returns the first path among the arguments of a system call.
fn path(call: &Call) -> PathBuf {
    PathBuf::from(String::from_utf8_lossy(&call.strings[0]).into_owned())
}

fn rename_target(rename: &Call) -> String {
    String::from_utf8_lossy(&rename.strings[1]).into_owned()
}

/// At its first start, a node chooses a random node ID, which is part of its identity. The identity must be on disk before the
/// node first responds on its peer port. Otherwise, it could come back from a power failure with another ID than the one that
/// it has reported.
#[tokio::test]
async fn a_node_stores_its_identity_before_it_sends_it() {
    for kind in EngineKind::ALL {
        check_identity(kind).await;
    }
}

async fn check_identity(kind: EngineKind) {
    let mut cluster = prepare_insecure_cluster(kind, 1);
    let file = run_under_strace(&mut cluster, 0, &[]);
    cluster.start_all().expect("the node starts");
    init(&cluster, 0).await;
    Holder::open(&cluster, 0).await;
    cluster.signal(0, Signal::TERM);
    let trace = Trace::read(&file).await;

    let calls = exchanges(&trace.calls, &cluster.nodes()[0].peer_address);
    let identified =
        calls.iter().filter_map(|call| call.answered_at).min().expect("the node has identified itself");
    let log = log_file(&cluster, kind, 0);
    // With both storage engines, the record of the identity contains the bytes `iden`.
    let stored = trace.durable_at(&log, b"iden", 0);
    assert!(
        stored.is_some_and(|at| at < identified),
        "answered at line {identified}, its identity was durable at {stored:?}"
    );
    // After a power failure, a file is lost if the entry of one of its directories was not flushed.
    let mkdirs: Vec<_> = trace.calls.iter().filter(|call| call.name == "mkdir" && call.result == 0).collect();
    for expected in
        [data_dir(&cluster, 0), data_dir(&cluster, 0).join("log"), data_dir(&cluster, 0).join("snapshots")]
    {
        assert!(mkdirs.iter().any(|call| path(call) == expected), "{} was not made", expected.display());
    }
    for call in mkdirs {
        let (path, parent) = (path(call), path(call).parent().expect("a parent directory").to_owned());
        let flushed = trace.flushed_at(&parent, call.ended);
        assert!(
            flushed.is_some_and(|at| at < identified),
            "the directory entry of {} was flushed at line {flushed:?}",
            path.display()
        );
    }
    // An earlier start may have created further directories of the path, and was killed before it could flush them.
    let above = data_dir(&cluster, 0).ancestors().nth(2).expect("a directory above the parent").to_owned();
    assert!(
        trace.flushed_at(&above, 0).is_some_and(|at| at < identified),
        "{} was not flushed",
        above.display()
    );
}

/// A killed node may have written data without flushing it. After a restart, the node reads this data from the page cache.
#[tokio::test]
async fn a_restarted_node_flushes_its_log_before_it_responds() {
    for kind in EngineKind::ALL {
        let mut cluster = prepare_insecure_cluster(kind, 1);
        cluster.start_all().expect("the node starts");
        init(&cluster, 0).await;
        Holder::open(&cluster, 0).await;
        cluster.kill(0);
        let file = run_under_strace(&mut cluster, 0, &[]);
        cluster.start_all().expect("the node starts again");
        Holder::open(&cluster, 0).await;
        cluster.signal(0, Signal::TERM);
        let trace = Trace::read(&file).await;

        let calls = exchanges(&trace.calls, &cluster.nodes()[0].client_address);
        let responded =
            calls.iter().filter_map(|call| call.answered_at).min().expect("the node has responded");
        let flushed = trace.flushed_at(&log_file(&cluster, kind, 0), 0);
        assert!(
            flushed.is_some_and(|at| at < responded),
            "{kind:?}: flush at {flushed:?}, response at {responded}"
        );
    }
}
