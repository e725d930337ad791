//! Checks that new files and directories are still there after a power failure. A file is flushed before it gets its
//! name, because the name must never belong to an incomplete file. Afterwards, its directory is flushed, which keeps
//! the name.

use std::path::{Path, PathBuf};

use palisade_raft::EngineKind;
use rustix::process::Signal;

use super::holder::Holder;
use super::http2::exchanges;
use super::strace::Call;
use super::trace::{Trace, wrap};
use super::{data, log_file, nodes, until, with_flags};

#[tokio::test]
async fn files_are_flushed_before_and_after_the_rename() {
    for kind in EngineKind::ALL {
        check_names(kind).await;
    }
}

async fn check_names(kind: EngineKind) {
    let mut cluster =
        with_flags(nodes(kind, 1), kind, &["--snapshot-count", "20", "--snapshot-catchup-entries", "5"]);
    let file = wrap(&mut cluster, 0, &[]);
    cluster.start_all().expect("the node starts");
    Holder::open(&cluster, 0).await.acquire_many("snapshot", 70).await;
    let snapshots = data(&cluster, 0).join("snapshots");
    until("there is a snapshot", || {
        let mut names = std::fs::read_dir(&snapshots).ok()?.flatten().map(|entry| entry.file_name());
        names.any(|name| !name.to_string_lossy().ends_with(".tmp")).then_some(())
    })
    .await;
    cluster.signal(0, Signal::TERM);
    let trace = Trace::read(&file).await;

    let renames: Vec<_> = trace.calls.iter().filter(|call| call.name.starts_with("rename")).collect();
    let renamed = |part: &str| renames.iter().any(|call| to(call).contains(part));
    assert!(renamed("/snapshots/snap-"), "{renames:?}");
    for rename in renames {
        assert_eq!(rename.result, 0);
        let temporary = String::from_utf8_lossy(&rename.strings[0]).into_owned();
        let whole = trace
            .calls
            .iter()
            .filter(|call| call.writes() && call.on == temporary)
            .map(|call| call.ended)
            .max();
        let flushed = trace.flushed(Path::new(&temporary), whole.expect("the file was written"));
        assert!(flushed.is_some_and(|at| at < rename.began), "{temporary} was renamed before it was flushed");
        let directory = Path::new(&temporary).parent().expect("a parent directory").to_owned();
        assert!(
            trace.flushed(&directory, rename.ended).is_some(),
            "the directory of {temporary} was not flushed"
        );
    }
}

fn path(call: &Call) -> PathBuf {
    PathBuf::from(String::from_utf8_lossy(&call.strings[0]).into_owned())
}

fn to(rename: &Call) -> String {
    String::from_utf8_lossy(&rename.strings[1]).into_owned()
}

#[tokio::test]
async fn a_node_stores_its_identity_before_it_sends_it() {
    for kind in EngineKind::ALL {
        check_identity(kind).await;
    }
}

async fn check_identity(kind: EngineKind) {
    let mut cluster = nodes(kind, 1);
    let file = wrap(&mut cluster, 0, &[]);
    cluster.start_all().expect("the node starts");
    Holder::open(&cluster, 0).await;
    cluster.signal(0, Signal::TERM);
    let trace = Trace::read(&file).await;

    let calls = exchanges(&trace.calls, &cluster.nodes()[0].peer_address);
    let identified =
        calls.iter().filter_map(|call| call.answered).min().expect("the node has identified itself");
    let log = log_file(&cluster, kind, 0);
    // With both storage engines, the record of the identity contains these bytes.
    let drawn = trace.durable(&log, b"iden", 0);
    assert!(
        drawn.is_some_and(|at| at < identified),
        "answered at line {identified}, its identity was durable at {drawn:?}"
    );
    // After a power failure, a file is lost if the entry of one of its directories was not flushed.
    let made: Vec<_> = trace.calls.iter().filter(|call| call.name == "mkdir" && call.result == 0).collect();
    for expected in [data(&cluster, 0), data(&cluster, 0).join("log"), data(&cluster, 0).join("snapshots")] {
        assert!(made.iter().any(|call| path(call) == expected), "{} was not made", expected.display());
    }
    for call in made {
        let (path, parent) = (path(call), path(call).parent().expect("a parent directory").to_owned());
        let flushed = trace.flushed(&parent, call.ended);
        assert!(
            flushed.is_some_and(|at| at < identified),
            "the name of {} was flushed at {flushed:?}",
            path.display()
        );
    }
}

/// A killed node may have written data without flushing it. After a restart, the node reads this data from the page cache.
#[tokio::test]
async fn a_restarted_node_flushes_its_log_before_it_responds() {
    for kind in EngineKind::ALL {
        let mut cluster = nodes(kind, 1);
        cluster.start_all().expect("the node starts");
        Holder::open(&cluster, 0).await;
        cluster.kill(0);
        let file = wrap(&mut cluster, 0, &[]);
        cluster.start_all().expect("the node starts again");
        Holder::open(&cluster, 0).await;
        cluster.signal(0, Signal::TERM);
        let trace = Trace::read(&file).await;

        let calls = exchanges(&trace.calls, &cluster.nodes()[0].client_address);
        let responded = calls.iter().filter_map(|call| call.answered).min().expect("the node has responded");
        let flushed = trace.flushed(&log_file(&cluster, kind, 0), 0);
        assert!(
            flushed.is_some_and(|at| at < responded),
            "{kind:?}: flush at {flushed:?}, response at {responded}"
        );
    }
}
