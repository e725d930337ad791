//! Runs the commands in `README.md` and below `docs/` against a real cluster, and compares their output with the page.
//!
//! `page.rs` finds the commands, `terminal.rs` runs them, and `compare.rs` checks their output. `CONTRIBUTING.md` explains how to
//! write commands in a page. A page that needs more than `palisade dev` has a script with the same path below `setup/`.
//! `inline.rs` checks the commands that pages mention within a sentence or a table.
//!
//! Needs: user namespaces, curl, jq, openssl, python3 with venv, strace, PostgreSQL, Redis, etcd, kubectl, grpcurl, Firefox and Chromium.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod compare;
mod inline;
mod page;
mod scripts;
mod terminal;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use palisade_testkit::live::example;
use terminal::Terminal;

/// Number of pages that are checked at the same time. Each has its own cluster, which needs enough CPU time.
const CONCURRENT_PAGES: usize = 4;
/// The setup of a page that has no script below `setup/`.
const DEFAULT_SETUP: &str = "start_dev_cluster";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns `README.md`, the pages of the examples, and all pages below `docs/`.
fn pages() -> Vec<PathBuf> {
    let readmes = ["README.md", "examples/README.md", "crates/fence/examples/README.md"];
    let mut pages = Vec::from(readmes.map(|page| root().join(page)));
    let mut folders = vec![root().join("docs")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }
    pages
}

/// Builds the examples that the pages use, with the same flags as other tests. Otherwise, Cargo would compile the dependencies
/// again.
fn build_examples() {
    let status = example::cargo_build().args(["--workspace", "--examples"]).status().unwrap();
    assert!(status.success(), "the examples must compile: {status}");
    for name in ["compaction", "payout"] {
        example::adapter_example(name);
    }
}

/// Runs all commands of a page in one terminal. Returns the first problem.
fn check(path: &Path) -> Result<(), String> {
    let name = path.strip_prefix(root()).unwrap();
    let setup = root().join("tests/suites/docs/setup").join(name).with_extension("sh");
    let name = name.display();
    let steps =
        page::steps(&fs::read_to_string(path).unwrap()).map_err(|problem| format!("{name}:{problem}"))?;
    if steps.is_empty() {
        return Ok(());
    }
    let setup =
        if setup.exists() { format!("source '{}'", setup.display()) } else { DEFAULT_SETUP.to_owned() };
    let mut terminal = Terminal::open(&setup).map_err(|problem| format!("{name}: the setup {problem}"))?;
    steps
        .iter()
        .try_for_each(|step| terminal.run(step).map_err(|problem| format!("{name}:{}: {problem}", step.line)))
}

/// Checks pages from the queue until it is empty. Returns the problems.
///
/// A page with a problem is checked twice. On a busy machine, a leader change or a slow process can change the output once, but a
/// mistake in the page is found again.
fn check_from(queue: &Mutex<Vec<PathBuf>>) -> Vec<String> {
    let next = || queue.lock().unwrap().pop();
    std::iter::from_fn(next).filter_map(|page| check(&page).or_else(|_| check(&page)).err()).collect()
}

#[test]
fn commands_print_what_the_pages_show() {
    build_examples();
    let mut pages = pages();
    if let Ok(text) = std::env::var("PALISADE_DOCS_PAGE") {
        pages.retain(|page| page.strip_prefix(root()).unwrap().to_string_lossy().contains(&text));
        assert!(!pages.is_empty(), "no page has {text:?} in its path");
    }
    let queue = Mutex::new(pages);
    let problems: Vec<String> = thread::scope(|scope| {
        let checks: Vec<_> = (0..CONCURRENT_PAGES).map(|_| scope.spawn(|| check_from(&queue))).collect();
        checks.into_iter().flat_map(|check| check.join().unwrap()).collect()
    });
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

/// A block that this suite skips must name a test that exists, and that test must mention the page.
#[test]
fn skipped_blocks_name_a_test_of_their_page() {
    for path in pages() {
        let name = path.strip_prefix(root()).unwrap().to_str().unwrap();
        for test in page::other_tests(&fs::read_to_string(&path).unwrap()) {
            let code = fs::read_to_string(root().join(test)).unwrap_or_default();
            assert!(
                code.contains(name),
                "{name} says that {test} runs its commands, but that file doesn't mention the page"
            );
        }
    }
}
