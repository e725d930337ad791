//! The workload W1 in a *driver*: a program that uses the client library of another language.
//!
//! A driver gets the endpoints and the number of tasks as its arguments. For each line on its standard input, it prints how many
//! cycles it has done so far. It prints the first number only after its warm-up, and exits at the first error.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use palisade_testkit::measure::sample;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::Load;
use crate::backend::Backend;
use crate::cluster::Cluster;
use crate::measure::Window;

/// Runs the workload with `tasks` tasks for `duration`, and returns its results.
pub(crate) async fn drive(
    driver: &Path,
    backend: &dyn Backend,
    cluster: &Cluster,
    tasks: usize,
    duration: Duration,
    load: Load,
) -> Result<Value> {
    let variant = match load {
        Load::Shared | Load::Leader => None,
        Load::Fleet => Some("fleet"),
        Load::UniqueNames => Some("unique"),
    };
    let is_go =
        driver.canonicalize()?.file_name().is_some_and(|name| name.to_string_lossy().starts_with("go"));
    ensure!(variant.is_none() || is_go, "only the Go drivers have this workload");
    // A single task connects to the leader, as in the other backends.
    let mut endpoints = cluster.service().endpoints();
    endpoints.rotate_left(cluster.leader().await?);
    let mut process = Command::new(driver)
        .args([endpoints.join(","), tasks.to_string()])
        .args(variant)
        .env("PALISADE_CONTEXT", cluster.context())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("could not start {}", driver.display()))?;
    let pid = [process.id().context("the driver has ended")?];
    let mut input = process.stdin.take().context("the driver has no input")?;
    let mut output = BufReader::new(process.stdout.take().context("the driver has no output")?).lines();
    let mut count = async || -> Result<u64> {
        input.write_all(b"\n").await?;
        Ok(output.next_line().await?.context("the driver has ended")?.parse()?)
    };
    count().await?;
    let window = Window::open(backend, cluster).await;
    let (before, cpu_before) = (count().await?, sample(&pid).cpu_s());
    tokio::time::sleep(duration).await;
    let (cycles, cpu_s) = (count().await? - before, sample(&pid).cpu_s() - cpu_before);
    let mut measured = window.close(backend, cycles).await;
    measured["cli_cpu_per_1k"] = json!(cpu_s / cycles.max(1) as f64 * 1_000.0);
    measured["cli_cores"] = json!(cpu_s / duration.as_secs_f64());
    process.kill().await?;
    Ok(json!({ "m": measured }))
}
