//! Measures how long this process had to wait for CPU time on Linux.
//!
//! Clients report these times with their keepalives, because they can explain why a client lost its lease.

use std::fs;
use std::time::Duration;

/// Running totals of the CPU time that was withheld. They have no defined start, so only the difference of two readings
/// is useful. Zero if the system doesn't report them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuStarvation {
    /// The time for which the process couldn't run because its control group had used up its CPU quota.
    pub throttled: Duration,
    /// CPU time that the hypervisor gave to other virtual machines. The average over all CPUs, which is what one thread loses.
    pub stolen: Duration,
}

impl CpuStarvation {
    /// Returns by how much the totals have grown since the reading `before`.
    pub fn since(self, before: Self) -> Self {
        Self {
            throttled: self.throttled.saturating_sub(before.throttled),
            stolen: self.stolen.saturating_sub(before.stolen),
        }
    }

    /// Reads the counters from the operating system.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has these counters"))]
    pub(crate) fn read() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let stats = stat_files(&groups).into_iter().find_map(|path| fs::read_to_string(path).ok());
        let throttled = stats.as_deref().and_then(throttled).unwrap_or_default();
        let stolen = fs::read_to_string("/proc/stat").ok().as_deref().and_then(stolen).unwrap_or_default();
        Self { throttled, stolen }
    }
}

/// Returns the files that can contain the counters of this process, based on `/proc/self/cgroup`.
///
/// Files of control groups version 2 come first. For each version, the root folder is also tried, because
/// that is where a container finds its own group.
fn stat_files(groups: &str) -> Vec<String> {
    // Each line is `ID:CONTROLLERS:PATH`. The line of version 2 has no controllers.
    let path_of = |wanted: &dyn Fn(&str) -> bool| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            wanted(controllers).then(|| path.trim_end_matches('/').to_owned())
        })
    };
    let v2_path = path_of(&|controllers| controllers.is_empty());
    let v1_path = path_of(&|controllers| controllers.split(',').any(|controller| controller == "cpu"));
    let mut files = Vec::new();
    for (root, path) in [("/sys/fs/cgroup", v2_path), ("/sys/fs/cgroup/cpu", v1_path)] {
        let Some(path) = path else { continue };
        files.push(format!("{root}{path}/cpu.stat"));
        files.push(format!("{root}/cpu.stat"));
    }
    files
}

/// Returns the throttled time in a `cpu.stat` file. Its unit is microseconds in cgroup v2 and nanoseconds in cgroup v1.
fn throttled(stats: &str) -> Option<Duration> {
    stats.lines().find_map(|line| {
        let (name, number) = line.split_once(' ')?;
        let number = number.trim().parse().ok()?;
        match name {
            "throttled_usec" => Some(Duration::from_micros(number)),
            "throttled_time" => Some(Duration::from_nanos(number)),
            _ => None,
        }
    })
}

/// Parses `/proc/stat`. Stolen time is the eighth number of the first line, in units of 10 ms. That line adds up
/// the following ones, of which there is one for each CPU.
fn stolen(stats: &str) -> Option<Duration> {
    let fields = stats.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: u64 = fields.into_iter().nth(7)?.parse().ok()?;
    let cpus = stats.lines().skip(1).filter(|line| line.starts_with("cpu")).count().max(1);
    Some(Duration::from_millis(ticks.saturating_mul(10) / cpus as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_control_groups_are_read() {
        assert_eq!(throttled("nr_throttled 2\nthrottled_usec 1500\n"), Some(Duration::from_micros(1_500)));
        assert_eq!(throttled("nr_throttled 2\nthrottled_time 1500000\n"), Some(Duration::from_micros(1_500)));
        assert_eq!(throttled("usage_usec 7\n"), None);
        let files = stat_files("4:memory:/a\n1:cpu,cpuacct:/b/c\n0::/d\n");
        assert_eq!(files[0], "/sys/fs/cgroup/d/cpu.stat");
        assert_eq!(files[2], "/sys/fs/cgroup/cpu/b/c/cpu.stat");
    }

    #[test]
    fn stolen_time_is_the_eighth_number() {
        let stats = "cpu  390518 0 41911 56059 1465 0 465 3394 0 0\ncpu0 1 2\n";
        assert_eq!(stolen(stats), Some(Duration::from_millis(33_940)));
        let two_cpus = format!("{stats}cpu1 1 2\nintr 5\n");
        assert_eq!(stolen(&two_cpus), Some(Duration::from_millis(16_970)));
        assert_eq!(stolen(""), None);
    }
}
