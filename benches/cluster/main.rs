//! Measures three real nodes with their data on disk, and checks that they lose nothing meanwhile.
//!
//! `cargo bench --bench cluster -- --help` lists the workloads; `docs/performance.md` and `docs/scale.md` explain them.
//! `TMPDIR` decides which disk the data is on.

mod load;
mod nodes;
mod overload;
mod probe;
pub(crate) mod replace;
pub(crate) mod scale;
pub(crate) mod security;
pub(crate) mod soak;

use std::process::Command;

use anyhow::{Result, ensure};
use clap::Parser;

use self::nodes::{BINARY, Nodes};

#[derive(Parser)]
pub(crate) enum Workload {
    /// Run `palisade bench` on a new cluster, for example `speed grant --tasks 64`
    Speed {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<String>,
    },
    /// Request more than the cluster can do
    Overload,
    /// Keep the cluster saturated while followers are killed and paused
    Soak(soak::SoakArgs),
    /// Fill the cluster with locks, sessions and waiters
    Scale(scale::ScaleArgs),
    /// Compare a secure cluster with one that runs with --insecure
    Tls(security::TlsArgs),
    /// Kill leaders of a cluster with many sessions
    Failover(security::FailoverArgs),
    /// Replace all nodes while sessions hold locks and a fenced writer works
    Replace(replace::ReplaceArgs),
    /// Rotate the cluster key while the cluster is saturated
    Rotate {
        #[arg(long, default_value_t = 256)]
        tasks: usize,
    },
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<()> {
    // Cargo adds `--bench`.
    match Workload::parse_from(std::env::args().filter(|argument| argument != "--bench")) {
        Workload::Speed { arguments } => speed(&arguments).await,
        Workload::Overload => overload::run().await,
        Workload::Soak(arguments) => soak::run(&arguments).await,
        Workload::Scale(arguments) => scale::run(&arguments).await,
        Workload::Tls(arguments) => security::compare(&arguments).await,
        Workload::Failover(arguments) => security::failover(&arguments).await,
        Workload::Replace(arguments) => replace::run(&arguments).await,
        Workload::Rotate { tasks } => security::rotate(tasks).await,
    }
}

async fn speed(arguments: &[String]) -> Result<()> {
    let nodes = Nodes::start(&[]).await?;
    let mut command = Command::new(BINARY);
    command.arg("bench").args(arguments).arg("--context").arg(&nodes.root);
    let status = tokio::task::spawn_blocking(move || command.status()).await??;
    ensure!(status.success(), "palisade bench ended with {status}");
    Ok(())
}

/// Cells of a table under the names of their columns. Rows don't need to have the same columns.
pub(crate) type Cells = Vec<(&'static str, String)>;

/// Prints rows as a Markdown table.
fn print_table(rows: &[(String, Cells)]) {
    let mut columns: Vec<&str> = Vec::new();
    for (name, _) in rows.iter().flat_map(|(_, cells)| cells) {
        if !columns.contains(name) {
            columns.push(name);
        }
    }
    println!("| | {} |\n|---|{}", columns.join(" | "), "---|".repeat(columns.len()));
    for (label, cells) in rows {
        let cell = |column: &&str| cells.iter().find(|(name, _)| name == column).map_or("", |(_, text)| text);
        println!("| {label} | {} |", columns.iter().map(cell).collect::<Vec<_>>().join(" | "));
    }
}
