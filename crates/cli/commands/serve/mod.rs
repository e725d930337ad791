//! `palisade serve`: runs one node until a signal stops it or it fails.

mod args;

use palisade_host::Host;
use palisade_server::{Node, keep_running};
use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::args::ServeArgs;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::help::variables;

/// Disables core dumps and raises the limit of open files. Call this before the node reads the cluster key.
pub(crate) fn prepare_process() {
    if let Err(error) = palisade_host::disable_core_dumps() {
        tracing::warn!(%error, "could not disable core dumps, so they can contain the cluster key");
    }
    if let Err(error) = palisade_host::raise_open_files_max() {
        tracing::info!(%error, "could not raise the limit of open files");
    }
}

/// Disables transparent huge pages (2 MB). The allocations of a node are small, so with huge pages a third of its memory would be
/// wasted.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "could not disable huge pages, so this node needs more memory");
    }
}

/// Keeps the node running after SIGHUP, which hooks send to servers after they rotate a log or renew a certificate. systemd would
/// take that death for a clean exit, and leave the node stopped. On a terminal, the signal still ends the node.
fn survive_hangups() -> std::io::Result<()> {
    // Check now, because a terminal is already gone when its SIGHUP arrives.
    if std::fs::File::open("/dev/tty").is_ok() {
        return Ok(());
    }
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("ignored SIGHUP; the node reloads its key and certificates automatically");
        }
    });
    Ok(())
}

pub(crate) async fn run(arguments: &ServeArgs) -> Result<Exit, Failure> {
    survive_hangups()?;
    disable_huge_pages();
    let config = arguments.config();
    if config.join.is_empty() && matches!(&config.members[..], [only] if only.name == arguments.name) {
        tracing::warn!("this cluster has only one node, so all locks are lost if this node is lost");
    }
    if arguments.insecure {
        tracing::warn!(
            "--insecure turns off TLS and access tokens, so everyone who can reach this node controls the cluster"
        );
    }
    let io_threads = config.io_threads;
    let node = Node::start(config, Host::system()).await.map_err(|error| {
        let failure = Failure::from(error);
        Failure::new(failure.exit, anyhow::Error::msg(variables::with_sources(&failure.to_string())))
    })?;
    tracing::info!(
        node = %arguments.name,
        id = node.id().0,
        clients = %node.client_address(),
        peers = %node.peer_address(),
        data = %arguments.data_dir.display(),
        release = env!("CARGO_PKG_VERSION"),
        commit = env!("BUILD_COMMIT"),
        io_threads,
        "started the node"
    );
    run_until_signal(node).await
}

/// Runs the node until SIGTERM or SIGINT. Returns an error if the node fails.
async fn run_until_signal(node: Node) -> Result<Exit, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    };
    // `keep_running` restarts the node within this process if the Raft code panics. Any other failure ends the process
    // without flushing the log, because the state of the log is then unknown. The next start recovers the log from the disk.
    let (node, signal) = keep_running(node, stop).await?;
    // `join!` polls `node.stop()` first. So the node already reports that it isn't ready when the log line appears.
    tokio::join!(node.stop(), async { tracing::info!(signal, "stopping the node") });
    Ok(Exit::OK)
}
