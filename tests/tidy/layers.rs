//! Checks that the large crates follow their tables of layers in ARCHITECTURE.md: each top-level entry imports only the rows below
//! its own. The crate's root (`lib.rs` or `main.rs`) is above all rows.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::circles::{ALLOWED_IMPORTS, paths_by_module};
use super::{Text, assert_none, root, sources};

/// Returns the names in the first column of the table of layers in a section, from the top down.
fn layers<'p>(page: &'p str, heading: &str) -> Vec<&'p str> {
    let section = page.lines().skip_while(|line| *line != heading).skip(1);
    let section = section.take_while(|line| !line.starts_with("## "));
    let rows =
        section.skip_while(|line| !line.starts_with("| Layer |")).take_while(|line| line.starts_with('|'));
    let names =
        rows.filter_map(|row| row.split('|').nth(1)).flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names
        .map(|name| name.trim_end_matches('/').trim_end_matches(".rs"))
        .filter(|name| *name != "main")
        .collect()
}

/// Returns the segments of `path` from the crate's name on, as written in the module `from`. A path that starts with neither
/// `crate` nor `super` can't leave the module, so it's treated as one of the module's own items.
fn absolute<'p>(from: &'p str, path: &'p str) -> Vec<&'p str> {
    let mut segments: Vec<&str> = from.split("::").collect();
    for segment in path.split(" as ").take(1).flat_map(|path| path.split("::")) {
        match segment {
            "crate" => segments.truncate(1),
            "super" => drop(segments.pop()),
            "self" => {}
            name => segments.push(name),
        }
    }
    segments
}

/// Maps each name that the crate's root imports or re-exports to the top-level entry that it comes from.
fn origins<'p>(package: &'p str, root_paths: &'p [(String, bool)]) -> BTreeMap<&'p str, &'p str> {
    let origin = |path: &'p str| {
        let segments = absolute(package, path);
        let name = path.split_once(" as ").map(|(_, name)| name).or(segments.last().copied());
        name.zip(segments.get(1).copied())
    };
    root_paths.iter().filter_map(|(path, _)| origin(path)).collect()
}

fn check(files: &[Text], package: &str, layers: &[&str]) -> BTreeSet<String> {
    let modules = paths_by_module(files);
    let origins = origins(package, &modules[package]);
    let row_of = |name: &str| layers.iter().position(|layer| *layer == name);
    let missing = layers.iter().filter(|layer| !modules.contains_key(&format!("{package}::{layer}")));
    let mut problems: BTreeSet<String> = missing
        .map(|layer| format!("ARCHITECTURE.md lists {package}::{layer}, which does not exist"))
        .collect();
    for (from, paths) in &modules {
        let mut segments = from.split("::");
        let (true, Some(layer)) = (segments.next() == Some(package), segments.next()) else { continue };
        let Some(own_row) = row_of(layer) else {
            problems.insert(format!("{package}::{layer} belongs to no layer in ARCHITECTURE.md"));
            continue;
        };
        for (path, _) in paths {
            let segments = absolute(from, path);
            let name = segments.get(1).copied().unwrap_or_default();
            let row = row_of(name).or_else(|| row_of(origins.get(name)?));
            let to = segments.join("::");
            let is_allowed = ALLOWED_IMPORTS.iter().any(|(a, b, _)| a == from && to.starts_with(b));
            if row.is_none_or(|row| row < own_row) && !is_allowed {
                problems.insert(format!("{from} imports {to}, which is in no lower layer"));
            }
        }
    }
    problems
}

fn assert_layered(package: &str, heading: &str) {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    assert_none(&Vec::from_iter(check(&sources(), package, &layers(&page, heading))));
}

#[test]
fn server_modules_import_only_lower_layers() {
    assert_layered("server", "## Inside a node");
}

#[test]
fn client_modules_import_only_lower_layers() {
    assert_layered("client", "## Inside the Rust client");
}

#[test]
fn cli_modules_import_only_lower_layers() {
    assert_layered("cli", "## Inside the CLI");
}

/// Checks a crate whose file `low/inner.rs` has this code.
fn check_sample(code: &str, layers: &[&str]) -> Vec<String> {
    let file = |path: &str, text: &str| Text { path: format!("crates/a/src/{path}.rs"), text: text.into() };
    let files = [
        file("lib", "pub use high::{Thing, other::{self, Old as New}};\n#[cfg(test)]\nmod sample;"),
        file("high", ""),
        file("low/mod", ""),
        file("low/inner", code),
        file("sample", "use crate::Root;"),
    ];
    Vec::from_iter(check(&files, "a", layers))
}

#[test]
fn an_upward_import_is_found_in_every_spelling() {
    for code in [
        "use crate::high::Thing;",
        "use crate::high as other;",
        "use crate::{\n    high,\n    low::Own,\n};",
        "use super::super::high::Thing;",
        "pub(crate) use crate::high::Thing;",
        "fn run() { crate::high::run() }",
        "use crate::Thing;",
        "use crate::New;",
        "use crate::other::Old;",
        "#[cfg(test)]\nmod tests;\nuse crate::high::Thing;",
    ] {
        assert_eq!(check_sample(code, &["high", "low"]).len(), 1, "{code}");
        assert!(check_sample(code, &["low", "high"]).is_empty(), "{code}");
    }
}

#[test]
fn an_import_of_the_root_is_found() {
    let found = check_sample("use crate::Root;", &["low", "high"]);
    assert_eq!(found, ["a::low::inner imports a::Root, which is in no lower layer"]);
}

#[test]
fn a_missing_row_and_a_surplus_row_are_found() {
    let expected = [
        "ARCHITECTURE.md lists a::gone, which does not exist",
        "a::low belongs to no layer in ARCHITECTURE.md",
    ];
    assert_eq!(check_sample("", &["high", "gone"]), expected);
}

#[test]
fn each_section_has_its_own_table() {
    let page =
        "## A\n## B\n| Layer | Contents |\n|---|---|\n| `tasks/` | `dns` |\n| `error.rs` | |\n\n| `other` |";
    assert_eq!(layers(page, "## B"), ["tasks", "error"]);
    assert!(layers(page, "## A").is_empty());
}
