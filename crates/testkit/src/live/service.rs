//! Runs the example `fenced_service` as a process. This HTTP and gRPC service stores orders, and rejects writes with a stale
//! token.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::{Live, example, soon};

/// A running `fenced_service`. A shell loop starts it again whenever it ends. Dropping this value kills the loop and the service.
pub struct Service {
    /// The shell, which leads the process group.
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    pub address: String,
    pub data: PathBuf,
    /// The file with the process ID of the current service process.
    pid: PathBuf,
}

/// Starts the service again and again, and writes the process ID of the current one to a file.
const RESTART_LOOP: &str = r#"pid=$1; shift; while :; do "$@" & echo $! > "$pid"; wait $!; done"#;

/// Returns a free port that no other service of this process gets. The system could assign one port twice, because it is free while
/// its service starts or restarts, and a test would then write to another test's service.
fn unused_port(host: &str) -> u16 {
    // This is above the nodes' ports, and below those that the system assigns.
    static NEXT: AtomicU16 = AtomicU16::new(19_000);
    let mut ports = std::iter::repeat_with(|| NEXT.fetch_add(1, Ordering::Relaxed)).take(1_000);
    ports.find(|port| TcpListener::bind((host, *port)).is_ok()).expect("a free port")
}

impl Service {
    /// Starts the service. It stores its orders in the file `data`, protected by `lock`. `more` are further flags.
    pub async fn start(live: &Live, lock: &str, data: &Path, more: &[&str]) -> Self {
        // The loopback address is derived from the test's process ID. So no other process takes the port while the service
        // restarts. Other systems than Linux have only 127.0.0.1.
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let listen =
            if cfg!(target_os = "linux") { format!("127.42.{high}.{low}") } else { "127.0.0.1".to_owned() };
        let port = unused_port(&listen);
        let address = format!("{listen}:{port}");
        let pid = data.with_extension("pid");
        let mut command = Command::new("sh");
        command.args(["-c", RESTART_LOOP, "restart-loop"]).arg(&pid).arg(example("fenced_service"));
        command.args(["--listen", &address, "--context"]).arg(live.root_context_file());
        command.args(["--lock", lock, "--data"]).arg(data).args(more);
        let log = std::fs::File::create(data.with_extension("log")).unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        command.process_group(0).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut service = Self { child, output, address, data: data.to_owned(), pid };
        let line = soon("the service listens", service.output.next_line()).await.unwrap();
        assert_eq!(line, Some(format!("listening on http://{}", service.address)));
        service
    }

    /// Returns a shell command that ends the current process of the service, and waits for its end. The shell loop then
    /// starts a new process.
    pub fn restart_command(&self) -> String {
        let pid = self.pid.display();
        format!("p=$(cat {pid}) && kill $p && while kill -0 $p 2> /dev/null; do sleep 0.02; done")
    }

    /// Returns the stored orders, each with its token in front.
    pub fn orders(&self) -> Vec<String> {
        std::fs::read_to_string(&self.data).unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let group = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(group) = group {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
