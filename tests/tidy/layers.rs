//! Checks that the server's modules follow the table of layers in ARCHITECTURE.md: each imports only the rows below its own.

use std::fs;

use super::circles::{ALLOWED_IMPORTS, imports};
use super::{Text, assert_none, root, sources};

/// Returns the names in the first column of the table of layers, from the top down.
fn layers(page: &str) -> Vec<&str> {
    let table = page.lines().skip_while(|line| !line.starts_with("| Layer |"));
    let rows = table.take_while(|line| line.starts_with('|'));
    let names = rows.filter_map(|row| row.split('`').nth(1));
    names.map(|name| name.trim_end_matches('/').trim_end_matches(".rs")).collect()
}

/// Returns the top-level module that contains a module of the server, and `None` for other crates.
fn layer_of(module: &str) -> Option<&str> {
    module.strip_prefix("server::")?.split("::").next()
}

fn check(files: &[Text], layers: &[&str]) -> Vec<String> {
    let row_of = |layer: &str| layers.iter().position(|name| *name == layer);
    let mut problems = Vec::new();
    for (from, used) in imports(files, &ALLOWED_IMPORTS) {
        let Some(layer) = layer_of(&from) else { continue };
        let Some(own_row) = row_of(layer) else {
            problems.push(format!("{from} belongs to no layer in ARCHITECTURE.md"));
            continue;
        };
        let is_above = |to: &&String| layer_of(to).and_then(row_of).is_some_and(|row| row < own_row);
        problems.extend(
            used.iter().filter(is_above).map(|to| format!("{from} imports {to} from a higher layer")),
        );
    }
    problems
}

#[test]
fn server_modules_import_only_lower_layers() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    assert_none(&check(&sources(), &layers(&page)));
}

#[test]
fn an_upward_import_and_an_unlisted_module_are_found() {
    let file =
        |path: &str, text: &str| Text { path: format!("crates/server/src/{path}.rs"), text: text.into() };
    let files = [
        file("lib", ""),
        file("api/mod", ""),
        file("tasks/dns", "use crate::api::Api;"),
        file("tasks/mod", ""),
    ];
    let page = "| Layer | Contents |\n|---|---|\n| `tasks/` | `dns` |\n| `api/` | |\n\n| `other` |";
    assert_eq!(layers(page), ["tasks", "api"]);
    assert!(check(&files, &["tasks", "api"]).is_empty());
    assert_eq!(
        check(&files, &["api", "tasks"]),
        ["server::tasks::dns imports server::api from a higher layer"]
    );
    assert_eq!(check(&files, &["tasks"]), ["server::api belongs to no layer in ARCHITECTURE.md"]);
}
