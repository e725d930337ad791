//! Starts nodes with a cluster key that is missing, readable by everyone, damaged, or that belongs to another cluster. Also
//! creates a cluster again with the same key.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use palisade_client::{CheckResult, v1};
use palisade_host::Host;
use palisade_server::ClusterKey;
use palisade_testkit::live::{Live, eventually, hold, palisade};

const TTL: Duration = Duration::from_secs(30);

/// Starts the first node, which must exit with code 2, and returns the last line of its log.
async fn start_error(live: &mut Live) -> String {
    live.cluster.start_node(0).unwrap();
    assert_eq!(eventually("the node exits", async || live.cluster.ended(0)).await, Some(2));
    live.cluster.log(0).lines().last().unwrap().to_owned()
}

#[test]
fn a_node_needs_a_key_or_the_insecure_flag() {
    let folder = tempfile::tempdir().unwrap();
    let serve = ["serve", "--name=n1", "--members=n1=127.0.0.1:7171", "--data-dir=data"];
    let output = palisade().args(serve).current_dir(&folder).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(["palisade key new", "--key", "--insecure"].iter().all(|word| text.contains(word)), "{text}");
    assert!(!folder.path().join("data").exists());
}

#[tokio::test]
async fn only_the_owner_and_the_group_may_read_the_key() {
    let mut live = Live::prepare(1);
    let file = live.cluster.key_file();
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    let text = start_error(&mut live).await;
    assert!(text.contains(file.to_str().unwrap()) && text.contains("0644"), "{text}");
    fs::set_permissions(&file, Permissions::from_mode(0o440)).unwrap();
    live.cluster.start_node(0).unwrap();
    live.init().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_key_stops_a_start_but_not_a_running_node() {
    let mut live = Live::start(1).await;
    let (file, key) = (live.cluster.key_file(), live.cluster.key());
    let damaged = fs::read_to_string(&file).unwrap().replace("\"secret\": \"", "\"secret\": \"A");
    ClusterKey::generate(&Host::system()).replace(&file).unwrap();
    let foreign = fs::read_to_string(&file).unwrap();
    for (content, reason) in
        [(damaged, "doesn't match its ID"), (foreign, "belongs to the cluster with the ID")]
    {
        key.replace(&file).unwrap();
        live.cluster.start_node(0).unwrap();
        live.ready().await;
        fs::write(&file, content).unwrap();
        eventually("the node warns", async || live.cluster.log(0).contains(reason).then_some(())).await;
        let status = eventually("the node responds", async || live.status(0).await).await;
        assert_eq!(status.nodes[0].key_ids, key.key_ids());
        live.cluster.kill(0);
        assert!(start_error(&mut live).await.contains(reason));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_created_again_keeps_its_id_and_keys() {
    let mut live = Live::start(1).await;
    let client = live.client(TTL);
    let old = hold(&client.open_session().await.unwrap(), "orders").await;
    let (sequencer, keys) = (old.sequencer().await.unwrap(), client.keys().await.unwrap());
    live.cluster.kill(0);
    fs::remove_dir_all(live.cluster.data_directory(0)).unwrap();
    live.cluster.start_node(0).unwrap();
    live.init().await;

    let client = live.client(TTL);
    let new = hold(&client.open_session().await.unwrap(), "orders").await;
    assert!(new.token() > old.token());
    assert_eq!(client.status(true).await.unwrap().cluster_id, live.cluster.key().cluster_id().to_string());
    assert_eq!(client.keys().await.unwrap(), keys);
    let request = v1::CheckSequencerRequest { sequencer, ..Default::default() };
    assert!(!matches!(client.check_sequencer(request).await.unwrap(), CheckResult::Current(_)));
}
