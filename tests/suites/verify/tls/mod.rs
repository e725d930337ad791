//! Checks that programs in other languages can connect to a node with TLS. They get only the certificate of the cluster's
//! authority, and use only their standard library.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use std::{fs, thread};

use palisade_host::Host;
use palisade_server::ClusterKey;
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::init;

/// Each command takes the authority file and a URL as its last arguments.
const CLIENTS: [&[&str]; 6] = [
    &["curl", "--disable", "-sSf", "--cacert"],
    &["/usr/bin/python3", "get.py"],
    &["/usr/bin/python3", "get.py", "--strict"],
    &["node", "get.mjs"],
    &["java", "-XX:TieredStopAtLevel=1", "Get.java"],
    &["go", "run", "get.go"],
];

fn get(client: &[&str], authority: &Path, url: &str) -> Output {
    let mut command = Command::new(client[0]);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suites/verify/tls"));
    command.env("GOCACHE", concat!(env!("CARGO_TARGET_TMPDIR"), "/go-cache")).env("no_proxy", "*");
    command.args(&client[1..]).arg(authority).arg(url).output().unwrap()
}

#[test]
fn other_languages_connect_with_the_authority_file() {
    let mut cluster = ProcessCluster::new(Path::new(env!("CARGO_BIN_EXE_palisade")), 1).unwrap();
    cluster.start_all().unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(init(&cluster, 0));
    let (own, other) = (cluster.directory().join("own.pem"), cluster.directory().join("other.pem"));
    fs::write(&own, cluster.key().authority()).unwrap();
    fs::write(&other, ClusterKey::generate(&Host::system()).authority()).unwrap();
    let url = format!("https://{}/.well-known/jwks.json", cluster.endpoints()[0]);
    // Wait until the node responds.
    let deadline = Instant::now() + Duration::from_secs(60);
    while !get(CLIENTS[0], &own, &url).status.success() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(100));
    }

    for client in CLIENTS {
        let output = get(client, &own, &url);
        assert!(String::from_utf8_lossy(&output.stdout).contains("Ed25519"), "{client:?}: {output:?}");
        let output = get(client, &other, &url);
        assert!(!output.status.success(), "{client:?} must refuse the node of another cluster: {output:?}");
    }
}
