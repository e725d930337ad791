//! Tests that a cluster with `--insecure` and without a cluster key grants locks, but signs nothing.

use std::path::Path;
use std::time::Duration;

use palisade_client::{CallError, Slot};
use palisade_testkit::live::{Live, name, new_key};
use palisade_testkit::process::{Process, serve};
use serde_json::json;

use super::contexts::exits_with;

const PROGRAM: &str = env!("CARGO_BIN_EXE_palisade");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_without_sequencers() {
    let live = Live::prepare_insecure(1);
    let addresses = [(live.address(0).to_owned(), live.cluster.nodes()[0].peer_address.clone())];
    let mut words = serve(Path::new(PROGRAM), &addresses, 0, &live.cluster.data_directory(0));
    words.push("--insecure".to_owned());
    let mut node = Process::new(live.cluster.directory().join("n1.log"));
    node.start(&words).unwrap();
    live.init().await;

    let check = r#"[ "$PALISADE_TOKEN" -gt 0 ] && [ -z "$PALISADE_SEQUENCER" ]"#;
    exits_with(0, live.palisade().args(["lock", "a", "--", "sh", "-c", check]));
    // Even without a sequencer, a nested `palisade lock` must notice that its parent holds the lock, instead of waiting for it.
    let nested =
        exits_with(125, live.palisade().args(["lock", "a", "--", PROGRAM, "lock", "-w", "20s", "a", "true"]));
    assert!(nested.contains("already held"), "{nested}");

    let grant = live.http(0).post("/v1/lock", &json!({ "key": new_key(), "lock": "b" })).await.unwrap();
    assert_eq!((grant.status, &grant.json()["sequencer"]), (200, &json!("")));

    let error = live.client(Duration::from_secs(10)).signed_floor(&name("a"), Slot(0), 0).await.unwrap_err();
    assert!(matches!(&error, CallError::Refused { name, .. } if name == "NO_CLUSTER_KEY"), "{error}");
}
