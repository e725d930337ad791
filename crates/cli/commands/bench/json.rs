//! Formats a benchmark's results as JSON. docs/reference/bench.md describes the fields.

use serde_json::{Value, json};

use super::args::WARMUP;
use super::report::{Report, Row};
use super::tally::{Second, millis};

pub(super) fn of(report: &Report<'_>) -> Value {
    let arguments = report.arguments;
    json!({
        "workload": arguments.workload,
        "unit": arguments.workload.unit(),
        "version": env!("CARGO_PKG_VERSION"),
        "settings": {
            "tasks": arguments.task_counts(),
            "duration_s": arguments.duration.as_secs_f64(),
            "warmup_s": WARMUP.as_secs_f64(),
            "timeout_s": report.timeout.as_secs_f64(),
            "rate": arguments.rate,
            "connections": arguments.connections,
            "unique_names": arguments.unique_names,
        },
        "cluster": report.target,
        "rows": report.rows.iter().map(row).collect::<Value>(),
        "totals": report.totals(),
        "interrupted": report.interrupted.is_some(),
        "warnings": report.warnings(),
    })
}

fn row(Row { tasks, connections, generator_cpu, tally }: &Row) -> Value {
    let bucket = |(bound, count)| json!({ "le_ms": millis(bound), "count": count });
    json!({
        "tasks": tasks,
        "per_second": tally.per_second(),
        "p50_ms": millis(tally.quantile(0.5)),
        "p99_ms": millis(tally.quantile(0.99)),
        "p999_ms": millis(tally.quantile(0.999)),
        "errors": tally.totals.errors,
        "wrong": tally.totals.wrong,
        "max_ms": millis(tally.slowest),
        "unfinished": tally.totals.unfinished,
        "connections": connections,
        "duration_s": tally.duration().as_secs_f64(),
        "operations": tally.operations,
        "generator_cpu": generator_cpu,
        "totals": tally.totals,
        "series": tally.seconds().enumerate().map(second).collect::<Value>(),
        "histogram": tally.buckets().into_iter().map(bucket).collect::<Value>(),
    })
}

fn second((number, Second { operations, errors, slowest }): (usize, Second)) -> Value {
    json!({ "second": number, "operations": operations, "errors": errors, "max_ms": millis(slowest) })
}
