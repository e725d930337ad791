//! Returns the command line and the address of each node.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use palisade_testkit::process::serve_with;

use super::{CONTEXT, NODES, Service, StartKind};

/// The paths of etcd and Palisade, so that you can measure any version. ZooKeeper and Redis come from the system's packages.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) etcd: String,
    pub(crate) palisade: PathBuf,
    /// What a round trip between two nodes of etcd or Palisade takes longer.
    pub(crate) round_trip: Duration,
}

/// Ports on 127.0.0.1. Each constant is the port of the first node.
const ETCD: usize = 23_790;
const ZOOKEEPER: usize = 21_810;
const ZOOKEEPER_PEERS: usize = 22_880;
const ZOOKEEPER_ELECTION: usize = 23_880;
const REDIS: usize = 26_379;
const BARE_LOG: usize = 27_010;
const PALISADE: usize = 27_170;
/// Distance between the client ports of two nodes of etcd or Palisade. A node's peer port is its client port plus 1.
const PORT_STEP: usize = 10;

/// The class path of ZooKeeper in Debian's package.
const ZOOKEEPER_CLASSES: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/*";

/// Returns the client port of a node.
fn port(service: Service, node: usize) -> usize {
    match service {
        Service::Etcd => ETCD + PORT_STEP * node,
        Service::ZooKeeper => ZOOKEEPER + node,
        Service::Redis => REDIS,
        Service::BareLog => BARE_LOG + node,
        Service::Palisade => PALISADE + PORT_STEP * node,
    }
}

/// Returns the address of a node's client port, as `host:port`.
pub(super) fn endpoint(service: Service, node: usize) -> String {
    format!("127.0.0.1:{}", port(service, node))
}

/// Returns the address at which a node of etcd or Palisade listens for the others.
pub(super) fn peer_listen(service: Service, node: usize) -> String {
    format!("127.0.0.1:{}", port(service, node) + 1)
}

/// Returns the address at which the others reach it. With a longer round trip, that is a relay.
pub(super) fn peer_address(service: Service, node: usize, programs: &Programs) -> String {
    format!("127.0.0.1:{}", port(service, node) + if programs.round_trip.is_zero() { 1 } else { 3 })
}

/// Returns the address at which a node of Palisade serves its metrics without TLS.
pub(crate) fn metrics_endpoint(node: usize) -> String {
    format!("127.0.0.1:{}", port(Service::Palisade, node) + 2)
}

/// Fails if another program uses the client port of a node. Otherwise the benchmark would measure that program.
pub(super) fn check_port(service: Service, node: usize) -> Result<()> {
    let port = port(service, node);
    let listener = TcpListener::bind(format!("127.0.0.1:{port}"));
    listener
        .map(drop)
        .with_context(|| format!("port {port} of {service:?} is in use; stop the other run first"))
}

fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).into()
}

/// Returns the command line that starts a node. The node stores its data in `folder`.
pub(super) fn command(
    service: Service,
    node: usize,
    folder: &Path,
    programs: &Programs,
    kind: StartKind,
) -> Result<Vec<String>> {
    match service {
        Service::Etcd => Ok(etcd(node, folder, programs, kind)),
        Service::ZooKeeper => zookeeper(node, folder),
        Service::Redis => Ok(redis(folder)),
        Service::BareLog => {
            let this_program = std::env::current_exe()?.display().to_string();
            let ports: Vec<String> = (0..NODES).map(|node| (BARE_LOG + node).to_string()).collect();
            let node = node.to_string();
            Ok(words([
                &this_program,
                "bare-log-node",
                &node,
                &folder.display().to_string(),
                &ports.join(","),
            ]))
        }
        Service::Palisade => {
            let member = |node| format!("n{}={}", node + 1, peer_address(service, node, programs));
            let members = format!("--members={}", (0..NODES).map(member).collect::<Vec<_>>().join(","));
            let addresses = (endpoint(service, node), peer_listen(service, node));
            let program = programs.palisade.canonicalize()?;
            let key = folder.with_file_name("cluster.key").display().to_string();
            run(&program, &["key", "new", "--if-missing", &key])?;
            let context = folder.with_file_name(CONTEXT);
            if !context.exists() {
                let (context, endpoints) = (context.display().to_string(), service.endpoints().join(","));
                run(&program, &["context", "new", &context, "--key", &key, "--endpoints", &endpoints])?;
            }
            let serve =
                serve_with(&program, &format!("n{}", node + 1), members, &addresses, &folder.join("data"));
            Ok([serve, words(["--key", &key, "--metrics-listen", &metrics_endpoint(node)])].concat())
        }
    }
}

/// Creates a Palisade cluster from its started nodes. The nodes of 0.5.0, which has no `init`, do that themselves.
pub(super) fn init(program: &Path, context: &Path) -> Result<()> {
    let program = program.canonicalize()?;
    if run(&program, &["init", "--help"]).is_err() {
        return Ok(());
    }
    run(&program, &["--context", &context.display().to_string(), "init"])
}

fn run(program: &Path, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn etcd(node: usize, folder: &Path, programs: &Programs, kind: StartKind) -> Vec<String> {
    let peer = |node: usize| format!("http://{}", peer_address(Service::Etcd, node, programs));
    let client = format!("http://{}", endpoint(Service::Etcd, node));
    let members: Vec<String> = (0..NODES).map(|node| format!("n{node}={}", peer(node))).collect();
    words([
        &programs.etcd,
        "--name",
        &format!("n{node}"),
        "--data-dir",
        &folder.join("data").display().to_string(),
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
        "--listen-peer-urls",
        &format!("http://{}", peer_listen(Service::Etcd, node)),
        "--initial-advertise-peer-urls",
        &peer(node),
        "--initial-cluster",
        &members.join(","),
        "--initial-cluster-state",
        if kind == StartKind::First { "new" } else { "existing" },
        "--initial-cluster-token",
        "bench",
        "--log-level",
        "error",
    ])
}

fn zookeeper(node: usize, folder: &Path) -> Result<Vec<String>> {
    let data = folder.join("data");
    fs::create_dir_all(&data)?;
    fs::write(data.join("myid"), format!("{}\n", node + 1))?;
    let mut settings = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n\
         maxClientCnxns=0\n4lw.commands.whitelist=*\nadmin.enableServer=false\nstandaloneEnabled=false\n",
        data.display(),
        ZOOKEEPER + node
    );
    for node in 0..NODES {
        let (peer, election) = (ZOOKEEPER_PEERS + node, ZOOKEEPER_ELECTION + node);
        settings += &format!("server.{}=127.0.0.1:{peer}:{election}\n", node + 1);
    }
    let file = folder.join("zoo.cfg");
    fs::write(&file, settings)?;
    fs::write(
        folder.join("log4j.properties"),
        "log4j.rootLogger=WARN, A\nlog4j.appender.A=org.apache.log4j.ConsoleAppender\n\
         log4j.appender.A.layout=org.apache.log4j.PatternLayout\n\
         log4j.appender.A.layout.ConversionPattern=%d %p %c %m%n\n",
    )?;
    Ok(words([
        "java",
        "-cp",
        &format!("{}:{ZOOKEEPER_CLASSES}", folder.display()),
        &format!("-Dzookeeper.log.dir={}", folder.display()),
        "org.apache.zookeeper.server.quorum.QuorumPeerMain",
        &file.display().to_string(),
    ]))
}

fn redis(folder: &Path) -> Vec<String> {
    let (port, folder) = (REDIS.to_string(), folder.display().to_string());
    let mut words = words(["redis-server", "--port", &port, "--bind", "127.0.0.1", "--dir", &folder]);
    words.extend(["--appendonly", "yes", "--appendfsync", "always", "--save", ""].map(str::to_owned));
    words.extend(["--daemonize", "no"].map(str::to_owned));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_port_in_use_names_it() {
        let taken = TcpListener::bind(endpoint(Service::BareLog, 2)).expect("the port is free");
        let error = check_port(Service::BareLog, 2).expect_err("the port is in use");
        assert!(error.to_string().contains("27012"), "{error}");
        drop(taken);
        assert!(check_port(Service::BareLog, 2).is_ok());
    }
}
