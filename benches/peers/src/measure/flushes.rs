//! Counts fsyncs with the kernel's tracepoints (ftrace). This is much faster than `strace`, which stops the process at each
//! call.
//!
//! It needs root and a mounted tracefs. Without them, the results have no counts.

use std::collections::HashSet;
use std::fs;

use palisade_testkit::measure::tree;

const FOLDER: &str = "/sys/kernel/tracing";
const CALLS: [&str; 5] = ["fsync", "fdatasync", "msync", "sync_file_range", "pwritev2"];
/// Count only calls of `pwritev2` with the flags `RWF_DSYNC` or `RWF_SYNC`, which return when the data is durable.
const DURABLE: (&str, &str) = ("pwritev2", "flags & 6");
/// Size of the trace buffer of each processor.
const BUFFER_KB: &str = "16384";

/// Starts or stops the tracing of these calls. Returns false if this isn't possible.
fn set_tracing(on: bool) -> bool {
    let on = if on { "1" } else { "0" };
    CALLS
        .iter()
        .all(|call| fs::write(format!("{FOLDER}/events/syscalls/sys_enter_{call}/enable"), on).is_ok())
}

/// Starts counting. Returns false if this isn't possible, for example without root.
pub(super) fn start() -> bool {
    let _ = fs::write(format!("{FOLDER}/buffer_size_kb"), BUFFER_KB);
    let _ = fs::write(format!("{FOLDER}/trace"), "");
    let (call, filter) = DURABLE;
    fs::write(format!("{FOLDER}/events/syscalls/sys_enter_{call}/filter"), filter).is_ok()
        && set_tracing(true)
}

/// Stops counting. Returns how often the processes `roots` and their descendants made each system call.
pub(super) fn stop(roots: &[u32]) -> Vec<(String, f64)> {
    set_tracing(false);
    // The trace contains the calls of the whole machine, each with a thread ID. So collect the thread IDs of our processes.
    let mut threads = HashSet::new();
    for pid in tree(roots) {
        let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        threads.extend(entries.filter_map(|entry| entry.file_name().to_string_lossy().parse::<u32>().ok()));
    }
    let trace = fs::read(format!("{FOLDER}/trace")).unwrap_or_default();
    let trace = String::from_utf8_lossy(&trace);
    let calls = trace.lines().filter_map(parse_line).filter(|(thread, _)| threads.contains(thread));
    let mut counts = [0.0; CALLS.len()];
    for (_, name) in calls {
        if let Some(at) = CALLS.iter().position(|call| *call == name) {
            counts[at] += 1.0;
        }
    }
    let counted = CALLS.iter().zip(counts).filter(|(_, count)| *count > 0.0);
    counted.map(|(call, count)| (format!("sys_{call}"), count)).collect()
}

/// Returns the thread and the system call of a trace line such as
/// `name-4711  [001] ..... 12.5: sys_fdatasync(fd: 3)`.
fn parse_line(line: &str) -> Option<(u32, &str)> {
    let (thread, rest) = line.split_once(" [")?;
    let thread = thread.trim_end().rsplit('-').next()?.parse().ok()?;
    let name = rest.split("sys_").nth(1)?.split('(').next()?;
    Some((thread, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_lines_contain_thread_and_call() {
        let line = "     tokio-rt-4711    [001] ..... 12.500000: sys_fdatasync(fd: 3)";
        assert_eq!(parse_line(line), Some((4711, "fdatasync")));
        assert_eq!(parse_line("# tracer: nop"), None);
    }
}
