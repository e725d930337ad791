//! Measures latencies for benchmarks. It also reads the processor time, memory and disk writes of processes and of the
//! whole machine from `/proc`. Values that are missing there count as 0.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

/// The longest latency that a histogram can record: 2 minutes in nanoseconds.
const LATENCY_MAX: u64 = 120_000_000_000;
/// Size of a sector in `/proc/diskstats`. It doesn't depend on the disk.
const SECTOR: u64 = 512;
/// Processor times in `/proc` have this unit (`USER_HZ`). It is the same on all current architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// A histogram of latencies with three significant digits.
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    #[allow(clippy::expect_used, reason = "the limits are constants")]
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, LATENCY_MAX, 3).expect("the limits are valid"))
    }
}

impl Latencies {
    /// Adds one latency to the histogram.
    pub fn record(&mut self, took: Duration) {
        self.0.saturating_record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Adds all latencies of another histogram.
    pub fn add(&mut self, other: &Self) {
        // Both have the same bounds, so this can't fail.
        let _ = self.0.add(&other.0);
    }

    /// Returns how many latencies were recorded.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency at a quantile between 0 and 1, in milliseconds.
    pub fn millis(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e6
    }

    /// Returns count, mean, quantiles and maximum, in microseconds.
    pub fn summary(&self) -> Value {
        let micros = |quantile| self.millis(quantile) * 1e3;
        json!({
            "n": self.0.len(),
            "mean": self.0.mean() / 1e3,
            "p50": micros(0.5),
            "p95": micros(0.95),
            "p99": micros(0.99),
            "max": micros(1.0),
        })
    }
}

/// The resources that processes have used since they were started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Processor time outside the kernel, in seconds.
    pub user_s: f64,
    /// Processor time in the kernel, in seconds.
    pub system_s: f64,
    /// Bytes written to disks.
    pub write_bytes: u64,
    /// Proportional set size in KiB: memory that several processes share is divided among them.
    pub pss_kb: u64,
    /// The part of `pss_kb` that isn't backed by files such as the program itself.
    pub anon_kb: u64,
    pub threads: u64,
}

impl Sample {
    /// Returns all processor time, in seconds.
    pub fn cpu_s(&self) -> f64 {
        self.user_s + self.system_s
    }
}

/// The resources that the machine has used since it was started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    /// Processor time of all processes, in seconds.
    pub busy_s: f64,
    /// Processor time that the hypervisor gave to others, in seconds.
    pub stolen_s: f64,
    /// Bytes written to the disk that holds the data.
    pub write_bytes: u64,
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the fields of a process's `stat` after its name. The name itself can contain spaces.
fn stat(pid: u32) -> Vec<String> {
    let stat = read(&format!("/proc/{pid}/stat"));
    let fields = stat.rfind(')').and_then(|at| stat.get(at + 2..)).unwrap_or_default();
    fields.split(' ').map(str::to_owned).collect()
}

/// Returns these processes and all their descendants.
pub fn tree(roots: &[u32]) -> BTreeSet<u32> {
    let mut found: BTreeSet<u32> = roots.iter().copied().collect();
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_string_lossy().parse::<u32>().ok());
    let parents: Vec<(u32, u32)> =
        pids.filter_map(|pid| Some((pid, stat(pid).get(1)?.parse().ok()?))).collect();
    loop {
        let before = found.len();
        for (pid, parent) in &parents {
            if found.contains(parent) {
                found.insert(*pid);
            }
        }
        if found.len() == before {
            return found;
        }
    }
}

/// Returns the number in a line such as `Pss: 120 kB` if the line starts with `name`, and otherwise 0.
fn value(line: &str, name: &str) -> u64 {
    let value = line.strip_prefix(name).map(|value| value.trim().trim_end_matches(" kB"));
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Returns what these processes and all their descendants have used.
pub fn sample(roots: &[u32]) -> Sample {
    let mut sum = Sample::default();
    for pid in tree(roots) {
        let stat = stat(pid);
        let number = |at: usize| stat.get(at).and_then(|word| word.parse::<f64>().ok()).unwrap_or(0.0);
        // These fields are `utime`, `stime` and `num_threads` in proc(5).
        sum.user_s += number(11) / TICKS_PER_SECOND;
        sum.system_s += number(12) / TICKS_PER_SECOND;
        sum.threads += number(17) as u64;
        let io = read(&format!("/proc/{pid}/io"));
        sum.write_bytes += io.lines().map(|line| value(line, "write_bytes:")).sum::<u64>();
        let memory = read(&format!("/proc/{pid}/smaps_rollup"));
        let of = |name: &str| memory.lines().map(|line| value(line, name)).sum::<u64>();
        sum.pss_kb += of("Pss:");
        sum.anon_kb += of("Pss_Anon:");
    }
    sum
}

/// Returns the processor time of this process, in seconds.
pub fn cpu_of_this_process() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 + used.tv_nsec as f64 / 1e9
}

/// Returns what the machine has used, and what was written to the disk that holds `data`.
pub fn sample_of_the_machine(data: &Path) -> Machine {
    let stat = read("/proc/stat");
    let words = stat.lines().next().unwrap_or_default().split_whitespace().skip(1);
    let used: Vec<f64> = words.map(|word| word.parse().unwrap_or(0.0)).collect();
    let of = |at: usize| used.get(at).copied().unwrap_or(0.0) / TICKS_PER_SECOND;
    Machine {
        // The fields are user, nice, system, irq and softirq.
        busy_s: of(0) + of(1) + of(2) + of(5) + of(6),
        stolen_s: of(7),
        write_bytes: sectors_written(data).unwrap_or(0) * SECTOR,
    }
}

fn sectors_written(data: &Path) -> Option<u64> {
    let device = rustix::fs::stat(data).ok()?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let disks = read("/proc/diskstats");
    let mut disks = disks.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let disk = disks.find(|words| {
        words.first().and_then(|word| word.parse().ok()) == Some(major)
            && words.get(1).and_then(|word| word.parse().ok()) == Some(minor)
    })?;
    // After the numbers and the name of the device, the seventh field counts the written sectors.
    disk.get(9)?.parse().ok()
}

#[cfg(all(test, target_os = "linux"))] // Reads /proc.
mod tests {
    use super::*;

    #[test]
    fn a_process_uses_memory_and_is_in_its_own_tree() {
        let own = std::process::id();
        assert!(tree(&[own]).contains(&own));
        let sample = sample(&[own]);
        assert!(sample.pss_kb > sample.anon_kb && sample.anon_kb > 0 && sample.threads > 0);
    }
}
