//! Controls the three nodes of `docker-compose.yml`. Each test run has its own Compose project name and host ports, so it
//! doesn't collide with other clusters on the machine.

use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_proto::v1;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::docker::{self, clean_up, docker, output};
use crate::image::Image;
use crate::ports::free_ports;
use crate::wait_until;

pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// A running node responds within this time.
const RESPONSE_WAIT: Duration = Duration::from_secs(2);

/// A Compose project with three nodes. Dropping it removes all its containers, networks and volumes.
pub(crate) struct Cluster {
    /// The command that runs Compose: `docker compose` or `docker-compose`.
    program: Vec<&'static str>,
    project: String,
    /// The client port of each node on the host, in the order of `NODES`.
    ports: [u16; NODES.len()],
    /// The folder for the context files of clients.
    folder: TempDir,
    pub(crate) image: Image,
}

impl Cluster {
    pub(crate) async fn new(image: Image) -> Self {
        let has_plugin = docker::run("docker", &["compose", "version"], &[]).await.status.success();
        let program = if has_plugin { vec!["docker", "compose"] } else { vec!["docker-compose"] };
        Self {
            program,
            project: format!("palisade-test-{}", std::process::id()),
            ports: free_ports(),
            folder: TempDir::new().unwrap(),
            image,
        }
    }

    /// Returns the variables with which `docker-compose.yml` selects the ports and the image.
    fn environment(&self) -> Vec<(String, String)> {
        let ports = NODES.iter().zip(&self.ports);
        let ports =
            ports.map(|(node, port)| (format!("PALISADE_{}_PORT", node.to_uppercase()), port.to_string()));
        ports.chain([("PALISADE_IMAGE".to_owned(), self.image.name.clone())]).collect()
    }

