//! Tests the JSON log of `palisade serve`, and how it treats empty and invalid variables.

use std::time::Duration;

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, hold, palisade};
use serde_json::Value;

fn objects(log: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    log.lines().map(parse).collect()
}

fn with_variables(variables: &[&str]) -> Live {
    let mut live = Live::prepare(1);
    live.cluster.wrap(0, ["env"].iter().chain(variables).map(|&word| word.to_owned()).collect());
    live
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_line_of_a_json_log_is_an_object() {
    let variables = ["PALISADE_LOG_FORMAT=json", "PALISADE_AUDIT=1", "PALISADE_DATADIR=x"];
    let mut live = with_variables(&variables).started().await;
    let name = r#"orders/"7"\x"#;
    let client = live.client(Duration::from_secs(60));
    hold(&client.open_session().await.unwrap(), name).await.release().await.unwrap();
    eventually("the audit record", async || live.cluster.log(0).contains("granted").then_some(())).await;
    live.cluster.terminate(0, WAIT_TIMEOUT);
    let (audit, lines): (Vec<_>, Vec<_>) =
        objects(&live.cluster.log(0)).into_iter().partition(|line| line["target"] == "audit");
    assert!(
        audit.iter().any(|record| record["lock"] == name)
            && audit.iter().all(|record| record["level"].is_null())
    );
    assert!(
        lines.iter().all(|line| ["timestamp", "level", "message"].iter().all(|key| line[key].is_string())),
        "{lines:?}"
    );
    let find =
        |text: &str| lines.iter().find(|line| line["message"].as_str().unwrap().contains(text)).unwrap();
    assert!(find("started the node")["io_threads"].is_number());
    assert_eq!(find("PALISADE_DATADIR")["level"], "WARN");
}

#[test]
fn errors_at_startup_are_json_too() {
    let without_key =
        ["--log-format=json", "--name=n1", "--members=n1=127.0.0.1:1", "--data-dir=/nonexistent"];
    for (arguments, text) in
        [(&["--unknown", "--log-format", "json"][..], "--unknown"), (&without_key, "needs --key")]
    {
        let output = palisade().arg("serve").args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        let last = objects(&String::from_utf8(output.stderr).unwrap()).pop().unwrap();
        assert!(last["level"] == "ERROR" && last["message"].as_str().unwrap().contains(text), "{last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_and_foreign_variables_do_not_stop_a_node() {
    let variables = [
        "PALISADE_CLUSTER=",
        "PALISADE_JOIN=",
        "PALISADE_ADVERTISE=",
        "PALISADE_TLS=",
        "PALISADE_TLS_NAMES=",
        "PALISADE_CALLS_MAX=",
        "PALISADE_WATCH_HISTORY= ",
        "PALISADE_PORT=tcp://10.0.0.1:7170",
        "PALISADE_SERVICE_HOST=10.0.0.1",
    ];
    let live = with_variables(&variables).started().await;
    assert!(!live.cluster.log(0).contains("PALISADE_"), "{}", live.cluster.log(0));
}

#[test]
fn an_invalid_variable_is_named_with_its_option() {
    let directory = tempfile::tempdir().unwrap();
    for (arguments, option, value) in [
        ("serve", "data-dir", "\"data\""),
        ("serve", "cluster", "prod # main"),
        ("serve", "tokens-above", "1e18"),
        ("serve", "election-min", "1s"),
        ("serve", "members", "n1=127.0.0.1"),
        ("serve", "key", "missing.key"),
        ("config show -- serve", "watches-max", "many"),
        ("context show", "context", "~/root.json"),
        ("context new --key missing.key", "readable", "maybe"),
    ] {
        let variable = format!("PALISADE_{}", option.to_uppercase().replace('-', "_"));
        let mut command = palisade();
        command.current_dir(directory.path()).args(arguments.split(' ')).envs([
            ("PALISADE_NAME", "n1"),
            ("PALISADE_MEMBERS", "n1=127.0.0.1:1"),
            ("PALISADE_DATA_DIR", "data"),
            ("PALISADE_KEY", "missing.key"),
        ]);
        let output = command.env(&variable, value).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{variable}: {said}");
        assert!(said.contains(&format!("--{option}")) && said.contains(&variable), "{variable}: {said}");
    }
}
