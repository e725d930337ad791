//! Checks that every test is run: none is ignored, and `.ci/run` runs each suite that `cargo test` doesn't.
//!
//! A suite is a folder in `tests/suites`, usually because it needs other programs, such as Docker. A suite in Rust is also a test
//! target with `test = false` in `Cargo.toml`.

use std::collections::BTreeSet;
use std::fs;

use super::{Text, assert_none, manifests, root, texts};

/// A suite that `cargo test` doesn't run has a line with this start in its module documentation.
const NEEDS: &str = "Needs:";

fn check_needs(suite: &str, text: &str) -> Option<String> {
    let mut top = text.lines().take_while(|line| line.starts_with("//!") || line.is_empty());
    let has_line = top.any(|line| line.trim_start_matches("//!").trim_start().starts_with(NEEDS));
    (!has_line)
        .then(|| format!("{suite}: a suite with `test = false` needs a line `//! {NEEDS} …` at its top"))
}

/// Returns a problem if `steps`, the text of `.ci/steps`, has no step with the name of the suite.
fn check_listed(suite: &str, steps: &str) -> Option<String> {
    let mut names =
        steps.lines().filter_map(|line| line.strip_prefix("step ").or(line.strip_prefix("suite ")));
    let listed = names.any(|rest| rest.split(' ').next() == Some(suite));
    (!listed).then(|| format!("{suite}: .ci/steps has no step for this suite"))
}

fn check_ignored(files: &[Text]) -> Vec<String> {
    let ignored = files.iter().flat_map(|file| {
        let lines = file.text.lines().enumerate();
        lines.filter(|(_, line)| line.trim_start().starts_with("#[ignore")).map(move |(at, _)| (file, at + 1))
    });
    ignored.map(|(file, line)| format!("{}:{line}: an ignored test", file.path)).collect()
}

#[test]
fn ci_runs_every_suite() {
    let manifests = manifests();
    let packages = manifests["packages"].as_array().unwrap().iter();
    let targets = packages.flat_map(|package| package["targets"].as_array().unwrap());
    let suites = targets.filter(|target| target["kind"][0] == "test" && target["test"] == false);
    let read = |path| fs::read_to_string(root().join(path)).unwrap();
    let script = read(".ci/steps") + &read(".ci/qualify-steps");
    let problems = suites.flat_map(|suite| {
        let path = suite["src_path"].as_str().unwrap();
        let needs = check_needs(path, &fs::read_to_string(path).unwrap());
        [needs, check_listed(suite["name"].as_str().unwrap(), &script)].into_iter().flatten()
    });
    let files = texts("tests/suites");
    let folders: BTreeSet<&str> = files.iter().filter_map(|file| file.path.split('/').nth(2)).collect();
    let unlisted = folders.into_iter().filter_map(|name| check_listed(name, &script));
    assert_none(&problems.chain(unlisted).collect::<Vec<_>>());
}

#[test]
fn no_test_is_ignored() {
    let files = ["crates", "tests", "benches"].into_iter().flat_map(texts);
    assert_none(&check_ignored(&files.collect::<Vec<_>>()));
}

#[test]
fn a_missing_suite_and_an_ignored_test_are_found() {
    assert!(check_needs("s", "//! Flushes.\n//!\n//! Needs: strace.\nuse std::fs;").is_none());
    assert!(check_needs("s", "//! Flushes.\nuse std::fs;\n// Needs: strace.").is_some());
    assert!(
        check_listed(
            "flush",
            "step lint 100
suite flush 50 '' strace"
        )
        .is_none()
    );
    assert!(
        check_listed(
            "flush",
            "# suite flush 50
step flush-all 50"
        )
        .is_some()
    );
    let text = format!("    #[{}]\n    fn a() {{}}\n", "ignore = \"slow\"");
    assert_eq!(check_ignored(&[Text { path: "a.rs".into(), text }]).len(), 1);
}
