//! Checks rules of this repository that the compiler, clippy and rustfmt can't check.
//!
//! Most checks are pure functions that return a list of problems. One test runs the check on the repository, and another one
//! proves that it finds a problem in a bad sample.

mod boundaries;
mod cases;
mod circles;
mod dependencies;
mod files;
mod invariants;
mod layers;
mod lengths;
mod manual;
mod pages;
mod paths;
mod suites;
mod terms;
mod weight;

use std::fs;
use std::path::Path;
use std::process::Command;

/// Returns the directory of the workspace.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// A file of the repository. The path starts at the root and has slashes on every system.
struct Text {
    path: String,
    text: String,
}

/// Returns the project's text files below `folder`, sorted by path, without the lock files of Cargo.
fn texts(folder: &str) -> Vec<Text> {
    let paths = files::list(root()).into_iter();
    let wanted = paths.filter(|path| path.starts_with(folder) && !path.ends_with("Cargo.lock"));
    let texts = wanted.filter_map(|path| {
        let text = fs::read_to_string(root().join(&path)).ok()?;
        Some(Text { path: path.to_string_lossy().replace('\\', "/"), text })
    });
    texts.collect()
}

/// Returns all Rust files below `crates/`.
fn sources() -> Vec<Text> {
    texts("crates").into_iter().filter(|file| file.path.ends_with(".rs")).collect()
}

/// Returns the manifests of all packages, as `cargo metadata` prints them.
fn manifests() -> serde_json::Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns whether `text` contains `word` as a whole word.
fn has_word(text: &str, word: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(is_word_char) && !text[at + word.len()..].starts_with(is_word_char)
    })
}

/// Fails and prints all problems, if there are any.
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn has_word_finds_whole_words_only() {
    assert!(has_word("use rand::Rng;", "rand"));
    assert!(!has_word("use operand::Rng;", "rand"));
    assert!(!has_word("let rand_core = 1;", "rand"));
}
