//! `palisade dev`: starts a test cluster of three nodes in this process.

mod context;
mod kept_id;
pub(super) mod nodes;
mod notes;
pub(super) mod ports;
mod private;

use std::ffi::OsString;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use self::context::DevContext;
use self::kept_id::KeptId;
use self::nodes::{LocalOptions, first_failure, start_nodes};
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Arguments of `palisade dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Client port of the first node; the other nodes add 10 and 20, and each node's peer port is its client port plus 1
    #[arg(long, default_value_t = 7_170, value_parser = crate::args::values::count::<u16>)]
    pub(crate) port_base: u16,
    /// IP address to listen on for clients; use 0.0.0.0 in a container
    #[arg(long, value_name = "ADDRESS", default_value_t = Ipv4Addr::LOCALHOST.into())]
    pub(crate) host: IpAddr,
    /// Directory for the data and the cluster key [default: keep them in memory only]
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Disable TLS and access tokens; anyone who can reach a node controls the cluster
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Log each change and each refused request to stderr as a line of JSON
    #[arg(long)]
    pub(crate) audit: bool,
    /// Command to run against a private cluster, such as your tests; palisade returns its exit code
    #[arg(last = true, conflicts_with_all = ["port_base", "host", "data_dir"])]
    pub(crate) command: Vec<OsString>,
}

pub(crate) async fn run(arguments: &DevArgs) -> Result<Exit, Failure> {
    let options =
        LocalOptions { data_dir: arguments.data_dir.as_deref(), is_insecure: arguments.insecure, id: None };
    if !arguments.command.is_empty() {
        return private::run(&arguments.command, options).await;
    }
    super::serve::prepare_process();
    let address = |host: IpAddr, offset: u16| {
        let port = arguments
            .port_base
            .checked_add(offset)
            .context("--port-base must be at most 65514, so that all ports are valid")?;
        Ok::<_, anyhow::Error>(SocketAddr::new(host, port).to_string())
    };
    let addresses = [0, 10, 20].map(|node| {
        Ok::<_, anyhow::Error>((
            address(arguments.host, node)?,
            address(Ipv4Addr::LOCALHOST.into(), node + 1)?,
        ))
    });
    let addresses = addresses.into_iter().collect::<Result<Vec<_>, _>>()?;
    let kept = arguments.data_dir.is_none().then(KeptId::take).flatten();
    let options = LocalOptions { id: kept.as_ref().map(|kept| kept.id), ..options };
    let (mut nodes, context) = start_nodes("dev", &addresses, options).await?;
    let endpoint = context.endpoints[0].clone();
    // Catch the signals before writing the context. Otherwise Ctrl-C could kill this process before it removes the file.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let context = DevContext::write(context).map_err(|error| Failure::new(Exit::USAGE, error))?;
    print_examples(arguments, &context, &endpoint);
    if arguments.insecure && !arguments.host.is_loopback() {
        say!(
            "palisade: warning: with --insecure, everyone who reaches {} controls this cluster",
            addresses[0].0
        );
    }
    // The nodes are dropped together. Everything that they have confirmed is on disk already. If they stopped one after the
    // other, each leader would try to transfer its leadership, and the last node would warn that it has lost its quorum.
    tokio::select! {
        failure = first_failure(&mut nodes) => Err(failure),
        _ = terminate.recv() => Ok(Exit::OK),
        _ = interrupt.recv() => Ok(Exit::OK),
    }
}

/// Prints commands to try.
fn print_examples(arguments: &DevArgs, context: &DevContext, endpoint: &str) {
    let context = context.describe();
    let curl = if arguments.insecure { "curl http" } else { "curl -K <(palisade context curl) https" };
    let console = if arguments.insecure {
        format!("http://{endpoint}/ui/")
    } else {
        format!(
            "https://{endpoint}/ui/\n  accept its certificate, and paste the output of `palisade context token`"
        )
    };
    let storage = match &arguments.data_dir {
        Some(directory) => format!("data in {}", directory.display()),
        None => "data in memory".to_owned(),
    };
    let text = format!(
        "palisade dev · 3 nodes in this process · {storage} · stop with Ctrl-C
{context}  palisade status
  palisade lock nightly -- sh -c 'echo token $PALISADE_TOKEN'
  {curl}://{endpoint}/metrics

  console: {console}
"
    );
    // The nodes run on this thread, and must work even if stdout is closed or blocked.
    std::thread::spawn(move || io::stdout().lock().write_all(text.as_bytes()));
}
