//! Rotates the cluster key with the commands of an admin. The suite `soak` does the same under load.
//!
//! A rotation has three steps: add a new key, switch to it, and drop the old key. For each step, the admin runs
//! `palisade key rotate` on a copy of the key file, and then copies this file to the nodes.

use std::fs;
use std::path::PathBuf;

use palisade_client::{Client, ClientConfig, Context};
use palisade_fence::keys::KeySet;
use palisade_host::Host;
use palisade_host::tls::{ClientTls, NODE_NAME};
use palisade_server::ClusterKey;
use palisade_testkit::live::{Job, Live, eventually, hold};

use super::peer_port::{connect_as, identify};

/// An admin with root's context and a copy of the key, `admin.key`.
struct Admin {
    live: Live,
    context: PathBuf,
}

impl Admin {
    /// Runs a command, and returns its output, or its error if it fails.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.live.palisade_as(&self.context).args(arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// Tries until the step succeeds, because a node on a busy machine may report its status too late.
    async fn rotate(&self) -> String {
        eventually("the step succeeds", async || self.run(&["key", "rotate", "admin.key"]).ok()).await
    }

    /// Tries the next step, which must be refused, and returns the error.
    fn rotation_error(&self) -> String {
        self.run(&["key", "rotate", "admin.key"]).unwrap_err()
    }

    /// Copies the key to the nodes, and waits until they use it.
    async fn distribute(&self) {
        let key = ClusterKey::read(&self.live.cluster.directory().join("admin.key")).unwrap();
        key.replace(&self.live.cluster.key_file()).unwrap();
        for node in 0..3 {
            let ids = format!("keys=\"{}\"", key.key_ids().join(","));
            eventually("the key is loaded", async || {
                self.live.cluster.log(node).contains(&ids).then_some(())
            })
            .await;
        }
    }

    /// Returns whether a client that trusts only this authority accepts the certificate of the first node.
    async fn is_trusted_with(&self, authority: &str) -> bool {
        let tls = ClientTls::new(authority, Some(NODE_NAME), None).unwrap();
        tls.over(Host::system().net).connect(self.live.address(0)).await.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_locks_out_only_the_thief_of_the_old_key() {
    let live = Live::start(3).await;
    let (old, copy) = (live.cluster.key(), live.cluster.directory().join("admin.key"));
    fs::copy(live.cluster.key_file(), &copy).unwrap();
    let admin = Admin { context: live.root_context_file(), live };
    let live = &admin.live;
    let issued = |arguments| serde_json::from_str::<Context>(&admin.run(arguments).unwrap()).unwrap();
    let worker_file = live.save(&issued(&["access", "add", "worker", "acquire *"]));
    let worker = Client::new(ClientConfig::from_context_file(&worker_file).unwrap()).unwrap();
    let session = worker.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    let sequencer = guard.sequencer().await.unwrap();
    // A thief has stolen the old key, and poses as n2 on the peer port. `identify` succeeds while the node accepts the thief.
    let thief = connect_as(live, &old, "n2");
    identify(&thief).await.unwrap();

    // Step 1 adds the new key. Step 2 is refused until the nodes have it.
    assert!(admin.rotate().await.contains("n3 still uses"));
    assert!(admin.rotation_error().contains("copy the file to it"));
    admin.distribute().await;
    // `new` is the key file as it will be after step 2. A client that trusts only the new authority must reject the nodes'
    // current certificates. They come from the old key, so the thief can create such certificates, too.
    let mut new = ClusterKey::read(&copy).unwrap();
    new.rotate(&*Host::system().entropy);
    assert!(!admin.is_trusted_with(&new.authority()).await, "the new authority must not sign the old one");

    // Step 2 switches to the new key. Step 3 is refused until the worker and the admin have new contexts.
    assert!(admin.rotate().await.contains("palisade access renew worker"));
    admin.distribute().await;
    assert!(admin.is_trusted_with(&old.authority()).await && admin.is_trusted_with(&new.authority()).await);
    worker.require_current(guard.lock(), &sequencer).await.unwrap();
    assert!(admin.rotation_error().contains("palisade access renew worker"));
    issued(&["access", "renew", "worker", "--overlap=3s"]).write(&worker_file).unwrap();
    assert!(admin.rotation_error().contains("palisade context new"));
    live.root_context().write(&admin.context).unwrap();

    // Step 3 drops the old key. The thief loses access when the nodes get the file.
    assert!(admin.rotate().await.contains("is the only key"));
    identify(&thief).await.unwrap();
    admin.distribute().await;
    assert!(identify(&thief).await.is_err(), "the open connection must end");
    assert!(!admin.is_trusted_with(&old.authority()).await);
    assert_eq!(live.http_as(0, Some(&old.root_token())).get("/v1/get_status").await.unwrap().status, 401);
    // The holder from before the rotation can still write, but services that verify signatures no longer get the old key.
    worker.require_current(guard.lock(), &sequencer).await.unwrap();
    assert_eq!(KeySet::from_jwks(&worker.keys().await.unwrap()).unwrap().len(), 1);
    guard.release().await.unwrap();
    eventually("nothing is left to do", async || admin.run(&["key", "status", "admin.key"]).ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_command_gets_a_sequencer_of_the_new_key() {
    let live = Live::start(1).await;
    let script = r#"echo started; while [ "$(cat "$PALISADE_SEQUENCER_FILE")" = "$PALISADE_SEQUENCER" ]; do sleep 0.1; done
        "$0" check --lock "$PALISADE_LOCK" - < "$PALISADE_SEQUENCER_FILE" && echo current; exec sleep 600"#;
    let start = |wrapper: &[&str]| {
        let mut command = live.palisade();
        command.args(wrapper).args(["--", "sh", "-c", script, env!("CARGO_BIN_EXE_palisade")]);
        Job::spawn(command, &[])
    };
    let mut programs = [start(&["lock", "orders"]), start(&["shards", "mail", "--count", "1"])];
    for program in &mut programs {
        program.wait_for_line("started").await;
    }
    let mut key = live.cluster.key();
    key.rotate(&*Host::system().entropy);
    key.rotate(&*Host::system().entropy);
    key.replace(&live.cluster.key_file()).unwrap();
    for program in &mut programs {
        program.wait_for_line("current").await;
    }
}
