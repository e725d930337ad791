//! Tests the environment that `palisade lock` gives to its command.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use palisade_testkit::live::{Live, holder, name};

use super::wrapper::Wrapper;

/// Prints the environment, and the content and permissions of the sequencer file. Then it runs `palisade check` (`$0` is the
/// program), which must find the sequencer and the cluster in the environment. An empty line ends the output.
const SCRIPT: &str = "env | grep ^PALISADE_; echo FILE=$(cat \"$PALISADE_SEQUENCER_FILE\"); \
    echo MODE=$(ls -l \"$PALISADE_SEQUENCER_FILE\" | cut -c1-10); \"$0\" check --lock jobs >/dev/null; echo CHECK=$?; echo; \
    sleep 1000";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn environment_has_the_lock_token_session_and_sequencer() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(10));
    let program = env!("CARGO_BIN_EXE_palisade");
    let mut wrapper = Wrapper::start(&live, &["jobs", "--ttl", "30s", "--", "sh", "-c", SCRIPT, program]);
    let mut variables = BTreeMap::new();
    while let Some(line) = wrapper.line().await.filter(|line| !line.is_empty()) {
        let (key, value) = line.split_once('=').unwrap();
        variables.insert(key.to_owned(), value.to_owned());
    }
    let (acquisition, token) = holder(&client.get_lock(&name("jobs")).await.unwrap()).unwrap();
    assert_eq!(variables["PALISADE_LOCK"], "jobs");
    assert_eq!(variables["PALISADE_TOKEN"], token.to_string());
    assert_eq!(variables["PALISADE_SESSION"], acquisition.session.to_string());
    assert_eq!(variables["PALISADE_ENDPOINTS"], live.cluster.endpoints().join(","));
    assert_eq!(variables["FILE"], variables["PALISADE_SEQUENCER"]);
    assert_eq!(variables["MODE"], "-rw-------", "other users can't read the sequencer");
    assert_eq!(variables["CHECK"], "0", "the sequencer is current while the command runs");
    assert!(variables["PALISADE_SAFE_UNTIL_BOOTTIME_NS"].parse::<u64>().unwrap() > 0);
    assert!(variables["PALISADE_LOST_FD"].parse::<u32>().unwrap() > 2);

    let file = &variables["PALISADE_SEQUENCER_FILE"];
    assert!(Path::new(file).exists());
    wrapper.signal(rustix::process::Signal::TERM);
    assert_eq!(wrapper.code().await, Some(143));
    assert!(!Path::new(file).exists(), "the file is removed with the lock");
    let mut check = live.palisade();
    check.args(["check", &variables["PALISADE_SEQUENCER"], "-o", "json"]);
    let output = check.output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(document["results"][0]["state"], "ended");
    client.close().await;
}
