//! Checks that no import cycle spans several folders, so that a folder can be read and changed on its own. Files in the same
//! folder may import each other.
//!
//! A folder is a module with its files: `driver/mod.rs` and `driver/link.rs`, or `svg.rs` and `svg/canvas.rs`. An import of a
//! name that a module only re-exports counts as an import of the file that defines it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Text, assert_none, sources};

/// Imports that are allowed although they are part of a cycle: the importing module, the imported module, and the reason.
pub(super) const ALLOWED_IMPORTS: [(&str, &str, &str); 4] = [
    (
        "host::net",
        "host::dns",
        "the resolver wraps a network, and is itself a network that can return its resolver",
    ),
    ("host::names", "host::dns", "the system's lookups implement the resolver's trait, and are its default"),
    (
        "core::reply",
        "core::event",
        "applying an entry returns a reply and events, and an event names the reply's grant",
    ),
    (
        "server::coordinator::requests",
        "server::api::operations",
        "the leader looks up each request in the table of operations, and the table names the leader's handlers",
    ),
];

/// The modules of the crates, by paths such as `client::driver::link`.
struct Modules<'a> {
    /// For each module, all paths that it imports or uses. The flag is true for a re-export (`pub use`).
    paths: BTreeMap<String, Vec<(String, bool)>>,
    files: BTreeMap<String, &'a Text>,
}

/// Returns the module of a file: `client::driver` for `crates/client/src/driver/mod.rs`. Returns `None` for tests and examples.
fn module(path: &str) -> Option<String> {
    let (package, file) = path.strip_prefix("crates/")?.split_once('/')?;
    let file = if package == "cli" { file } else { file.strip_prefix("src/")? };
    let module = file.strip_suffix(".rs")?.trim_end_matches("/mod");
    match module {
        "lib" | "main" => Some(package.to_owned()),
        "build" => None,
        _ if module.split('/').any(|name| name == "tests") => None,
        _ => Some(format!("{package}::{}", module.replace('/', "::"))),
    }
}

/// Expands `a::{b, c::{d, e}}` to `a::b`, `a::c::d` and `a::c::e`.
fn expand(tree: &str) -> Vec<String> {
    let Some((prefix, rest)) = tree.split_once('{') else { return vec![tree.trim().to_owned()] };
    let mut depth = 0;
    let branches = rest[..rest.rfind('}').unwrap_or(rest.len())].split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    });
    let branches = branches.filter(|branch| !branch.trim().is_empty()).flat_map(expand);
    branches.map(|branch| format!("{}{branch}", prefix.trim())).collect()
}

/// Returns the modules that a file declares for tests: the position of each, and the rest of its line, such as `tests;`.
fn test_modules(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("#[cfg(test)]\n").filter_map(|(at, attribute)| {
        let (_, rest) = text[at + attribute.len()..].lines().next()?.split_once("mod ")?;
        Some((at, rest))
    })
}

/// Returns the paths that a file imports or uses, and whether each is a re-export.
fn paths(text: &str) -> Vec<(String, bool)> {
    let inline_tests = test_modules(text).find(|(_, rest)| rest.ends_with('{'));
    let code = &text[..inline_tests.map_or(text.len(), |(at, _)| at)];
    let code: String =
        code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
    let mut found = Vec::new();
    for (at, _) in code.match_indices("use ") {
        let before = code[..at].rsplit('\n').next().unwrap_or_default().trim();
        if before.is_empty() || before.starts_with("pub") {
            let tree = code[at + 4..].split(';').next().unwrap_or_default();
            found.extend(expand(tree).into_iter().map(|path| (path, !before.is_empty())));
        }
    }
    let words = code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let inline = words.filter(|word| word.starts_with("crate::") || word.starts_with("super::"));
    found.extend(inline.filter(|word| !word.ends_with(':')).map(|word| (word.to_owned(), false)));
    found
}

impl<'a> Modules<'a> {
    fn new(files: &'a [Text]) -> Self {
        let mut files: BTreeMap<_, _> =
            files.iter().filter_map(|file| Some((module(&file.path)?, file))).collect();
        for (parent, file) in files.clone() {
            for name in test_modules(&file.text).filter_map(|(_, rest)| rest.strip_suffix(';')) {
                files.retain(|module, _| !format!("{module}::").starts_with(&format!("{parent}::{name}::")));
            }
        }
        let paths = files.iter().map(|(module, file)| (module.clone(), paths(&file.text))).collect();
        Self { paths, files }
    }

