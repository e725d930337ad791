//! Keeps each page of the manual short. A word is any text between blanks, as for `wc -w`.

use std::fs;

use super::{Text, assert_none, root, texts};

/// The limit for one page of the manual, except for references.
const PAGE_WORDS_MAX: usize = 2_000;
const TUTORIAL_WORDS_MAX: usize = 700;
const READ_FIRST: [&str; 3] = ["docs/tutorial.md", "docs/concepts.md", "docs/guarantees.md"];
const READ_FIRST_WORDS_MAX: usize = 3_500;
const README_LINES_MAX: usize = 120;

/// Returns a problem if the pages whose path is selected have too many words together.
fn check(pages: &[Text], what: &str, max: usize, is_selected: impl Fn(&str) -> bool) -> Option<String> {
    let selected = pages.iter().filter(|page| is_selected(&page.path));
    let words: usize = selected.map(|page| page.text.split_whitespace().count()).sum();
    (!(1..=max).contains(&words)).then(|| format!("{what}: {words} words, but the limit is {max}"))
}

#[test]
fn the_pages_of_the_manual_are_short() {
    let files = ["docs", "clients"].into_iter().flat_map(texts);
    let pages: Vec<Text> = files.filter(|file| file.path.ends_with(".md")).collect();
    let is_internal = |path: &str| path.starts_with("docs/internals/");
    let read_first = [
        check(&pages, "the tutorial", TUTORIAL_WORDS_MAX, |path| path == READ_FIRST[0]),
        check(&pages, "the quickstart", TUTORIAL_WORDS_MAX, |path| path == "docs/quickstart.md"),
        check(&pages, "the pages to read first", READ_FIRST_WORDS_MAX, |path| READ_FIRST.contains(&path)),
    ];
    let paths = pages.iter().map(|page| page.path.as_str());
    let for_users = paths.filter(|path| !is_internal(path) && !path.starts_with("docs/reference/"));
    let singles = for_users.map(|page| check(&pages, page, PAGE_WORDS_MAX, |path| path == page));
    assert_none(&read_first.into_iter().chain(singles).flatten().collect::<Vec<_>>());
}

#[test]
fn the_readme_is_short() {
    let lines = fs::read_to_string(root().join("README.md")).unwrap().lines().count();
    assert!(lines <= README_LINES_MAX, "README.md has {lines} lines");
}
