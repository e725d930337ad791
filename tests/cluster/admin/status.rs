//! Tests `palisade status`, `palisade doctor`, readiness, and the metric `palisade_problems`.

use std::time::Duration;

use palisade_proto::v1::node::Role;
use palisade_testkit::live::{Live, eventually, hold};
use serde_json::Value;

/// Runs `palisade` with the arguments in `line`. Returns its exit code, and its stdout followed by its stderr.
pub(super) async fn run(live: &Live, line: &str) -> (i32, String) {
    let output = tokio::process::Command::from(live.palisade()).args(line.split(' ')).output().await.unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Repeats a command until it has this exit code and prints all `parts`. A single run could fail just
/// because an election happens at that moment.
pub(super) async fn wait_for_output(live: &Live, line: &str, code: i32, parts: &[&str]) -> String {
    eventually(&format!("`{line}` exits with {code} and prints {parts:?}"), async || {
        let (found, text) = run(live, line).await;
        eprintln!("{line}: {found}\n{text}");
        (found == code && parts.iter().all(|part| text.contains(part))).then_some(text)
    })
    .await
}

/// Waits with `palisade status --wait-ready` until all three voters are ready.
pub(super) async fn wait_ready(live: &Live) {
    let (code, text) = run(live, "status --wait-ready --timeout 60s").await;
    assert!(code == 0 && text.starts_with("Healthy: ") && text.contains("3 of 3 voters"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_dead_voters_and_says_what_to_do() {
    let mut live = Live::prepare(3);
    live.cluster.start_node(0).unwrap();
    wait_for_output(&live, "status", 1, &["Starting: n1 ", "palisade init"]).await;
    let mut live = live.started().await;
    wait_ready(&live).await;

    // A stopping node still responds for a moment, but it must no longer report that it is ready.
    live.cluster.signal(2, rustix::process::Signal::TERM);
    eventually("the node stops", async || live.cluster.log(2).find("stopping the node")).await;
    assert!(live.http(2).get("/readyz").await.is_none_or(|response| response.status != 200));
    live.cluster.kill(2);
    wait_for_output(&live, "status", 0, &["Degraded: n3 ", "If one more voter fails", "Start n3 again"])
        .await;
    wait_for_output(&live, "status -o json", 0, &[r#""state": "degraded""#]).await;
    wait_for_output(&live, "status --wait-ready --timeout 2s", 1, &["Degraded: n3 "]).await;
    wait_for_output(&live, "status --local --wait-ready", 0, &["Healthy: ", "), 3 voters"]).await;
    wait_for_output(&live, "doctor", 1, &["fail  [voter_unreachable] n3 "]).await;
    let counted = async || {
        live.http(0).get("/metrics").await?.body.find("palisade_problems{code=\"voter_unreachable\"} 1")
    };
    eventually("the metric has the problem", counted).await;

    live.cluster.kill(1);
    wait_for_output(
        &live,
        "status",
        1,
        &["No quorum: n1 could not reach n2 and n3", "palisade help lost-quorum"],
    )
    .await;
    wait_for_output(&live, "status -o json", 1, &[r#""state": "no_quorum""#]).await;
    live.cluster.start_all().unwrap();
    wait_ready(&live).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_member_gives_the_local_status_of_a_dead_node() {
    let mut live = Live::start(3).await;
    wait_ready(&live).await;
    let path = live.cluster.directory().join("n1.json");
    let mut context = live.cluster.root_context();
    context.endpoints.truncate(1);
    context.write(&path).unwrap();
    let at_n1 = |command: &str| format!("--context {} {command}", path.display());
    // This command saves the other members next to the context.
    wait_for_output(&live, &at_n1("lock x true"), 0, &[]).await;
    live.cluster.kill(0);
    wait_for_output(&live, &at_n1("status"), 0, &["Degraded: n1 "]).await;
    let (code, text) = run(&live, &at_n1("status --local --timeout 2s")).await;
    assert_eq!(code, 3, "{text}");
}

/// n3 misses 3,000 grants while it is down. After its restart, it may report that it is ready only when it has applied them all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_is_ready_only_with_all_grants() {
    const LOCKS: u64 = 3_000;
    let mut live = Live::start_busy(3, &[]).await;
    live.cluster.kill(2);
    let client = live.client(Duration::from_secs(600));
    let session = client.open_session().await.unwrap();
    let names: Vec<_> = (0..LOCKS).map(|number| format!("lock-{number}")).collect();
    let _guards = futures_util::future::join_all(names.iter().map(|name| hold(&session, name))).await;
    live.cluster.start_node(2).unwrap();
    live.node_ready(2).await;
    assert_eq!(eventually("the node responds", async || live.status(2).await).await.slots_held, LOCKS);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_only_warns_about_an_unknown_endpoint() {
    let live = Live::start_insecure(1, &[]).await;
    let (code, text) =
        run(&live, &format!("doctor -o json --endpoints 127.0.0.1:1,{}", live.address(0))).await;
    let document: Value = serde_json::from_str(&text).unwrap();
    let problems = document["problems"].as_array().unwrap();
    for warning in ["endpoint_unknown", "insecure"] {
        assert!(
            problems.iter().any(|problem| problem["code"] == warning && problem["severity"] == "warning"),
            "{text}"
        );
    }
    // The machine of this test may really have a slow disk or a low limit of open files.
    assert_eq!(code, i32::from(problems.iter().any(|problem| problem["severity"] == "failure")), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_lost_disk_is_ready_once_it_votes() {
    let mut live = Live::start(3).await;
    live.cluster.wipe(0).unwrap();
    live.cluster.start_node(0).unwrap();
    wait_ready(&live).await;
    // A node with an empty disk joins as a learner. If it reported that it is ready before it is a voter again, the next failure
    // below would leave only one of three voters, and the cluster would have no quorum.
    live.cluster.wipe(1).unwrap();
    live.cluster.start_node(1).unwrap();
    live.node_ready(1).await;
    live.cluster.kill(2);
    wait_for_output(&live, "status", 0, &["Degraded: n3 "]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_with_members_and_join_wait_for_init() {
    let mut live = Live::prepare(3);
    let peers: Vec<String> = live.cluster.nodes().iter().map(|node| node.peer_address.clone()).collect();
    live.cluster = live.cluster.with_arguments(&["--join", &peers.join(",")]);
    (0..3).for_each(|node| live.cluster.start_node(node).unwrap());
    wait_for_output(&live, "status", 1, &["Starting: ", "palisade init"]).await;
    live.init().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_is_shown_as_no_leader() {
    let live = Live::start(3).await;
    let (leader, followers) = (live.leader().await, live.followers().await);
    for follower in followers {
        live.pause(follower).await;
    }
    let status =
        eventually("the leader notices", async || live.status(leader).await.filter(|it| !it.serving)).await;
    assert_eq!((status.leader.as_str(), status.nodes[0].role()), ("", Role::Follower));
    let metrics = eventually("the node responds", async || live.http(leader).get("/metrics").await).await;
    assert!(metrics.body.contains("palisade_raft_is_leader 0"));
}
