//! Measures the resources that the services use between two points in time.

use std::path::PathBuf;
use std::time::Instant;

use palisade_testkit::measure::{Machine, Sample, cpu_of_this_process, sample, sample_of_the_machine};
use serde_json::{Map, Value, json};

use super::flushes;
use crate::backend::Backend;
use crate::cluster::Cluster;

/// A running measurement. It contains the state at its start.
pub(crate) struct Window {
    pids: Vec<u32>,
    data: PathBuf,
    /// The resources that the nodes had used before.
    servers: Sample,
    /// The CPU time that the main thread of each node had used before, in seconds.
    main_threads_s: Vec<f64>,
    /// The CPU time that this process had used before, in seconds.
    client_s: f64,
    /// What the whole machine had used before. The results show whether other programs disturbed the measurement.
    machine: Machine,
    /// The counters of the service at the start.
    counters: Vec<(String, f64)>,
    began: Instant,
    /// False if the kernel can't trace fsyncs, for example without root.
    counts_flushes: bool,
}

/// Returns the CPU time of a process's first thread in seconds, or 0 if the process has ended.
fn cpu_of_main_thread(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/schedstat")).unwrap_or_default();
    let nanos = text.split(' ').next().and_then(|nanos| nanos.parse::<f64>().ok());
    nanos.unwrap_or_default() / 1e9
}

impl Window {
    /// Starts a measurement.
    pub(crate) async fn open(backend: &dyn Backend, cluster: &Cluster) -> Self {
        let pids = cluster.pids();
        let data = cluster.folder().to_owned();
        let counters = backend.counters().await;
        let counts_flushes = flushes::start();
        Self {
            servers: sample(&pids),
            main_threads_s: pids.iter().copied().map(cpu_of_main_thread).collect(),
            client_s: cpu_of_this_process(),
            machine: sample_of_the_machine(&data),
            began: Instant::now(),
            pids,
            data,
            counters,
            counts_flushes,
        }
    }

    /// Ends the measurement and returns the results. `units` is the number of operations during this time.
    ///
    /// The names in the results consist of these parts:
    ///
    /// - `srv` stands for all nodes together, `cli` for this process, and `dev` for the disk that has the data.
    /// - `cpu_per_1k` is the CPU time in seconds for 1,000 operations, and `b_per` is bytes per operation.
    /// - `thread` is the busiest main thread of a node. In Palisade, that is the leader's thread for requests.
    /// - `cores` is the average number of busy cores, and `sys_frac` the fraction of the CPU time spent in the kernel.
    /// - `per_unit` has the fsyncs and the counters of the service, each divided by the number of operations.
    pub(crate) async fn close(self, backend: &dyn Backend, units: u64) -> Value {
        let secs = self.began.elapsed().as_secs_f64();
        let servers = sample(&self.pids);
        let threads = self.pids.iter().zip(&self.main_threads_s);
        let thread_s = threads.map(|(pid, before)| cpu_of_main_thread(*pid) - before).fold(0.0, f64::max);
        let client_s = cpu_of_this_process() - self.client_s;
        let machine = sample_of_the_machine(&self.data);
        let mut counts = if self.counts_flushes { flushes::stop(&self.pids) } else { Vec::new() };
        for (name, value) in backend.counters().await {
            if let Some((_, before)) = self.counters.iter().find(|(known, _)| *known == name) {
                counts.push((name, value - before));
            }
        }
        let units = units.max(1) as f64;
        let counts: Map<String, Value> =
            counts.into_iter().map(|(name, value)| (name, json!(value / units))).collect();
        let server_s = servers.cpu_s() - self.servers.cpu_s();
        let written_bytes = servers.write_bytes.saturating_sub(self.servers.write_bytes);
        json!({
            "secs": secs,
            "units": units,
            "rate": units / secs,
            "srv_cpu_per_1k": server_s / units * 1_000.0,
            "thread_cpu_per_1k": thread_s / units * 1_000.0,
            "srv_cores": server_s / secs,
            "srv_sys_frac": (servers.system_s - self.servers.system_s) / server_s.max(1e-9),
            "cli_cpu_per_1k": client_s / units * 1_000.0,
            "cli_cores": client_s / secs,
            "machine_cores": (machine.busy_s - self.machine.busy_s) / secs,
            "steal_cores": (machine.stolen_s - self.machine.stolen_s) / secs,
            "srv_write_b_per": written_bytes as f64 / units,
            "dev_write_b_per": machine.write_bytes.saturating_sub(self.machine.write_bytes) as f64 / units,
            "srv_pss_mb": servers.pss_kb as f64 / 1_024.0,
            "srv_threads": servers.threads,
            "flushes_counted": self.counts_flushes,
            "per_unit": counts,
        })
    }
}
