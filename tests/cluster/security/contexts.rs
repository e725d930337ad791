//! Tests `palisade dev` and `palisade context`, and how commands find their context.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use palisade_client::Context;
use palisade_testkit::live::{Live, Turn, eventually, palisade, soon};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};

const STATUS: &str = "status --wait-ready --timeout 30s";

/// A user with an empty home folder.
struct User(TempDir);

impl User {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(".config/palisade").join(name)
    }

    /// Returns a `palisade` command that runs in this user's home folder. `line` has its arguments, separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = palisade();
        command.env_remove("XDG_CONFIG_HOME").env("HOME", self.0.path()).current_dir(self.0.path());
        command.args(line.split_whitespace());
        command
    }

    fn run(&self, line: &str) -> String {
        exits_with(0, &mut self.command(line))
    }

    /// Starts `palisade dev`. Another process can take one of its ports, so this tries several times.
    async fn dev(&self, flags: &str) -> Dev {
        for _ in 0..10 {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().min(65_000);
            if let Some(dev) = self.try_dev(&format!("dev --port-base {port} {flags}")).await {
                return dev;
            }
        }
        panic!("palisade dev did not start");
    }

    /// Starts `palisade dev` and waits until it prints its example commands. Returns `None` if it exits before that.
    async fn try_dev(&self, line: &str) -> Option<Dev> {
        let mut command = tokio::process::Command::from(self.command(line));
        let log = tempfile::NamedTempFile::new().unwrap();
        command.stderr(log.reopen().unwrap());
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut export = None;
        loop {
            let line = soon("palisade dev prints", lines.next_line()).await.unwrap()?;
            export = export.or(line.strip_prefix("  export PALISADE_CONTEXT=").map(str::to_owned));
            if line == "  palisade status" {
                return Some(Dev { process, export, log });
            }
        }
    }
}

/// A running `palisade dev`.
struct Dev {
    process: tokio::process::Child,
    /// The value in the line `export PALISADE_CONTEXT=…`, if `palisade dev` printed one.
    export: Option<String>,
    /// The file that receives stderr.
    log: tempfile::NamedTempFile,
}

impl Dev {
    /// Sends SIGTERM. The program must succeed, and its nodes must not complain about each other while they stop.
    async fn stop(mut self) {
        let logged_before = fs::read_to_string(&self.log).unwrap().len();
        let pid = Pid::from_raw(self.process.id().unwrap().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert!(soon("palisade dev ends", self.process.wait()).await.unwrap().success());
        let log = fs::read_to_string(&self.log).unwrap().split_off(logged_before);
        assert!(!log.contains("no majority") && !log.contains("ERROR"), "{log}");
    }
}

/// Runs a command, checks its exit code, and returns everything that it printed.
#[track_caller]
pub(super) fn exits_with(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {printed}");
    printed
}

#[tokio::test]
async fn dev_is_secure_and_needs_no_export() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    // A killed `palisade dev` leaves its context behind. The next one must replace it.
    user.dev("").await.process.kill().await.unwrap();
    let dev = user.dev("").await;
    assert_eq!(dev.export, None);
    assert!(user.run(STATUS).starts_with("Healthy"));
    assert_eq!(user.file("dev.json").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let node = &Context::read(user.file("dev.json")).unwrap().endpoints[0];
    assert!(exits_with(2, &mut user.command(&format!("status --endpoints {node}"))).contains("uses TLS"));

    // `palisade dev` must remove its context when it stops, and also the authority file that `context curl` writes.
    user.run("context curl");
    dev.stop().await;
    fs::remove_file(user.file("dev.cluster-id")).unwrap();
    assert_eq!(fs::read_dir(user.file("")).unwrap().count(), 0);
}

#[tokio::test]
async fn dev_leaves_other_contexts_unchanged() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    user.run("key new cluster.key");
    // The user has selected a context of their own. In the second pass, it even has the name that `palisade dev` uses. Its
    // endpoint is a closed local port, like that of a tunnel that is down.
    for name in ["production", "dev"] {
        user.run(&format!("context new {name} --key cluster.key --endpoints 127.0.0.1:1"));
        let before = user.run("context show");
        let dev = user.dev("").await;
        user.run(&format!("--context {} {STATUS}", dev.export.as_ref().unwrap()));
        assert_eq!(user.run("context show"), before);
        dev.stop().await;
        assert_eq!(user.run("context show"), before);
    }
}

