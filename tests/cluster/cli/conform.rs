//! Tests `palisade conform`, which checks whether a service fences correctly. The command runs named *scenarios*: each sends
//! valid, stale or forged writes, and checks which ones the service accepts.
//!
//! The tests use the order service of the examples, which can be started with a deliberate fault. The correct service must pass.
//! With a fault, exactly those scenarios must fail that are meant to detect it.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Output;

use palisade_testkit::live::{Job, Live, Service, example};
use serde_json::Value;

use super::palisade;

const LOCK: &str = "orders/shard-7";
const ATTEMPTS_MAX: usize = 5;

/// The values of the flag `--wrong`, which gives the example service a fault. Each has the scenarios that must fail.
const FAULTS: [(&str, &[&str]); 11] = [
    ("unfenced", &UNFENCED),
    (
        "accepts-stale",
        &[
            "stale_after_newer",
            "claim_then_stale",
            "identical_bytes",
            "rejected_holder_stays_rejected",
            "shared_claim_and_write",
            "concurrent_writers",
            "marks_survive_reopening",
            "check_then_write",
        ],
    ),
    ("accepts-unsigned", &["forged_sequencer", "unknown_key", "other_cluster"]),
    ("accepts-missing", &["missing_token"]),
    ("ignores-lock", &["wrong_lock"]),
    ("ignores-mode", &["shared_claim_and_write"]),
    (
        "claims-nothing",
        &["claim_then_stale", "shared_claim_and_write", "marks_survive_reopening", "check_then_write"],
    ),
    ("compares-first", &["concurrent_writers", "check_then_write"]),
    (
        "writes-first",
        &[
            "stale_after_newer",
            "claim_then_stale",
            "rejected_holder_stays_rejected",
            "shared_claim_and_write",
            "concurrent_writers",
            "marks_survive_reopening",
            "check_then_write",
        ],
    ),
    ("forgets-marks", &["marks_survive_reopening"]),
    // An unexpected status is inconclusive in the last scenario.
    ("answers500", UNFENCED.split_last().unwrap().1),
];

/// The scenarios that a service without any check fails: all except those in which only the current holder writes.
const UNFENCED: [&str; 14] = [
    "stale_after_newer",
    "claim_then_stale",
    "identical_bytes",
    "rejected_holder_stays_rejected",
    "missing_token",
    "malformed",
    "forged_sequencer",
    "unknown_key",
    "other_cluster",
    "wrong_lock",
    "shared_claim_and_write",
    "concurrent_writers",
    "marks_survive_reopening",
    "check_then_write",
];

/// How to call the service over HTTP or gRPC: the URL scheme, and the values of `--write`, `--claim` and `--read`.
struct Api {
    scheme: &'static str,
    write: &'static str,
    claim: &'static str,
    read: &'static str,
}

const HTTP: Api = Api { scheme: "http", write: "POST /orders", claim: "POST /claim", read: "/orders" };
const GRPC: Api = Api {
    scheme: "grpc",
    write: "orders.v1.Orders/Append",
    claim: "orders.v1.Orders/Claim",
    read: "orders.v1.Orders/List",
};

