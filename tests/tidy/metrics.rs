//! Checks that `docs/reference/metrics.md` lists exactly the metrics of a node, with their types and the values of their labels.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use palisade_server::Metrics;

use super::{assert_none, root};

/// Returns the start of the row that the page must have for each metric, by the metric's name. This start has the name, the
/// type and the labels. `text` is what a node serves at `/metrics`.
fn rows(text: &str) -> BTreeMap<String, String> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let row = |(stem, kind): (&str, &str)| {
        let suffix = match kind {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        let name = format!("{stem}{suffix}");
        let labels =
            text.lines().filter_map(|line| line.strip_prefix(&name)?.strip_prefix('{')?.split_once('='));
        let (names, values): (BTreeSet<_>, Vec<_>) =
            labels.map(|(label, rest)| (label, format!("`{}`", rest.split('"').nth(1).unwrap()))).unzip();
        let labels = match names.first() {
            None => String::new(),
            // The value of this label is the version of the program, so the page has only its name.
            Some(label) if kind == "info" => format!("`{label}` "),
            Some(label) => format!("`{label}`: {} ", values.join(", ")),
        };
        let row = format!("| `{name}` | {kind} | {labels}|");
        (name, row)
    };
    types.map(row).collect()
}

/// Returns the names in the page that belong to no metric. A histogram also has names with a suffix.
fn unknown_names<'a>(page: &'a str, rows: &BTreeMap<String, String>) -> Vec<&'a str> {
    let words = page.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let names = words.filter(|word| word.starts_with("palisade_"));
    let known = |name: &str| {
        let stem = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        rows.contains_key(name) || stem.is_some_and(|stem| rows.contains_key(stem))
    };
    names.filter(|name| !known(name)).collect()
}

#[test]
fn docs_list_all_metrics_with_their_labels() {
    let page = fs::read_to_string(root().join("docs/reference/metrics.md")).unwrap();
    let rows = rows(&Metrics::default().text());
    let missing = rows.values().filter(|row| !page.contains(*row));
    let missing = missing.map(|row| format!("docs/reference/metrics.md has no row that begins with {row}"));
    let unknown = unknown_names(&page, &rows).into_iter().map(|name| format!("no node exposes {name}"));
    assert_none(&missing.chain(unknown).collect::<Vec<_>>());
}