#[tokio::test]
async fn insecure_dev_works_without_a_writable_home() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    fs::write(user.0.path().join(".config"), "not a folder").unwrap();
    let dev = user.dev("--insecure").await;
    let context = Context::read(dev.export.as_ref().unwrap()).unwrap();
    assert_eq!((context.authority, context.token), (None, None));
    user.run(&format!("--endpoints {} {STATUS}", context.endpoints[0]));
    dev.stop().await;
}

#[cfg(target_os = "linux")] // Other systems have no /dev/shm.
#[test]
fn a_private_cluster_needs_no_folder_tmp() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    let printed = exits_with(
        0,
        user.command("dev -- printenv PALISADE_TEST_CLUSTER").env("TMPDIR", user.file("missing")),
    );
    assert!(printed.contains("/dev/shm/palisade-dev-"), "{printed}");
}

#[cfg(target_os = "linux")] // Other systems have no 127.0.0.2.
#[tokio::test]
async fn dev_listens_only_where_it_is_asked_to() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    let dev = user.dev("--host 127.0.0.2").await;
    assert!(user.run(STATUS).starts_with("Healthy"));
    let status: serde_json::Value = serde_json::from_str(&user.run("status -o json")).unwrap();
    for node in status["nodes"].as_array().unwrap() {
        assert!(node["client_address"].as_str().unwrap().starts_with("127.0.0.2:"), "{node}");
        assert!(node["peer_address"].as_str().unwrap().starts_with("127.0.0.1:"), "{node}");
    }
    dev.stop().await;
}

#[tokio::test]
async fn a_refused_host_name_is_named() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    let dev = user.dev("--insecure").await;
    // The system resolves `127.1` without DNS, and a node takes it for a name.
    let endpoint = Context::read(user.file("dev.json")).unwrap().endpoints[0].replace("127.0.0.1", "127.1");
    for (code, command) in [(4, "status"), (4, "who a"), (125, "lock a -- true")] {
        let printed = exits_with(code, &mut user.command(&format!("--endpoints {endpoint} {command}")));
        assert!(printed.contains("refuses the host name \"127.1\""), "{printed}");
    }
    dev.stop().await;
}

#[tokio::test]
async fn status_shows_the_release_as_version_prints_it() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    let dev = user.dev("").await;
    let version = user.run("--version");
    let release = version.trim().strip_prefix("palisade ").unwrap();
    assert_eq!(release.split(' ').next(), Some(env!("CARGO_PKG_VERSION")));
    assert!(release.contains(env!("BUILD_COMMIT")), "{release}");
    assert_eq!(user.run(STATUS).matches(release).count(), 3);
    dev.stop().await;
}

#[test]
fn a_context_is_readable_for_others_only_if_asked() {
    let user = User::new();
    user.run("key new cluster.key");
    let new = "context new --key cluster.key --endpoints 127.0.0.1:1";
    for (flag, mode) in [("", 0o600), ("--readable", 0o644), ("", 0o600)] {
        user.run(&format!("{new} app.json {flag}"));
        assert_eq!(user.0.path().join("app.json").metadata().unwrap().permissions().mode() & 0o777, mode);
    }
    assert!(exits_with(2, &mut user.command(&format!("{new} app --readable"))).contains("needs a file"));
}

#[tokio::test]
async fn dev_keeps_its_key_with_its_data() {
    let (_turn, user) = (Turn::for_nodes(3), User::new());
    // Both runs need the same ports. These are below Linux's ephemeral range, so no other connection takes them in between.
    let line = format!("dev --data-dir data --port-base {}", 20_000 + std::process::id() % 400 * 30);
    let dev = user.try_dev(&line).await.unwrap();
    fs::copy(user.file("dev.json"), user.file("copy.json")).unwrap();
    dev.stop().await;
    let _dev = user.try_dev(&line).await.unwrap();
    user.run(&format!("--context copy {STATUS}"));
}

