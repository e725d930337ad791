//! Runs a node on a small file system in memory. As long as its log has room, it must keep granting locks. Without room, it
//! must say so and wait.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use palisade_client::Session;
use palisade_proto::v1::GetStatusRequest;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_raft::EngineKind;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, hold, name};

/// Starts a cluster whose first node has a data directory of this size. Returns the path under which the test reaches it.
async fn start(nodes: usize, megabytes: u64, flags: &[&str]) -> (Live, PathBuf) {
    let mut live = Live::prepare(nodes);
    let data = live.cluster.data_directory(0);
    let script = format!(
        r#"mkdir -p "$0" && mount -t tmpfs -o size={megabytes}m tmpfs "$0" && exec "$@" {}"#,
        flags.join(" ")
    );
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", &script, data.to_str().unwrap()];
    live.cluster.wrap(0, wrapper.map(str::to_owned).to_vec());
    live.cluster.start_all().unwrap();
    live.init().await;
    let inside =
        format!("/proc/{}/root{}", live.cluster.pid(0).unwrap(), data.canonicalize().unwrap().display());
    (live, inside.into())
}

/// Takes locks with 4,000 bytes of metadata each, so that a snapshot has several blocks.
async fn take_locks(live: &Live, prefix: &str) {
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let mut guards = Vec::new();
    for number in 0..100 {
        guards.push(
            session
                .lock(name(&format!("{prefix}/{number}")))
                .metadata("x".repeat(4_000))
                .acquire()
                .await
                .unwrap(),
        );
    }
    client.close().await;
}

fn fill(folder: &Path) {
    let mut junk = File::create(folder.join("junk")).unwrap();
    while junk.write_all(&[0; 4_096]).is_ok() {}
}

fn names_in(folder: &Path) -> Vec<String> {
    fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
}

async fn write_until_full(live: &Live, session: &Session) {
    let write = async {
        for round in 0..u64::MAX {
            let request =
                |number| session.lock(name(&format!("{round}/{number}"))).metadata("x".repeat(4_000));
            futures_util::future::join_all((0..50).map(|number| request(number).acquire())).await;
        }
    };
    let reported = eventually("the status shows the full disk", async || {
        live.status(0).await?.problems.into_iter().find(|problem| problem.code == "disk_full")
    });
    tokio::select! {
        () = write => {}
        _ = reported => {}
    }
}

async fn snapshot_problem(live: &Live) -> Option<String> {
    let problems = live.status(0).await.unwrap().problems;
    problems.into_iter().find(|problem| problem.code == "snapshot_failed").map(|problem| problem.text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_that_does_not_fit_is_saved_later() {
    let (live, data) = start(1, 32, &["--snapshot-count", "50"]).await;
    fill(&data);
    take_locks(&live, "full").await;
    let problem = eventually("the status shows the problem", async || snapshot_problem(&live).await).await;
    assert!(problem.contains("No space left on device"), "{problem}");
    assert_eq!(live.cluster.log(0).matches("could not save a snapshot").count(), 1);

    fs::remove_file(data.join("junk")).unwrap();
    eventually("the problem ends", async || snapshot_problem(&live).await.is_none().then_some(())).await;
    assert!(names_in(&data.join("snapshots")).iter().any(|name| !name.ends_with(".tmp")));
    take_locks(&live, "free").await;
    assert!(!live.cluster.log(0).contains("panicked"), "{}", live.cluster.log(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearly_full_disk_does_not_fill_with_leftovers() {
    // The first file of the log has 8 MiB, and the second one doesn't fit. The node tries that when the first is half full.
    let (live, data) = start(1, 12, &[]).await;
    for round in 0..14 {
        take_locks(&live, &round.to_string()).await;
    }
    let leftovers = || names_in(&data.join("log")).into_iter().filter(|name| name.ends_with(".tmp")).count();
    eventually("no incomplete file is left", async || (leftovers() == 0).then_some(())).await;
    assert_eq!(live.cluster.log(0).matches("could not create the next file of the log").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_full_disk_says_so_and_continues_when_there_is_room() {
    for kind in EngineKind::ALL {
        let (mut live, data) = start(1, 64, &["--storage", kind.as_str()]).await;
        let client = live.client(Duration::from_secs(600));
        let session = client.open_session().await.unwrap();
        let kept = hold(&session, "kept").await;
        fill(&data);
        write_until_full(&live, &session).await;
        assert_eq!(live.http(0).get("/readyz").await.unwrap().status, 503);
        eventually("a metric shows the full disk", async || {
            live.http(0).get("/metrics").await.filter(|page| page.body.contains(r#"{code="disk_full"} 1"#))
        })
        .await;
        assert_eq!(live.cluster.log(0).matches("the disk is full").count(), 1);

        fs::remove_file(data.join("junk")).unwrap();
        live.node_ready(0).await;
        assert!(hold(&session, "later").await.token() > kept.token() && kept.check().is_ok());
        assert_eq!(live.cluster.ended(0), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_with_a_full_disk_reports_no_missing_file() {
    let (mut live, data) = start(1, 64, &[]).await;
    let client = live.client(Duration::from_secs(600));
    let session = client.open_session().await.unwrap();
    fill(&data);
    write_until_full(&live, &session).await;
    // The node checks its files every 2 s, and such a check now waits behind the log.
    tokio::time::sleep(Duration::from_secs(3)).await;
    live.cluster.terminate(0, WAIT_TIMEOUT);
    assert!(!live.cluster.log(0).contains("is missing"), "{}", live.cluster.log(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_degrades_the_cluster_before_the_log_is_full() {
    check_degraded(&[], 0).await;
}

/// The default engine would have room for another file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_sled_voter_with_12_mib_degrades_the_cluster() {
    check_degraded(&["--storage", "sled"], 12).await;
}

async fn check_degraded(flags: &[&str], free_megabytes: usize) {
    let (live, data) = start(3, 64, flags).await;
    let status_with = async |state: State| {
        let status =
            LockServiceClient::new(live.channel(1)).get_status(GetStatusRequest { local: false }).await;
        status.ok().map(tonic::Response::into_inner).filter(|status| status.state() == state)
    };
    eventually("the cluster is healthy", async || status_with(State::Healthy).await).await;
    fs::write(data.join("reserve"), vec![0; free_megabytes << 20]).unwrap();
    fill(&data);
    fs::remove_file(data.join("reserve")).unwrap();
    let status = eventually("the cluster is degraded", async || status_with(State::Degraded).await).await;
    assert_eq!((status.problems[0].code.as_str(), status.problems[0].node.as_str()), ("disk_space", "n1"));
    assert_eq!(live.http(0).get("/readyz").await.unwrap().status, 200);

    fs::remove_file(data.join("junk")).unwrap();
    eventually("the cluster is healthy again", async || status_with(State::Healthy).await).await;
}
