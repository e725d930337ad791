//! Tests the JSON log of `palisade serve`, and the environment variables that earlier releases didn't read.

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
    let variables =
        ["PALISADE_LOG_FORMAT=json", "PALISADE_AUDIT=1", "PALISADE_DATADIR=x", "PALISADE_WATCHES_MAX=many"];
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
    assert_eq!(
        [&find("PALISADE_DATADIR")["level"], &find("PALISADE_WATCHES_MAX")["level"]],
        ["WARN", "WARN"]
    );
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
async fn a_node_starts_whatever_the_new_variables_contain() {
    let variables = [
        "PALISADE_LOG_FORMAT=xml",
        "PALISADE_REPLACE_AFTER=5",
        "PALISADE_TOKENS_ABOVE=-1",
        "PALISADE_SNAPSHOT_COUNT=",
        "PALISADE_SNAPSHOT_CATCHUP_ENTRIES=all",
        "PALISADE_WATCHES_MAX=1e3",
        "PALISADE_WATCH_HISTORY= ",
        "PALISADE_WATCH_BUFFER=99999999999999999999999",
    ];
    let live = with_variables(&variables).started().await;
    for variable in variables {
        let warning = format!("warning: ignoring {}=", variable.split('=').next().unwrap());
        assert!(live.cluster.log(0).contains(&warning), "{warning}");
    }
}

#[test]
fn timeouts_from_variables_apply_unless_they_conflict() {
    let election_min = |variables: &[(&str, &str)], flags: &[&str]| {
        let mut command = palisade();
        let output = command
            .args(["config", "show", "--", "serve"])
            .args(flags)
            .envs(variables.iter().copied())
            .output()
            .unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        let value =
            shown.lines().find_map(|line| line.strip_prefix("--election-min")).unwrap().trim().to_owned();
        (value, String::from_utf8(output.stderr).unwrap().contains("ignoring PALISADE_ELECTION_MIN"))
    };
    let (min, max) = (("PALISADE_ELECTION_MIN", "1s"), ("PALISADE_ELECTION_MAX", "2s"));
    assert_eq!(election_min(&[min, max], &[]), ("1s".to_owned(), false));
    assert_eq!(election_min(&[min], &["--election-max=3s"]), ("1s".to_owned(), false));
    for (variables, flags) in [
        (&[min][..], &[][..]),
        (&[min, max], &["--election-max=500ms"]),
        (&[min, ("PALISADE_ELECTION_MAX", "1000.5ms")], &[]),
        (&[min, max, ("PALISADE_HEARTBEAT", "0.5ms")], &[]),
    ] {
        assert_eq!(election_min(variables, flags), ("150ms".to_owned(), true), "{variables:?} {flags:?}");
    }
}
