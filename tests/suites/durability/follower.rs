//! Checks that a follower writes entries to disk before it acknowledges them to the leader.

use palisade_raft::EngineKind;
use palisade_testkit::live::init;
use rustix::process::Signal;

use super::holder::Holder;
use super::http2::{Exchange, exchanges};
use super::trace::{Trace, contains, run_under_strace};
use super::{log_file, prepare_insecure_cluster, with_flags};

/// Flags for the traced node, which must stay a follower. strace slows it down, so with short election timeouts it could miss
/// heartbeats and start an election.
const LONG_ELECTION_TIMEOUTS: [&str; 6] =
    ["--heartbeat", "50ms", "--election-min", "320ms", "--election-max", "330ms"];

#[tokio::test]
async fn an_append_is_on_disk_before_it_is_acknowledged() {
    for kind in EngineKind::ALL {
        check_appends(kind).await;
    }
}

async fn check_appends(kind: EngineKind) {
    let mut cluster = prepare_insecure_cluster(kind, 3);
    let file = run_under_strace(&mut cluster, 2, &[]);
    cluster.start_node(0).expect("the node starts");
    cluster.start_node(1).expect("the node starts");
    // The flags apply only to nodes that start later, so only the traced node gets the long timeouts.
    let mut cluster = with_flags(cluster, kind, &LONG_ELECTION_TIMEOUTS);
    cluster.start_node(2).expect("the node starts");
    init(&cluster, 0).await;
    let held = Holder::open(&cluster, 0).await.acquire_many("appended-after-the-flush", 40).await;
    // The leader sends entries in order, so the follower has all of them when it has the last one.
    let last = held.last().expect("a lock").0.clone();
    super::until("the last append reaches the follower", || {
        let trace = std::fs::read_to_string(&file).unwrap_or_default();
        // strace prints each byte as a hex escape.
        let escaped: String = last.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
        trace.lines().any(|line| line.contains("pwrite") && line.contains(&escaped)).then_some(())
    })
    .await;
    cluster.signal(2, Signal::TERM);
    let trace = Trace::read(&file).await;

    let log = log_file(&cluster, kind, 2);
    let calls = exchanges(&trace.calls, &cluster.nodes()[2].peer_address);
    for (lock, _) in &held {
        let acknowledged = calls.iter().flat_map(|call| check_call(&trace, &log, call, lock)).count();
        // After a broken stream, the leader sends entries again, so there may be more than one acknowledgement.
        assert!(acknowledged >= 1, "no acknowledged append of {lock} in the trace");
    }
}

/// Checks that each append with `lock` was on disk before the node acknowledged it. Returns the lines of the trace with the
/// acknowledgements.
fn check_call(trace: &Trace, log: &std::path::Path, call: &Exchange, lock: &str) -> Vec<usize> {
    assert!(call.responses.len() <= call.requests.len(), "a response without a request");
    // The leader sends many appends in one streaming call, and the follower responds to each of them in order.
    let appends = call.requests.iter().zip(&call.responses);
    let appends: Vec<_> = appends.filter(|(append, _)| contains(&append.bytes, lock.as_bytes())).collect();
    if appends.is_empty() {
        return Vec::new();
    }
    // The node writes an entry only once, even if the leader sends it again in a later call.
    let durable = trace.durable_at(log, lock.as_bytes(), 0);
    appends
        .into_iter()
        .map(|(append, response)| {
            assert!(
                durable.is_some_and(|durable| durable < response.at),
                "{lock}: read at line {}, durable at {durable:?}, acknowledged at {}",
                append.at,
                response.at
            );
            response.at
        })
        .collect()
}