/// Runs `palisade conform` against `service`, and waits for its end. `more` are further flags.
async fn conform(live: &Live, service: &Service, api: &Api, more: &[&str]) -> Output {
    let mut command = live.palisade();
    let url = format!("{}://{}", api.scheme, service.address);
    command.args(["conform", &url]);
    command.args(["--lock", LOCK, "--write", api.write]).args(more);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// Like `conform`, but tries again while the last scenario is unproven, which happens if a busy machine pauses the service.
async fn conform_until_proven(live: &Live, service: &Service, api: &Api, more: &[&str]) -> Output {
    for _ in 1..ATTEMPTS_MAX {
        let output = conform(live, service, api, more).await;
        if !String::from_utf8_lossy(&output.stdout).contains("unproven") {
            return output;
        }
    }
    conform(live, service, api, more).await
}

/// Returns the names of the scenarios with this result: `"right"`, `"wrong"` or `"not_run"`.
fn scenarios_with<'a>(report: &'a Value, result: &str) -> BTreeSet<&'a str> {
    let scenarios = report["scenarios"].as_array().unwrap().iter();
    scenarios
        .filter(|scenario| scenario["is"] == result)
        .map(|scenario| scenario["name"].as_str().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_service_passes_and_each_fault_is_detected() {
    check_all_faults(&HTTP).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_service_passes_and_each_fault_is_detected() {
    check_all_faults(&GRPC).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_that_asks_the_cluster_passes() {
    let live = Live::start(1).await;
    let mut service = std::process::Command::new(example("check_by_rpc"));
    service.env("PALISADE_CONTEXT", live.root_context_file());
    let mut service = Job::spawn(service, &["127.0.0.1:0"]);
    let line = service.wait_for_line("listening on ").await;
    let mut command = tokio::process::Command::from(live.palisade());
    command.args(["conform", line.trim_start_matches("listening on "), "--lock", LOCK]);
    let output = command
        .args(["--write", HTTP.write, "--claim", HTTP.claim, "--read", HTTP.read])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rpc_layer_passes_with_http_and_grpc() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let service = Service::start(&live, LOCK, &folder.path().join("orders"), &["--rpc"]).await;
    for api in [&HTTP, &GRPC] {
        let output = conform(&live, &service, api, &["--claim", api.claim, "--read", api.read]).await;
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}

async fn check_all_faults(api: &Api) {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let correct = (None, &[][..]);
    let faulty = FAULTS.iter().map(|(fault, must_fail)| (Some(*fault), *must_fail));
    for (fault, must_fail) in std::iter::once(correct).chain(faulty) {
        let flags = fault.map_or_else(Vec::new, |fault| vec!["--wrong", fault]);
        let data = folder.path().join(fault.unwrap_or("right"));
        let service = Service::start(&live, LOCK, &data, &flags).await;
        let restart = service.restart_command();
        let flags = ["--claim", api.claim, "--read", api.read, "--restart", &restart, "-o", "json"];
        // Without a 412 for its late writes, the last scenario may stay unproven.
        let may_stay_unproven = fault == Some("answers500");
        let output = if may_stay_unproven {
            conform(&live, &service, api, &flags).await
        } else {
            conform_until_proven(&live, &service, api, &flags).await
        };
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(i32::from(fault.is_some())), "{fault:?}: {message}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report["schema"], "palisade.conform/1");
        assert_eq!(report["ok"], fault.is_none());
        assert_eq!(
            scenarios_with(&report, "wrong"),
            must_fail.iter().copied().collect(),
            "{fault:?}: {report:#}"
        );
        assert!(scenarios_with(&report, "not_run").is_empty() || may_stay_unproven, "{report:#}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scenarios_without_their_option_are_skipped() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let service = Service::start(&live, LOCK, &folder.path().join("orders"), &[]).await;
    let output = conform_until_proven(&live, &service, &HTTP, &[]).await;
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{stdout}");
    assert!(stdout.contains("14 passed, 0 failed, 2 skipped"), "{stdout}");
    assert!(stdout.contains("no --claim") && stdout.contains("no --restart"), "{stdout}");
    // Each of the 14 scenarios contains a write of the current holder. If the service had accepted a late write,
    // the tokens of its stored orders would not be sorted.
    let tokens: Vec<u64> =
        service.orders().iter().map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect();
    assert!(tokens.len() > 12 && tokens.is_sorted(), "{tokens:?}");

    let output = conform(&live, &service, &HTTP, &["--lock", "another"]).await;
    assert_eq!(output.status.code(), Some(2), "--lock must not be given twice");
    // A service for another lock rejects every write. That must not count as correct.
    drop(service);
    let service = Service::start(&live, "another", &folder.path().join("another"), &[]).await;
    let output = conform(&live, &service, &HTTP, &[]).await;
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(stdout.contains("current_token") && stdout.contains("WRONG_LOCK"), "{stdout}");
}

/// Starts a service that accepts every write, and closes each connection right after its response. Returns its address.
fn closing_service() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut request = Vec::new();
            let mut buffer = [0; 4_096];
            // Read until the body has arrived, which contains `conform-`. The command also connects without a request, to check
            // that the service runs.
            while !String::from_utf8_lossy(&request).contains("conform-") {
                match stream.read(&mut buffer) {
                    Ok(count @ 1..) => request.extend_from_slice(&buffer[..count]),
                    _ => break,
                }
            }
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK");
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_count_if_the_service_closes_connections() {
    let live = Live::start(1).await;
    let url = format!("http://{}", closing_service());
    let mut command = live.palisade();
    command.args(["-o", "json", "conform", &url, "--lock", LOCK]);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    // This service accepts everything, so only the scenarios without a forbidden write pass.
    assert_eq!(
        scenarios_with(&report, "right"),
        BTreeSet::from(["current_token", "equal_token"]),
        "{report:#}"
    );
}

#[test]
fn unreachable_services_and_bad_arguments_have_exit_codes() {
    let conform = |url: &str, more: &[&str]| {
        let mut command = palisade();
        command.args(["conform", url, "--lock", LOCK]).args(more);
        command.output().unwrap().status.code()
    };
    // Nothing listens at this address. The exit code is 3 for an unreachable service, and 2 for invalid arguments.
    assert_eq!(conform("http://127.0.0.1:1", &[]), Some(3));
    assert_eq!(conform("https://127.0.0.1:1", &[]), Some(2));
    assert_eq!(conform("http://127.0.0.1:1", &["--read", "/", "--body", "no placeholder"]), Some(2));
    assert_eq!(conform("grpc://127.0.0.1:1", &["--write", "orders.v1.Orders/Append"]), Some(3));
    assert_eq!(conform("grpc://127.0.0.1:1", &[]), Some(2), "POST / isn't a gRPC method");
    assert_eq!(conform("http://127.0.0.1:1", &["--write", "orders.v1.Orders/Append"]), Some(2));
    let grpc_body_with_field_names = ["--write", "orders.v1.Orders/Append", "--body", r#"{"line": "{id}"}"#];
    assert_eq!(conform("grpc://127.0.0.1:1", &grpc_body_with_field_names), Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_grpc_method_is_reported() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let service = Service::start(&live, LOCK, &folder.path().join("orders"), &[]).await;
    let absent = Api { write: "orders.v1.Orders/Absent", ..GRPC };
    let output = conform(&live, &service, &absent, &[]).await;
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(stdout.contains("UNIMPLEMENTED"), "{stdout}");
    assert!(stdout.contains("instead of FAILED_PRECONDITION"), "{stdout}");
}