    /// Returns all arguments that `program[0]` needs to run a Compose command for this project.
    fn arguments<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        let project = ["--project-name", &self.project];
        self.program[1..].iter().copied().chain(project).chain(arguments.iter().copied()).collect()
    }

    /// Runs a Compose command that must succeed, and returns its output.
    pub(crate) async fn compose(&self, arguments: &[&str]) -> String {
        output(self.program[0], &self.arguments(arguments), &self.environment()).await
    }

    /// Runs `palisade` in the client container.
    pub(crate) async fn run_client(&self, arguments: &[&str]) -> Output {
        let arguments = [&["run", "--rm", "client"], arguments].concat();
        docker::run(self.program[0], &self.arguments(&arguments), &self.environment()).await
    }

    /// Creates the contexts for clients on the host and in other containers, as `docs/operate/docker.md` describes.
    pub(crate) async fn create_contexts(&self) {
        let on_host = (self.host_context(), self.endpoints().join(","));
        let in_container = (self.container_context(), NODES.map(|node| format!("{node}:7170")).join(","));
        for (path, endpoints) in [on_host, in_container] {
            let context =
                self.compose(&["run", "--rm", "-T", "context", "-", "--endpoints", &endpoints]).await;
            std::fs::write(path, context).unwrap();
        }
    }

    pub(crate) fn host_context(&self) -> PathBuf {
        self.folder.path().join("host.json")
    }

    pub(crate) fn container_context(&self) -> PathBuf {
        self.folder.path().join("container.json")
    }

    /// Returns the configuration of a client on the host.
    pub(crate) fn config(&self) -> ClientConfig {
        ClientConfig::from_context_file(self.host_context()).unwrap()
    }

    /// Checks that `docker-compose`, and `docker compose` if it is installed, accept `docker-compose.yml` without warnings.
    /// Panics if `docker-compose` is missing.
    pub(crate) async fn check_compose_file(&self) {
        for program in [self.program.as_slice(), &["docker-compose"]] {
            let arguments: Vec<_> = program[1..].iter().copied().chain(["config", "--quiet"]).collect();
            let output = docker::run(program[0], &arguments, &self.environment()).await;
            let printed = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(output.status.success() && printed.is_empty(), "{program:?}: {printed}");
        }
    }

    /// Starts the nodes, acquires a lock, and waits until all are healthy.
    pub(crate) async fn up(&self) {
        self.compose(&["up", "--detach"]).await;
        // The first command comes before the health checks pass, as it would from a user. It must succeed all the same.
        self.compose(&["run", "--rm", "client", "--timeout", "60s", "lock", "x", "--", "true"]).await;
        for node in NODES {
            self.wait_until_healthy(node).await;
        }
    }

    /// Waits until Docker reports that the node is healthy.
    pub(crate) async fn wait_until_healthy(&self, node: &str) {
        let container = self.container(node).await;
        wait_until(&format!("{node} is healthy"), async || {
            docker(&["inspect", "--format", "{{.State.Health.Status}}", &container]).await == "healthy"
        })
        .await;
    }

    /// Returns the ID of a node's container, which may be stopped.
    pub(crate) async fn container(&self, node: &str) -> String {
        let project = format!("label=com.docker.compose.project={}", self.project);
        let service = format!("label=com.docker.compose.service={node}");
        let found = docker(&["ps", "--all", "--quiet", "--filter", &project, "--filter", &service]).await;
        assert!(!found.is_empty() && !found.contains('\n'), "containers of {node}: {found:?}");
        found
    }

    /// Returns the name of the Docker network in which clients reach the nodes.
    pub(crate) fn network(&self) -> String {
        format!("{}_default", self.project)
    }

    /// Returns the name of the Docker network for the traffic between the nodes.
    pub(crate) fn peer_network(&self) -> String {
        format!("{}_peers", self.project)
    }

    /// Returns the IP address at which the other nodes reach a node.
    pub(crate) async fn peer_address(&self, node: &str) -> String {
        let format = format!("{{{{(index .NetworkSettings.Networks {:?}).IPAddress}}}}", self.peer_network());
        docker(&["inspect", "--format", &format, &self.container(node).await]).await
    }

    /// Returns the address of a node for clients on the host.
    pub(crate) fn endpoint(&self, node: &str) -> String {
        let at = NODES.iter().position(|known| *known == node).unwrap();
        format!("127.0.0.1:{}", self.ports[at])
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        NODES.iter().map(|node| self.endpoint(node)).collect()
    }

    /// Returns the status that a node reports, or `None` if it doesn't respond.
    pub(crate) async fn status(&self, node: &str) -> Option<v1::GetStatusResponse> {
        let client =
            Client::new(ClientConfig { endpoints: vec![self.endpoint(node)], ..self.config() }).unwrap();
        timeout(RESPONSE_WAIT, client.status(false)).await.ok()?.ok()
    }

    /// Waits until a node serves requests and reports itself as the leader. Returns its name and its term.
    pub(crate) async fn leader(&self) -> (&'static str, u64) {
        let mut leader = None;
        wait_until("there is a leader", async || {
            for node in NODES {
                let status = self.status(node).await.filter(|status| status.serving);
                let as_leader = status.filter(|status| status.leader == node);
                // Two nodes can report that they lead, if one hasn't noticed yet that it was replaced. The higher term wins.
                leader = leader.max(as_leader.map(|status| (status.term, node)));
            }
            leader.is_some()
        })
        .await;
        leader.map(|(term, node)| (node, term)).unwrap()
    }

    /// Waits until `node` reports that all three nodes are reachable and have caught up.
    pub(crate) async fn wait_for_all_nodes(&self, node: &str) {
        wait_until("all nodes have caught up", async || {
            self.status(node).await.is_some_and(|status| {
                let committed = status.nodes.iter().map(|node| node.committed).max().unwrap_or(0);
                // A client writes to the log all the time, so a lag of fewer than 100 entries counts as caught up.
                let has_caught_up = |node: &v1::Node| {
                    node.role() != v1::node::Role::Unreachable && node.applied + 100 > committed
                };
                status.serving && status.nodes.len() == NODES.len() && status.nodes.iter().all(has_caught_up)
            })
        })
        .await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let environment = self.environment();
        let program = self.program[0];
        if std::thread::panicking() {
            eprintln!("{}", clean_up(program, &self.arguments(&["logs", "--tail", "60"]), &environment));
        }
        // A failed scenario can leave containers that Compose didn't start. They would prevent the removal of the networks.
        let [clients, peers] = [self.network(), self.peer_network()].map(|name| format!("network={name}"));
        let all =
            clean_up("docker", &["ps", "--all", "--quiet", "--filter", &clients, "--filter", &peers], &[]);
        for container in all.split_whitespace() {
            clean_up("docker", &["rm", "--force", "--volumes", container], &[]);
        }
        clean_up(program, &self.arguments(&["down", "--volumes", "--remove-orphans"]), &environment);
    }
}