#[test]
fn contexts_are_found_in_the_documented_order() {
    let user = User::new();
    user.run("key new cluster.key");
    for name in ["flag", "variable", "selected"] {
        user.run(&format!("context new {name} --key cluster.key --endpoints {name}:1"));
    }
    // The endpoint shows which setting was chosen. Each row has the flags, the environment variables, the expected endpoint,
    // and whether TLS is used.
    let both = [("PALISADE_ENDPOINTS", "plain:1"), ("PALISADE_CONTEXT", "variable")];
    for (flags, variables, endpoint, tls) in [
        ("--context flag", &both[..], "flag:1", true),
        ("--endpoints one:1", &both, "one:1", true),
        ("", &both, "variable:1", true),
        ("", &both[..1], "plain:1", false),
        ("", &[("PALISADE_ENDPOINTS", ""), ("PALISADE_CONTEXT", "")], "selected:1", true),
        ("", &[("XDG_CONFIG_HOME", "/dev/null")], "127.0.0.1:7170", false),
    ] {
        for line in [format!("{flags} context show -o json"), format!("context show -o json {flags}")] {
            let shown = exits_with(0, user.command(&line).envs(variables.iter().copied()));
            let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
            assert!(
                shown["endpoints"][0] == endpoint && shown["tls"] == tls,
                "{line} {variables:?}: {shown}"
            );
        }
    }
}

#[test]
fn context_commands_destroy_no_other_file() {
    let user = User::new();
    user.run("key new cluster.key");
    user.run("context new --key cluster.key --endpoints a:1");
    for line in [
        "context new --key cluster.key --endpoints b:1",
        "context new cluster.key --key cluster.key --endpoints a:1",
        "context new other --key cluster.key --endpoints no-port",
        "context new other --key cluster.key --endpoints a:1 --authority cluster.key",
        "context remove cluster.key",
        "context use current",
        "context use other",
    ] {
        exits_with(2, &mut user.command(line));
    }
    user.run("context new --key cluster.key --endpoints b:1 --force");
    user.run("context remove root");
    assert!(user.run("context").starts_with("You have no contexts"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_get_the_context_path_but_not_the_access_token() {
    let (live, user) = (Live::start(1).await, User::new());
    fs::write(user.0.path().join("ca.crt"), live.cluster.key().authority()).unwrap();
    let create = format!("context new --authority ca.crt --endpoints {} --key", live.address(0));
    exits_with(0, user.command(&create).arg(live.cluster.key_file()));
    for line in ["lock a -- env", "elect a -- env"] {
        let printed = user.run(line);
        assert!(
            printed.contains(&format!("PALISADE_CONTEXT={}\n", user.file("root.json").display())),
            "{printed}"
        );
        assert!(!printed.contains(&live.root_token()), "{line}");
    }
    for line in ["context", "context -o json", "context show", "config show --context root", "-vv locks"] {
        assert!(!user.run(line).contains(&live.root_token()), "{line}");
    }
    exits_with(0, user.command("lock a --").args([env!("CARGO_BIN_EXE_palisade"), "who", "a"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_contexts_list_the_members_after_a_replacement() {
    let mut live = Live::start(3).await;
    let before = live.root_context();
    live.join_node().await;
    eventually("n1 is removed", async || {
        live.palisade().args(["admin", "remove-node", "n1"]).output().unwrap().status.success().then_some(())
    })
    .await;
    eventually("n1 ends", async || live.cluster.ended(0)).await;
    live.wait_for_members(&[1, 2, 3], &[]).await;
    let print = |context: &Context, line: &str| {
        let output = live.palisade_as(&live.save(context)).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };
    let members = [1, 2, 3].map(|node| live.address(node));
    for line in ["access add worker", "access renew worker"] {
        assert_eq!(print(&before, line)["endpoints"], serde_json::json!(members));
    }
    let server = &print(&before, "context kubeconfig")["clusters"][0]["cluster"]["server"];
    assert_eq!(*server, format!("https://{}", members[0]));

    let balancer = forward_to(members[0].to_owned()).await;
    for (endpoints, count) in
        [(vec![balancer.clone()], 1), (vec![balancer.clone(), members[1].to_owned()], 4)]
    {
        let issued = print(&Context { endpoints, ..before.clone() }, "access renew worker");
        let listed = issued["endpoints"].as_array().unwrap();
        assert!(listed[0] == balancer && listed.len() == count, "{listed:?}");
    }
}

/// Starts a stand-in for a load balancer or a published port, and returns its address.
async fn forward_to(node: String) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = tokio::net::TcpStream::connect(&node).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    address
}
