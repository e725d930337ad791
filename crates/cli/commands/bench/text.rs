//! Formats a benchmark's results as text that explains itself, and fits into 80 columns.

use std::io::{self, IsTerminal};
use std::time::Duration;

use super::args::{BenchArgs, WARMUP, Workload};
use super::report::{Report, Row};
use super::tally::millis;
use super::target::Target;
use crate::display::columns::wrapped;
use crate::display::view::counted;
use crate::output::table;

const HEADER: [&str; 9] =
    ["TASKS", "PER SECOND", "p50 ms", "p99", "p99.9", "ERRORS", "WRONG", "MAX", "UNFINISHED"];
const WIDTH: usize = 79;
const LABEL_WIDTH: usize = 10;
const BAR_WIDTH: u64 = 40;

pub(super) fn of(report: &Report<'_>) -> String {
    let heading = [
        labeled("Workload", workload(report.arguments)),
        labeled("Load", &load(report)),
        labeled("Cluster", &cluster(&report.target)),
        labeled("Generator", &generator(&report.rows)),
    ];
    let mut sections = vec![heading.join("\n"), table(&HEADER, report.rows.iter().map(cells))];
    if io::stdout().is_terminal() {
        sections.extend(report.rows.iter().filter_map(histogram));
    }
    let warnings: Vec<String> = report.warnings().iter().map(|warning| labeled("Warning", warning)).collect();
    sections.push(warnings.join("\n"));
    sections.join("\n\n")
}

fn labeled(label: &str, text: &str) -> String {
    let text = wrapped(text, WIDTH - LABEL_WIDTH - 1);
    let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
    format!("{label:LABEL_WIDTH$} {}", lines.join(&format!("\n{:LABEL_WIDTH$} ", "")))
}

fn workload(arguments: &BenchArgs) -> &'static str {
    match (arguments.workload, arguments.unique_names) {
        (Workload::Grant, false) => "grant: acquire/release cycles, with one lock per task",
        (Workload::Grant, true) => "grant: acquire/release cycles, with a new lock for every cycle",
        (Workload::Contend, _) => "contend: handovers of one lock, from a release to the next grant",
        (Workload::Check, false) => "check: sequencer checks by RPC, with one cached sequencer per task",
        (Workload::Check, true) => "check: sequencer checks by RPC, each with a newly acquired lock",
    }
}

fn load(Report { arguments, rows, .. }: &Report<'_>) -> String {
    let pace = match arguments.rate {
        Some(rate) => {
            format!("open loop at {rate} {}/s, timed from when each was due", arguments.workload.unit())
        }
        None => "closed loop".to_owned(),
    };
    let mut counts: Vec<String> = rows.iter().map(|row| row.connections.to_string()).collect();
    if arguments.connections.is_some() {
        counts.truncate(1);
    }
    let noun = if counts == ["1"] { "connection" } else { "connections" };
    let (seconds, warmup) = (arguments.duration.as_secs_f64(), WARMUP.as_secs());
    format!("{pace}; {seconds} s after a {warmup} s warm-up; {} {noun}", counts.join(", "))
}

fn cluster(target: &Target) -> String {
    let mut nodes = counted(target.nodes, "node");
    if target.unreachable_nodes > 0 {
        nodes = format!("{nodes} ({} unreachable)", target.unreachable_nodes);
    }
    let versions = Vec::from_iter(target.versions.iter().map(String::as_str)).join(" and ");
    let tls = if target.tls { "TLS" } else { "no TLS" };
    let storage = match target.in_memory {
        Some(true) => "in memory",
        Some(false) => "on disk",
        None => "unknown storage",
    };
    format!("{}: {nodes}, version {versions}, {tls}, {storage}", target.name)
}

fn generator(rows: &[Row]) -> String {
    let percent = 100.0 * rows.iter().map(|row| row.generator_cpu).fold(0.0, f64::max);
    let build = if cfg!(debug_assertions) { " (debug build)" } else { "" };
    format!("palisade {}{build}, using up to {percent:.0}% of one core", env!("CARGO_PKG_VERSION"))
}

fn cells(Row { tasks, tally, .. }: &Row) -> [String; 9] {
    // Without the decimals of long latencies, an outage fits into the width too.
    let latency = |latency: Duration| match latency.as_secs() {
        _ if tally.slowest.is_zero() => "–".to_owned(),
        0 => format!("{:.2}", millis(latency)),
        _ => format!("{:.0}", millis(latency)),
    };
    [
        tasks.to_string(),
        format!("{:.0}", tally.per_second()),
        latency(tally.quantile(0.5)),
        latency(tally.quantile(0.99)),
        latency(tally.quantile(0.999)),
        tally.totals.errors.to_string(),
        tally.totals.wrong.to_string(),
        latency(tally.slowest),
        tally.totals.unfinished.to_string(),
    ]
}

/// Returns `None` if the row has no latencies. Even a single slow operation gets a bar.
fn histogram(row: &Row) -> Option<String> {
    let buckets = row.tally.buckets();
    let largest = buckets.iter().map(|(_, count)| *count).max()?;
    let mut lines = vec![format!("Latency with {}", counted(row.tasks as usize, "task"))];
    for (bound, count) in buckets {
        let bar = "#".repeat((count * BAR_WIDTH).div_ceil(largest) as usize);
        lines.push(format!("  <= {:>6} ms {count:>9}  {bar}", millis(bound)));
    }
    Some(lines.join("\n"))
}
