//! The standard `process_*` metrics, read from Linux's `/proc`. A value that the system doesn't report is left out.

use std::fs;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::register;

/// The unit of the times in `/proc`, whatever the kernel's own tick rate is.
const TICKS_PER_SECOND: f64 = 100.0;
/// Field numbers in `/proc/PID/stat`, as in proc(5).
const USER_TIME: usize = 14;
const SYSTEM_TIME: usize = 15;
const START_TIME: usize = 22;

/// Returns the metrics in the text format of OpenMetrics, without the final line. This blocks while it lists all open files.
pub(crate) fn text() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    let mut registry = Registry::default();
    if let Some((user, system)) = seconds(&stat, USER_TIME).zip(seconds(&stat, SYSTEM_TIME)) {
        let help = "User and system CPU time of this process";
        register(&mut registry, "process_cpu_seconds_total", help, ConstCounter::new(user + system));
    }
    let bytes = |name| Some(number(&status, name)? * 1_024.0);
    let started = number(&read("/proc/stat"), "btime").zip(seconds(&stat, START_TIME));
    let gauges = [
        ("process_resident_memory_bytes", "Resident memory of this process", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", "Virtual memory of this process", bytes("VmSize:")),
        ("process_threads", "Threads of this process", number(&status, "Threads:")),
        ("process_open_fds", "Open file descriptors", open_files()),
        ("process_max_fds", "Limit of open file descriptors", Some(palisade_host::open_files_max() as f64)),
        (
            "process_start_time_seconds",
            "Unix time at which this process started",
            started.map(|(boot, later)| boot + later),
        ),
    ];
    for (name, help, value) in gauges {
        if let Some(value) = value {
            register(&mut registry, name, help, ConstGauge::new(value));
        }
    }
    let mut text = String::new();
    // Writing to a string can't fail.
    let _ = encode_registry(&mut text, &registry);
    text
}

fn open_files() -> Option<f64> {
    // One of the descriptors is the listing's own.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64)
}

/// Returns a time from `/proc/PID/stat`. Field 2 is the program's name in parentheses, which can contain anything.
fn seconds(stat: &str, field: usize) -> Option<f64> {
    let (_, from_third) = stat.rsplit_once(')')?;
    let ticks: f64 = from_third.split_whitespace().nth(field - 3)?.parse().ok()?;
    Some(ticks / TICKS_PER_SECOND)
}

/// Returns the number that follows `name` at the start of a line.
fn number(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_whatever_the_program_is_called() {
        let stat = "7 (a) 1 (b) S 1 7 7 0 -1 4194304 90 0 0 0 150 25 0 0 20 0 4 0 12345 1000 50";
        let times = [USER_TIME, SYSTEM_TIME, START_TIME].map(|field| seconds(stat, field));
        assert_eq!(times, [Some(1.5), Some(0.25), Some(123.45)]);
        assert_eq!(seconds("", USER_TIME), None);
    }
}
