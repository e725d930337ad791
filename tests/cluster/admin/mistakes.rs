//! Makes the mistakes of a first deployment. The node's log, `doctor` or the command must name the real cause.

use std::fs;
use std::time::Duration;

use palisade_client::Context;
use palisade_host::{Host, SystemEntropy};
use palisade_server::ClusterKey;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, init, program};
use palisade_testkit::process::{Process, serve_with};

/// Starts a node of the prepared cluster by hand, with the addresses of the node `place`. `how` is `--members` or `--join`.
fn start_at(live: &Live, node: usize, place: usize, how: String, more: &[&str]) -> Process {
    let (cluster, at) = (&live.cluster, &live.cluster.nodes()[place]);
    let addresses = (at.client_address.clone(), at.peer_address.clone());
    let mut words =
        serve_with(&program(), &cluster.nodes()[node].name, how, &addresses, &cluster.data_directory(node));
    words.extend(more.iter().map(|&word| word.to_owned()));
    let mut process = Process::new(cluster.directory().join(format!("by-hand-{node}.log")));
    process.start(&words).unwrap();
    process
}

fn key_option(live: &Live) -> String {
    format!("--key={}", live.cluster.key_file().display())
}

fn join(live: &Live, node: usize) -> String {
    format!("--join={}", live.cluster.nodes()[node].peer_address)
}

/// Gives a node the data of a cluster that consists only of itself, and leaves the node stopped.
pub(super) async fn create_cluster_of_one(live: &Live, node: usize) {
    let alone = format!("--members=n{}={}", node + 1, live.cluster.nodes()[node].peer_address);
    let mut process = start_at(live, node, node, alone, &[&key_option(live)]);
    init(&live.cluster, node).await;
    process.terminate(WAIT_TIMEOUT);
}

async fn logs(process: &Process, text: &str) -> String {
    eventually(text, async || process.log().lines().find(|line| line.contains(text)).map(str::to_owned)).await
}

