//! Tests that commands print their result as a JSON document with `-o json`. `LEFT_OUT` lists the commands that aren't tested.

use std::collections::BTreeSet;
use std::process::Output;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use palisade_testkit::live::{Live, name};
use serde_json::Value;
use tokio::net::TcpListener;

use super::palisade;

/// Commands that this test leaves out. They print no JSON, need more than a cluster, or have their own tests.
const LEFT_OUT: [&str; 19] = [
    "init",
    "fence",
    "doctor",
    "access",
    "key",
    "serve",
    "dev",
    "lock",
    "elect",
    "shards",
    "admin",
    "watch",
    "bench",
    "conform",
    "demo",
    "drill",
    "help",
    "man",
    "completions",
];

/// Returns the commands that `palisade --help` lists.
fn commands() -> BTreeSet<String> {
    let help = String::from_utf8(palisade().arg("--help").output().unwrap().stdout).unwrap();
    let after_examples = help.split_once("Usage:").unwrap().1;
    let section = after_examples.split("\nGlobal options:\n").next().unwrap().replace("\n\n", "\n");
    let lines = section.lines().take_while(|line| !line.is_empty());
    // Continued lines of a description are indented further.
    let first = lines.filter_map(|line| line.strip_prefix("  ").filter(|line| !line.starts_with(' ')));
    first.filter_map(|line| Some(line.split_whitespace().next()?.to_owned())).collect()
}

/// Starts a stand-in for S3 with one published run and one abandoned run, and returns its URL. The suite `buckets` has real stores.
async fn start_store() -> String {
    const POINTER: &str = "palisade-object 1 {\"writes\":1,\"marks\":[]}\nruns/9\n\
        {\"cluster\":\"01\",\"lock\":\"export\",\"earlier\":[],\"known_from\":1}\n";
    const LIST: &str = "<ListBucketResult><IsTruncated>false</IsTruncated>\
        <Contents><Key>export/runs/5/part</Key><Size>3</Size></Contents>\
        <Contents><Key>export/runs/9/part</Key><Size>3</Size></Contents></ListBucketResult>";
    let store = Router::new()
        .route("/lake/export/current", get(async || ([("etag", "\"1\"")], POINTER)))
        .fallback(async || LIST);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, store).into_future());
    url
}

fn run(live: &Live, store: &str, arguments: &[&str]) -> Output {
    let mut command = live.palisade();
    command.env("HOME", live.cluster.directory()).env_remove("AWS_PROFILE").env("NO_PROXY", "127.0.0.1");
    command.envs([
        ("AWS_ENDPOINT_URL_S3", store),
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
    ]);
    command.args(["-o", "json"]).args(arguments).output().unwrap()
}

/// Checks that all numbers are integers from 0 to 2^53 - 1, because many JSON parsers keep only 53 bits of a number.
fn assert_numbers_fit(value: &Value) {
    match value {
        Value::Number(number) => {
            assert!(number.as_u64().is_some_and(|number| number < 1 << 53), "{number} is too large");
        }
        Value::Array(items) => items.iter().for_each(assert_numbers_fit),
        Value::Object(fields) => fields.values().for_each(assert_numbers_fit),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_with_a_result_also_print_json() {
    let live = Live::start(1).await;
    let store = start_store().await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = session.lock(name("orders")).with_sequencer().acquire().await.unwrap();
    let sequencer = guard.sequencer().await.unwrap();
    let backup = live.cluster.directory().join("b.jsonl").display().to_string();
    let tested: [(&[&str], i32); _] = [
        (&["backup", &backup], 0),
        (&["restore", &backup], 0),
        (&["bucket", "current", "s3://lake/export"], 0),
        (&["bucket", "clean", "s3://lake/export", "--dry-run"], 0),
        (&["sessions"], 0),
        (&["sessions", "no-such-prefix"], 0),
        (&["top"], 0),
        (&["config", "show"], 0),
        (&["context", "show"], 0),
        (&["explain", "lock_held"], 0),
        (&["explain", "3"], 0),
        (&["status"], 0),
        (&["status", "--local"], 0),
        (&["who", "orders"], 0),
        (&["who", "nobody/holds/this"], 1),
        (&["why", "orders"], 0),
        (&["history", "orders"], 0),
        (&["incidents"], 0),
        (&["incidents", "orders", "--since", "1h"], 0),
        (&["jobs"], 0),
        (&["locks"], 0),
        (&["locks", "no-such-prefix"], 0),
        (&["check", &sequencer], 0),
        (&["check", "--lock", "another", &sequencer], 1),
    ];
    for (arguments, code) in tested {
        let output = run(&live, &store, arguments);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
        let document: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{arguments:?} printed no JSON document: {error}"));
        assert!(document.is_object(), "{document}");
        assert_numbers_fit(&document);
    }
    // A new command must be added to `tested` or to `LEFT_OUT`.
    let names: BTreeSet<String> = tested.iter().map(|(arguments, _)| arguments[0].to_owned()).collect();
    let all = names.into_iter().chain(LEFT_OUT.map(str::to_owned)).collect::<BTreeSet<_>>();
    assert_eq!(commands().difference(&all).count(), 0, "{:?}", commands());
    guard.release().await.unwrap();
    client.close().await;
}