    /// Returns the module that defines the item `path`, as written in the module `from`. Follows re-exports.
    fn resolve(&self, from: &str, path: &str) -> String {
        let mut at = from.to_owned();
        let mut rest = path;
        while !rest.is_empty() {
            let (name, after) = rest.split_once("::").unwrap_or((rest, ""));
            let child = format!("{at}::{name}");
            at = match name {
                "crate" => at.split("::").next().unwrap_or_default().to_owned(),
                "self" => at,
                "super" => at.rsplit_once("::").map_or("", |(parent, _)| parent).to_owned(),
                _ if self.files.contains_key(&child) => child,
                // The name belongs to this file or to another crate.
                _ if at == from => break,
                _ => {
                    let suffix = format!("::{name}");
                    let reexport =
                        self.paths.get(&at).into_iter().flatten().find(|(path, _)| path.ends_with(&suffix));
                    return reexport
                        .map_or(at.clone(), |(path, _)| self.resolve(&at, &format!("{path}::{after}")));
                }
            };
            rest = after;
        }
        at
    }

    /// Returns the other modules of the same crate whose items `module` uses. Its own re-exports don't count.
    fn imports(&self, module: &str) -> BTreeSet<String> {
        let own = self.paths.get(module).into_iter().flatten().filter(|(_, reexport)| !reexport);
        let used = own.map(|(path, _)| self.resolve(module, path));
        used.filter(|used| used != module && self.files.contains_key(used)).collect()
    }

    /// Returns the folder of a module. A module with files below it is a folder itself.
    fn folder<'m>(&self, module: &'m str) -> &'m str {
        let inner = format!("{module}::");
        if self.files.keys().any(|other| other.starts_with(&inner)) {
            return module;
        }
        module.rsplit_once("::").map_or(module, |(folder, _)| folder)
    }
}

/// Returns the paths that each module imports or uses outside of tests, and whether each is a re-export.
pub(super) fn paths_by_module(files: &[Text]) -> BTreeMap<String, Vec<(String, bool)>> {
    Modules::new(files).paths
}

/// Returns the modules that each module imports, without the `allowed` imports.
fn imports(modules: &Modules<'_>, allowed: &[(&str, &str, &str)]) -> BTreeMap<String, BTreeSet<String>> {
    let of_module = |from: &String| {
        let mut used = modules.imports(from);
        used.retain(|to| !allowed.iter().any(|(a, b, _)| from == a && to == b));
        (from.clone(), used)
    };
    modules.files.keys().map(of_module).collect()
}

/// Returns a problem for each import between two folders that is part of a cycle.
fn check(files: &[Text], allowed: &[(&str, &str, &str)]) -> Vec<String> {
    let modules = Modules::new(files);
    let imports = imports(&modules, allowed);
    let reaches = |from: &String, to: &String| {
        let (mut seen, mut to_visit) = (BTreeSet::from([from]), vec![from]);
        while let Some(at) = to_visit.pop() {
            to_visit.extend(imports[at].iter().filter(|next| seen.insert(*next)));
        }
        seen.contains(to)
    };
    let edges = imports.iter().flat_map(|(from, used)| used.iter().map(move |to| (from, to)));
    let in_cycle = edges.filter(|(from, to)| modules.folder(from) != modules.folder(to) && reaches(to, from));
    in_cycle
        .map(|(from, to)| format!("{from} imports {to}, which imports it in turn, directly or indirectly"))
        .collect()
}

#[test]
fn folders_do_not_import_each_other_in_a_circle() {
    assert_none(&check(&sources(), &ALLOWED_IMPORTS));
}

#[test]
fn a_circle_of_folders_is_found() {
    let file = |path: &str, text: &str| Text { path: format!("crates/a/src/{path}.rs"), text: text.into() };
    let files = [
        file("guard", "use crate::task::{self, Command};"),
        file("task/mod", "mod run;\npub use self::run::{Command, run};"),
        file("task/run", "use std::fmt;\nfn run(guard: crate::guard::Guard) {}"),
        file("task/leaf", "use super::run::Command;"),
    ];
    let found = check(&files, &[]);
    assert!(found.len() == 2 && found[0].starts_with("a::guard imports a::task::run"), "{found:?}");
    assert!(check(&files, &[("a::guard", "a::task::run", "")]).is_empty());
    assert!(check(&files[1..], &[]).is_empty());
}