/// Returns what a command prints, on both streams.
fn run(live: &Live, context: &Context, arguments: &str) -> String {
    let output = live.palisade_as(&live.save(context)).args(arguments.split(' ')).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

async fn doctor_says(live: &Live, context: &Context, text: &str) {
    eventually(text, async || run(live, context, "doctor").contains(text).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_up_ports_are_named_with_and_without_tls() {
    for is_secure in [true, false] {
        let mut live = if is_secure { Live::start(1).await } else { Live::start_insecure(1, &[]).await };
        let (new, key) = (live.add_node(), key_option(&live));
        let options = if is_secure { vec![key.as_str()] } else { vec![key.as_str(), "--insecure"] };
        let node = start_at(&live, new, new, format!("--join={}", live.address(0)), &options);
        let line = logs(&node, "it is a client port").await;
        assert!(line.contains("WARN") && !line.contains("create a new one"), "{line}");

        let endpoints = vec![live.cluster.nodes()[0].peer_address.clone()];
        let said = run(&live, &Context { endpoints, ..live.root_context() }, "status");
        assert!(said.contains("it is a peer port"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_key_is_told_from_an_outdated_one() {
    let live = Live::prepare(1);
    let (outdated, mut current) = (live.cluster.key(), live.cluster.key());
    (0..3).for_each(|_| current.rotate(&SystemEntropy));
    fs::remove_file(live.cluster.key_file()).unwrap();
    current.create(&live.cluster.key_file()).unwrap();
    let mut live = live.started().await;
    for (key, cause) in
        [(outdated, "before a key rotation"), (ClusterKey::generate(&Host::system()), "of another cluster")]
    {
        let new = live.add_node();
        let file = live.cluster.directory().join(format!("{new}.key"));
        key.create(&file).unwrap();
        let node = start_at(&live, new, new, join(&live, 0), &[&format!("--key={}", file.display())]);
        let line = logs(&node, cause).await;
        assert!(line.contains(&key.key_ids()[0]) && line.contains(&current.key_ids()[0]), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_returns_without_tls_is_named_on_both_sides() {
    let mut live = Live::start(3).await;
    live.cluster.kill(2);
    let node = start_at(&live, 2, 2, join(&live, 0), &[&key_option(&live), "--insecure"]);
    logs(&node, "it uses TLS, but the calling node runs with --insecure").await;
    let context = Context { endpoints: vec![live.address(0).to_owned()], ..live.root_context() };
    doctor_says(&live, &context, "but it runs without TLS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_at_new_addresses_is_named() {
    let mut live = Live::start(3).await;
    live.cluster.kill_all();
    let places = [live.add_node(), live.add_node()];
    let nodes = [0, 1].map(|node| {
        start_at(&live, node, places[node], join(&live, places[1 - node]), &[&key_option(&live)])
    });
    let peer = |node: usize| &live.cluster.nodes()[node].peer_address;
    let moved = format!("n2 is at {} instead of {}", peer(places[1]), peer(1));
    assert!(logs(&nodes[0], &moved).await.contains("move one node at a time"));
    let context = Context { endpoints: vec![live.address(places[0]).to_owned()], ..live.root_context() };
    doctor_says(&live, &context, &moved).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wildcard_as_the_client_address_gets_a_warning() {
    let live = Live::start_with(1, &["--advertise=0.0.0.0:7170"]).await;
    doctor_says(
        &live,
        &live.root_context(),
        "warn  [client_address] n1 tells clients to connect to 0.0.0.0:7170",
    )
    .await;
    assert!(live.cluster.log(0).contains("set --advertise"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_of_addresses_can_have_the_form_of_members() {
    let mut live = Live::start(1).await;
    let new = live.add_node();
    let how = format!("--join=n1={}", live.cluster.nodes()[0].peer_address);
    let node = start_at(&live, new, new, how, &[&key_option(&live)]);
    logs(&node, "this node is a learner").await;
    let said = run(&live, &live.root_context(), &format!("--endpoints=n1={} status", live.address(0)));
    assert!(said.starts_with("Healthy"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_number_turns_a_limit_off() {
    let limits =
        "connections streams calls frame-requests message-bytes body-bytes check-items verifications watches";
    let flags: Vec<_> = limits.split(' ').map(|limit| format!("--{limit}-max={}", u64::MAX)).collect();
    let mut live = Live::start_with(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let client = live.client(Duration::from_secs(60));
    palisade_testkit::live::hold(&client.open_session().await.unwrap(), "orders")
        .await
        .release()
        .await
        .unwrap();
    assert_eq!(live.cluster.terminate(0, WAIT_TIMEOUT), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_have_each_created_a_cluster_say_so() {
    let mut live = Live::prepare(3);
    for node in [0, 1] {
        create_cluster_of_one(&live, node).await;
    }
    for node in [0, 1] {
        live.cluster.start_node(node).unwrap();
    }
    for node in [0, 1] {
        eventually("the node warns", async || {
            live.cluster.log(node).contains("a separate cluster runs at").then_some(())
        })
        .await;
    }
    doctor_says(&live, &live.root_context(), "start them with --join and empty data directories").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_files_and_variables_are_explained_without_secrets() {
    let live = Live::prepare(1);
    let (key, context) = (live.cluster.key_file().display().to_string(), live.root_context_file());
    let (key_text, context_text) = (fs::read_to_string(&key).unwrap(), fs::read_to_string(context).unwrap());
    for (arguments, variable, value, cause) in [
        ("serve", "PALISADE_KEY", key_text.as_str(), "has that file's contents"),
        ("config show -- serve", "PALISADE_KEY", &key_text, "instead of a path"),
        ("status", "PALISADE_CONTEXT", &context_text, "has that file's contents"),
        ("serve", "PALISADE_KEY", &format!("{key}\r"), "invisible character"),
        ("serve", "PALISADE_DATA_DIR", &key, "must name a directory"),
        ("serve", "PALISADE_CALLS_MAX", "10k", "from the variable PALISADE_CALLS_MAX"),
    ] {
        let mut command = live.palisade();
        command.envs([
            ("PALISADE_NAME", "n1"),
            ("PALISADE_MEMBERS", "n1=127.0.0.1:1"),
            ("PALISADE_KEY", &key),
        ]);
        command.env("PALISADE_DATA_DIR", live.cluster.data_directory(0)).env(variable, value);
        let output = command.args(arguments.split(' ')).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains(cause) && !said.contains('{'), "{variable}: {said}");
    }
}
