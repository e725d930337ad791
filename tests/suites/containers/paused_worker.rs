//! Pauses the container of a lock holder until its lease has expired, and lets it write afterwards.
//!
//! The holder writes to a service in another container. A service that checks tokens rejects the late write, and one without the
//! check accepts it. Both programs are in `examples/`: the holder is `order_worker`, and the service is `fenced_service`.
//!
//! The first worker writes the orders `A1` and, after its pause, `A2`. During the pause, the second worker writes `B1`.

use std::path::Path;
use std::process::Stdio;

use palisade_testkit::live::example;
use rustix::process::{getgid, getuid};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::docker::docker;
use crate::{WAIT_TIMEOUT, wait_until};

/// The directory of the examples in a container.
const EXAMPLES: &str = "/examples";
/// The exit code of a worker whose write was rejected.
const REJECTED: i32 = 4;

pub(crate) async fn a_paused_workers_write_is_rejected(cluster: &Cluster) {
    let service = Service::start(cluster, "fenced", &[]).await;
    let mut first = pause_until_superseded(cluster, &service).await;
    let rejected = first.next_line().await;
    let problem: Value = serde_json::from_str(rejected.trim_prefix("rejected: ")).unwrap();
    let number = |field: &str| problem[field].as_u64().unwrap();
    assert_eq!((&problem["title"], &problem["status"]), (&"STALE".into(), &412.into()));
    first.end(REJECTED).await;

    let (texts, tokens) = service.orders();
    assert_eq!(texts, ["A1", "B1"]);
    assert_eq!((number("presented"), number("lowest_accepted")), (tokens[0], tokens[1]));
    assert!(tokens[0] < tokens[1], "{tokens:?}");
    service.end().await;
}

/// Runs the same scenario with a service that checks no tokens. The late order `A2` is stored after `B1`.
pub(crate) async fn without_a_fence_the_late_write_is_accepted(cluster: &Cluster) {
    let service = Service::start(cluster, "unfenced", &["--wrong", "unfenced"]).await;
    let mut first = pause_until_superseded(cluster, &service).await;
    assert_eq!(first.next_line().await, "written: A2");
    // The worker exits with 1, but only because the release of its lost lock fails.
    first.end(1).await;
    let (texts, tokens) = service.orders();
    assert_eq!(texts, ["A1", "B1", "A2"]);
    assert!(tokens[0] == tokens[2] && tokens[0] < tokens[1], "{tokens:?}");
    service.end().await;
}

/// Pauses a worker after its first order, until a second worker has got the lock and has written. Then lets the first worker
/// continue with its second order, and returns it. Its next line of output is the result of that late write.
async fn pause_until_superseded(cluster: &Cluster, service: &Service) -> Worker {
    let mut first = Worker::start(cluster, service, "first").await;
    assert_eq!(first.next_line().await, "claimed");
    assert_eq!(first.order("A1").await, "written: A1");
    docker(&["pause", &first.container]).await;

    // The second worker gets the lock when the lease of the first one has expired.
    let mut second = Worker::start(cluster, service, "second").await;
    assert_eq!(second.next_line().await, "claimed");
    assert_eq!(second.order("B1").await, "written: B1");

    // This order waits in the stdin of the paused worker, which sends it as soon as it continues.
    first.send("A2").await;
    docker(&["unpause", &first.container]).await;
    second.end(0).await;
    first
}

/// Returns a `docker run` command for an example, in the network of the nodes and with the user of this test.
fn docker_run(cluster: &Cluster, name: &str, program: &str) -> Command {
    let user = format!("{}:{}", getuid().as_raw(), getgid().as_raw());
    let binary = example(program);
    let examples = format!("{}:{EXAMPLES}:ro", binary.parent().unwrap().display());
    let mut command = Command::new("docker");
    command.args(["run", "--rm", "--interactive", "--name", name, "--network", &cluster.network()]);
    command.args(["--user", &user, "--volume", &examples]);
    let context = format!("{}:/context.json:ro", cluster.container_context().display());
    command.args(["--volume", &context, "--env", "PALISADE_CONTEXT=/context.json"]);
    command.args(["--entrypoint", &format!("{EXAMPLES}/{program}")]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

/// The service `fenced_service` in a container.
struct Service {
    container: String,
    folder: tempfile::TempDir,
    process: Child,
}

impl Service {
    async fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name = format!("{}-{name}", cluster.network());
        let mut command = docker_run(cluster, &name, "fenced_service");
        command.args(["--volume", &format!("{}:/data", folder.path().display()), &cluster.image.name]);
        command.args(["--listen", "0.0.0.0:8080", "--lock", "orders", "--data", "/data/orders"]).args(flags);
        let process = command.spawn().unwrap();
        let service = Self { container: name, folder, process };
        wait_until("the service listens", async || {
            service.marks_file().exists()
                && docker(&["logs", &service.container]).await.contains("listening on")
        })
        .await;
        service
    }

    /// Returns the file with the high-water marks. The service creates it before it listens.
    fn marks_file(&self) -> std::path::PathBuf {
        self.folder.path().join("orders.marks")
    }

    /// Returns the stored orders and their tokens.
    fn orders(&self) -> (Vec<String>, Vec<u64>) {
        let orders = std::fs::read_to_string(Path::new(self.folder.path()).join("orders")).unwrap();
        let lines = orders.lines().filter_map(|line| line.split_once(' '));
        lines.map(|(token, text)| (text.to_owned(), token.parse::<u64>().unwrap())).unzip()
    }

    async fn end(mut self) {
        docker(&["kill", &self.container]).await;
        timeout(WAIT_TIMEOUT, self.process.wait()).await.expect("the container exits in time").unwrap();
    }
}

/// The example `order_worker` in a container. It sends each line of its input as an order, and prints the result.
struct Worker {
    container: String,
    process: Child,
    orders: ChildStdin,
    stdout_lines: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    async fn start(cluster: &Cluster, service: &Service, name: &str) -> Self {
        let name = format!("{}-{name}", service.container);
        let mut command = docker_run(cluster, &name, "order_worker");
        command.arg(&cluster.image.name);
        command.args([&format!("{}:8080", service.container), "--lock", "orders"]);
        let mut process = command.spawn().unwrap();
        let orders = process.stdin.take().unwrap();
        let stdout_lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { container: name, process, orders, stdout_lines }
    }

    async fn send(&mut self, order: &str) {
        self.orders.write_all(format!("{order}\n").as_bytes()).await.unwrap();
        self.orders.flush().await.unwrap();
    }

    async fn next_line(&mut self) -> String {
        let line = timeout(WAIT_TIMEOUT, self.stdout_lines.next_line())
            .await
            .expect("the worker prints a line in time")
            .unwrap();
        line.expect("the worker is still running")
    }

    /// Sends an order, and returns the result that the worker prints.
    async fn order(&mut self, order: &str) -> String {
        self.send(order).await;
        self.next_line().await
    }

    /// Closes the stdin of the worker, and checks its exit code.
    async fn end(mut self, code: i32) {
        drop(self.orders);
        let status =
            timeout(WAIT_TIMEOUT, self.process.wait()).await.expect("the container exits in time").unwrap();
        assert_eq!(status.code(), Some(code));
    }
}
