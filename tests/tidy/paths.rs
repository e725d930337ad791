//! Checks the paths below `docs/` and `tests/` that code, messages and pages mention: each must exist.

use super::{Text, assert_none, root, texts};

/// These files have made-up paths as samples.
const SAMPLES: [&str; 3] = ["tests/tidy/pages.rs", "tests/tidy/paths.rs", "tests/suites/docs/page.rs"];

/// Returns the paths in a text that start at the root of the repository, possibly after `../`. It skips patterns and
/// placeholders, such as `docs/NAME.md`.
fn mentioned_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-*{$:".contains(c)));
    let paths = words.filter_map(|word| word.rsplit("../").next()?.split(':').next());
    let paths = paths.map(|path| path.trim_end_matches('.'));
    paths.filter(|path| {
        let is_pattern = path.contains(['*', '{', '$'])
            || ["NAME", "RELEASE", "COMMIT"].iter().any(|word| path.contains(word));
        (path.starts_with("docs/") || path.starts_with("tests/")) && !is_pattern
    })
}

/// A crate or a client may also mention its own folder `tests`.
fn check(file: &Text) -> Vec<String> {
    let own = root().join(&file.path);
    let exists = |path: &str| {
        own.ancestors()
            .take_while(|folder| folder.starts_with(root()))
            .any(|folder| folder.join(path).exists())
    };
    let missing = mentioned_paths(&file.text).filter(|path| !exists(path));
    missing.map(|path| format!("{}: {path} does not exist", file.path)).collect()
}

#[test]
fn mentioned_paths_exist() {
    let files = texts("").into_iter().filter(|file| !SAMPLES.contains(&file.path.as_str()));
    let files = files.filter(|file| !file.path.ends_with(".json"));
    assert_none(&files.flat_map(|file| check(&file)).collect::<Vec<_>>());
}

#[test]
fn a_missing_path_is_found() {
    let text = "See docs/README.md, `docs/gone.md` and ../../tests/gone. Not https://example.org/docs/a or docs/*.md.";
    let found = check(&Text { path: "a.rs".into(), text: text.into() });
    assert_eq!(found, ["a.rs: docs/gone.md does not exist", "a.rs: tests/gone does not exist"]);
}
