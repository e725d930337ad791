//! Checks that a node writes its vote to disk before it sends it. Otherwise, it could vote twice in a term after a power
//! failure.
//!
//! The test kills the leader of three nodes, so that the remaining untraced node asks the traced one (node 2) for its vote. In
//! the trace, the vote must be on disk before the response to that request starts.
//!
//! A candidate first sends a pre-vote request, which has the same term and node ID as the real one. The response to a pre-vote
//! promises nothing, so it needs no write. To tell the two apart, the test takes the last request before the write of the vote
//! as the real one.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use palisade_raft::EngineKind;
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::init;
use rustix::process::Signal;

use super::holder::{Holder, leader};
use super::http2::{Exchange, exchanges};
use super::strace::Call;
use super::trace::{Trace, contains, run_under_strace};
use super::{log_file, prepare_insecure_cluster, with_flags, with_timeout};

/// The traced node gets the longer timeouts, so that it isn't the first to start an election because of a timeout.
const LONG_ELECTION_TIMEOUTS: [&str; 6] =
    ["--heartbeat", "50ms", "--election-min", "320ms", "--election-max", "330ms"];
const SHORT_ELECTION_TIMEOUTS: [&str; 6] =
    ["--heartbeat", "40ms", "--election-min", "130ms", "--election-max", "160ms"];
/// Maximum number of clusters that the test tries. After a leader was killed, the followers don't wait for their timeouts: the
/// one with the lower ID becomes a candidate first. If that is the traced node, nobody asks for its vote. The IDs are random, so
/// this happens in half of the clusters.
const CLUSTERS_MAX: usize = 20;
/// The test fails when this many traces show a response before the write of the vote. A single one can be caused by a gap in
/// the trace, see `check`.
const EARLY_RESPONSES_MAX: usize = 3;

#[tokio::test]
async fn a_vote_is_on_disk_before_it_is_sent() {
    for kind in EngineKind::ALL {
        check(kind).await;
    }
}

async fn check(kind: EngineKind) {
    let mut early_responses = 0;
    'clusters: for _ in 0..CLUSTERS_MAX {
        let Some((cluster, trace)) = trace_election(kind).await else { continue };
        let log = log_file(&cluster, kind, 2);
        let calls = exchanges(&trace.calls, &cluster.nodes()[2].peer_address);
        let mut votes_in_later_terms = 0;
        for term_and_candidate in candidacies(&calls) {
            let Some(vote) = vote_write(&trace, &log, term_and_candidate) else { continue };
            let earlier =
                vote_requests(&calls, term_and_candidate).filter(|call| call.requests[0].at < vote.began);
            let request = earlier.max_by_key(|call| call.requests[0].at);
            let Some(request) = request else { continue };
            let (durable, answered) = (trace.write_durable_at(&log, vote), request.answered_at);
            // A response before the write is not always a bug. If strace didn't know the address of a connection yet, the real
            // request is missing from `calls`, and `request` is the pre-vote. So the test tries another cluster, and fails only
            // if this happens repeatedly.
            if answered.is_some_and(|answered| answered < vote.began) {
                early_responses += 1;
                assert!(early_responses < EARLY_RESPONSES_MAX, "nodes respond before they write the vote");
                continue 'clusters;
            }
            assert!(
                durable.is_some_and(|durable| answered.is_none_or(|answered| durable < answered)),
                "vote written at line {}, durable at {durable:?}, answered at {answered:?}",
                vote.began
            );
            // Term 1 is the election at the bootstrap. The test must also have checked a vote in a later election.
            let first_term = term_and_candidate.starts_with(&1_u64.to_le_bytes());
            votes_in_later_terms += usize::from(answered.is_some() && !first_term);
        }
        assert!(votes_in_later_terms >= 1, "the trace has no vote that was requested, written and sent");
        return;
    }
    panic!("the traced node became a candidate first in all {CLUSTERS_MAX} clusters");
}

/// Kills the leader, so that another node asks the traced one for its vote. Returns `None` if the traced node became the leader.
async fn trace_election(kind: EngineKind) -> Option<(ProcessCluster, Trace)> {
    let mut cluster = with_flags(prepare_insecure_cluster(kind, 3), kind, &SHORT_ELECTION_TIMEOUTS);
    let file = run_under_strace(&mut cluster, 2, &[]);
    cluster.start_node(0).expect("the node starts");
    cluster.start_node(1).expect("the node starts");
    let mut cluster = with_flags(cluster, kind, &LONG_ELECTION_TIMEOUTS);
    cluster.start_node(2).expect("the node starts");
    init(&cluster, 0).await;
    let mut holder = Holder::open(&cluster, 0).await;
    let first = wait_for_leader(&cluster).await;
    if first == 2 {
        return None;
    }
    cluster.kill(first);
    // The leader was node 0 or node 1. Continue with the other one.
    holder.use_node(&cluster, 1 - first);
    holder.acquire_with_retries("after-the-election").await;
    let second = wait_for_leader(&cluster).await;
    cluster.signal(2, Signal::TERM);
    let trace = Trace::read(&file).await;
    (second != 2).then_some((cluster, trace))
}

/// Waits until the traced node knows a leader, and returns it.
async fn wait_for_leader(cluster: &ProcessCluster) -> usize {
    with_timeout("there is a leader", async {
        loop {
            match leader(cluster, 2).await {
                Some(leader) => return leader,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

/// Returns term and candidate of all requests for votes, in the form in which the log has them.
fn candidacies(calls: &[Exchange]) -> BTreeSet<[u8; 16]> {
    calls.iter().filter_map(candidacy).collect()
}

/// Returns the term and the candidate's node ID (8 bytes each) if the call looks like a request for a vote or a pre-vote.
///
/// The request starts with 3 bytes: the tag and the length of the protobuf field, and the version of the format. Then come the
/// term, a byte with the value 1, and the node ID. The result leaves that byte out, because the log doesn't have it.
fn candidacy(call: &Exchange) -> Option<[u8; 16]> {
    let [request] = &call.requests[..] else { return None };
    let (term, rest) = request.bytes.get(3..20)?.split_at(8);
    let (1, candidate) = (rest[0], &rest[1..]) else { return None };
    [term, candidate].concat().try_into().ok()
}

/// Returns the requests for a term and candidate.
fn vote_requests(calls: &[Exchange], term_and_candidate: [u8; 16]) -> impl Iterator<Item = &Exchange> {
    calls.iter().filter(move |call| candidacy(call) == Some(term_and_candidate))
}

/// Returns the first write of the vote to the log. Its record has the term, the candidate, and a 0 for "no majority yet". When
/// the candidate has become the leader, the node writes the record again with a 1.
fn vote_write<'a>(trace: &'a Trace, log: &Path, term_and_candidate: [u8; 16]) -> Option<&'a Call> {
    let record = [&term_and_candidate[..], &[0]].concat();
    trace.find_write(log, &record, 0).filter(|write| contains(write.bytes(), b"vote"))
}
