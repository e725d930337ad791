//! Checks that a cluster of one node writes a request to disk before it responds to the client.

use std::fs;

use palisade_raft::EngineKind;
use palisade_testkit::live::init;
use rustix::process::Signal;

use super::holder::Holder;
use super::http2::{Exchange, exchanges};
use super::trace::{Trace, contains, run_under_strace};
use super::{data_dir, log_file, prepare_insecure_cluster};

#[tokio::test]
async fn a_request_is_on_disk_before_the_response() {
    for kind in EngineKind::ALL {
        check(kind).await;
    }
}

async fn check(kind: EngineKind) {
    let mut cluster = prepare_insecure_cluster(kind, 1);
    let file = run_under_strace(&mut cluster, 0, &[]);
    cluster.start_all().expect("the node starts");
    init(&cluster, 0).await;
    let held = Holder::open(&cluster, 0).await.acquire_many("answered-after-the-flush", 40).await;
    cluster.signal(0, Signal::TERM);
    let trace = Trace::read(&file).await;

    let log = log_file(&cluster, kind, 0);
    let calls = exchanges(&trace.calls, &cluster.nodes()[0].client_address);
    for (lock, _) in &held {
        let has_lock =
            |call: &&Exchange| call.requests.iter().any(|message| contains(&message.bytes, lock.as_bytes()));
        let call =
            calls.iter().find(has_lock).unwrap_or_else(|| panic!("no request for {lock} in the trace"));
        let (read, answered) = (call.requests[0].at, call.answered_at.expect("a response"));
        let durable = trace.durable_at(&log, lock.as_bytes(), read);
        assert!(
            durable.is_some_and(|durable| durable < answered),
            "{lock}: read at line {read}, durable at {durable:?}, response at {answered}"
        );
    }
    // sled stores large values as separate files in `blobs`, and its flush doesn't cover them. So there must be no such file.
    if kind == EngineKind::Sled {
        let blobs = fs::read_dir(data_dir(&cluster, 0).join("log/blobs")).expect("sled has this directory");
        assert_eq!(blobs.count(), 0, "sled has written a file that it doesn't flush");
    }
}
