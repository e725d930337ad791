//! Benchmarks a cluster of three `palisade` processes with their data on disk, and checks that it loses no lock or
//! session meanwhile.
//!
//! `cargo bench --bench cluster -- --help` lists the workloads; `docs/performance.md` and `benches/RESULTS.md` explain them.
//! `TMPDIR` decides which disk the data is on.
//!
//! Three modules are shared by the workloads: `nodes` starts the cluster, `load` keeps it busy, and `probe` measures the
//! latency that another client sees. `tests/suites/soak` includes this file, and runs short versions of most workloads.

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
    /// Send more requests than the cluster can handle
    Overload,
    /// Keep the cluster saturated while followers are killed and paused
    Soak(soak::SoakArgs),
    /// Fill the cluster with locks, sessions and waiters
    Scale(scale::ScaleArgs),
    /// Compare a secure cluster with one that runs with --insecure
    Tls(security::TlsArgs),
    /// Kill the leader of a cluster with many sessions, and measure the time until the next grant
    Failover(security::FailoverArgs),
    /// Replace all nodes while sessions hold locks and a client writes to a resource that checks tokens
    Replace(replace::ReplaceArgs),
    /// Rotate the cluster key while the cluster is saturated
    Rotate {
        /// Number of tasks that acquire and release locks
        #[arg(long, default_value_t = 256)]
        tasks: usize,
    },
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<()> {
    // `cargo bench` adds the argument `--bench`, which clap would reject.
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

/// One row of a table, as pairs of column name and text. Rows don't need to have the same columns.
pub(crate) type Cells = Vec<(&'static str, String)>;

/// Prints rows as a Markdown table. Each row has a label, which goes into the first column.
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
