//! Generates the tables of options, errors, exit codes and metrics in the reference pages.
//!
//! The test fails if a page is out of date. This command rewrites the tables:
//!
//! ```sh
//! UPDATE_DOCS=1 cargo test --bin palisade references
//! ```

use std::fs;
use std::path::Path;

use clap::{Arg, CommandFactory};
use palisade_proto::convert::error::{ErrorName, Row};
use palisade_server::Metrics;

use crate::{Cli, exit};

const UPDATE: &str = "UPDATE_DOCS=1 cargo test --bin palisade references";

/// A table of a page, which is found by its first line.
struct Table {
    page: &'static str,
    head: &'static str,
    rows: Vec<String>,
}

impl Table {
    /// Returns the text of the page with the current rows.
    fn put_into(&self, text: &str) -> String {
        let Some((before, rest)) = text.split_once(&format!("\n{}\n", self.head)) else {
            panic!("{} has no table that starts with {}", self.page, self.head);
        };
        let after: String = rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
        let rule = "|---".repeat(self.head.matches('|').count() - 1);
        format!("{before}\n{}\n{rule}|\n{}\n{after}", self.head, self.rows.join("\n"))
    }
}

fn option_rows() -> Vec<String> {
    let program = Cli::command();
    program.find_subcommand("serve").unwrap().get_arguments().map(option_row).collect()
}

fn option_row(option: &Arg) -> String {
    let variable = option.get_env().map(|name| format!(", `{}`", name.display())).unwrap_or_default();
    let help = option.get_long_help().or(option.get_help()).unwrap().to_string().replace("\n\n", ". ");
    let (meaning, default) = match (help.split_once(" [default: "), option.get_default_values()) {
        (Some((meaning, default)), _) => (meaning, default.trim_end_matches(']').to_owned()),
        (None, [default]) => (help.as_str(), format!("`{}`", default.display())),
        (None, _) => (help.as_str(), String::new()),
    };
    format!("| `--{}`{variable} | {default} | {meaning} |", option.get_long().unwrap())
}

fn error_row(name: ErrorName) -> String {
    let Row { name, code, http, exit, meaning, advice } = name.row();
    format!("| `{name}` | `{}`, {http}, {exit} | {meaning} {advice} |", grpc_name(code))
}

/// Returns the name that gRPC uses for a status code, for example `NOT_FOUND`.
fn grpc_name(code: impl std::fmt::Debug) -> String {
    let mut spelled = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !spelled.is_empty() {
            spelled.push('_');
        }
        spelled.push(letter.to_ascii_uppercase());
    }
    spelled
}

fn exit_code_rows() -> Vec<String> {
    (0..=u8::MAX).filter_map(|code| Some(format!("| {code} | {} |", exit::meaning(code)?))).collect()
}

/// `text` is what a node serves at `/metrics`.
fn metric_rows(text: &str) -> Vec<String> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    types.map(|(stem, kind)| metric_row(text, stem, kind)).collect()
}

fn metric_row(text: &str, stem: &str, kind: &str) -> String {
    let name = match kind {
        "counter" => format!("{stem}_total"),
        "info" => format!("{stem}_info"),
        _ => stem.to_owned(),
    };
    let help = text.lines().find_map(|line| line.strip_prefix(&format!("# HELP {stem} "))).unwrap();
    let sample = if kind == "histogram" { format!("{name}_count") } else { name.clone() };
    let series =
        text.lines().filter_map(|line| line.strip_prefix(&sample)?.strip_prefix('{')?.split_once('='));
    let (labels, values): (Vec<_>, Vec<_>) =
        series.map(|(label, rest)| (label, format!("`{}`", rest.split('"').nth(1).unwrap()))).unzip();
    let label = match labels.first() {
        None => String::new(),
        // The value of this label is the version of the program, so the page has only its name.
        Some(label) if kind == "info" => format!(" Label `{label}`."),
        Some(label) => format!(" Label `{label}`: {}.", values.join(", ")),
    };
    format!("| `{name}` | {kind} | {help}{label} |")
}

fn tables() -> [Table; 4] {
    let errors = "docs/reference/errors.md";
    [
        Table {
            page: "docs/reference/server.md",
            head: "| Option and variable | Default | Description |",
            rows: option_rows(),
        },
        Table {
            page: errors,
            head: "| Name | gRPC, HTTP, exit code | Meaning and what to do |",
            rows: ErrorName::ALL.map(error_row).into(),
        },
        Table { page: errors, head: "| Code | Meaning |", rows: exit_code_rows() },
        Table {
            page: "docs/reference/metrics.md",
            head: "| Metric | Type | Description |",
            rows: metric_rows(&Metrics::default().text()),
        },
    ]
}

#[test]
fn pages_have_the_tables_of_the_code() {
    for table in tables() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(table.page);
        let text = fs::read_to_string(&path).unwrap();
        let current = table.put_into(&text);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::write(&path, current).unwrap();
        } else {
            assert!(text == current, "{} is out of date; run: {UPDATE}", table.page);
        }
    }
}

#[test]
fn notes_mention_only_metrics_that_exist() {
    let exposed = metric_rows(&Metrics::default().text()).concat();
    let page = include_str!("../../../docs/reference/metrics.md");
    let of_nodes = page.split("## Resource metrics").next().unwrap();
    for name in of_nodes.split('`').filter(|code| code.starts_with("palisade_")) {
        assert!(exposed.contains(&format!("`{name}`")), "no node exposes {name}");
    }
}
