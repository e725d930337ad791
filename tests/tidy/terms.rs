//! Checks that readers can find things by their standard terms: the README opens with the design, each common search term is in
//! a heading of the page that covers it, and no page paraphrases such a term.

use std::fs;

use super::{Text, assert_none, root, texts};

/// About one screen of the README.
const FIRST_SCREEN_WORDS: usize = 250;
const FIRST_SCREEN_TERMS: [&str; 5] = ["raft", "fencing token", "log index", "lock-delay", "sequencer"];

/// Terms that readers search for, and the page that must have each in a heading.
const SEARCH_TERMS: [(&str, &str); 6] = [
    ("fencing token", "docs/concepts.md"),
    ("throughput", "docs/performance.md"),
    ("overhead", "docs/fence/README.md"),
    ("retry", "clients/README.md"),
    ("permissions", "docs/secure/access.md"),
    ("network partition", "docs/guarantees.md"),
];

/// Paraphrases, and the standard term for each.
const PARAPHRASES: [(&str, &str); 6] = [
    ("rate of grants", "grant throughput"),
    ("cut links", "network partition"),
    ("confirmed write", "acknowledged write"),
    ("change of leader", "leader change"),
    ("bare log", "replication-only baseline"),
    ("program of the packages", "release binary"),
];

/// Returns the first `count` words in lowercase, separated by single spaces, so that a line break can't hide a term.
fn first_words(text: &str, count: usize) -> String {
    text.split_whitespace().take(count).collect::<Vec<_>>().join(" ").to_lowercase()
}

fn has_heading_with(page: &str, term: &str) -> bool {
    page.lines().any(|line| line.starts_with('#') && line.to_lowercase().contains(term))
}

fn check_paraphrases(page: &Text) -> Vec<String> {
    let text = first_words(&page.text, usize::MAX);
    let found = PARAPHRASES.into_iter().filter(|(paraphrase, _)| text.contains(paraphrase));
    found.map(|(paraphrase, term)| format!("{}: write \"{term}\" for \"{paraphrase}\"", page.path)).collect()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

#[test]
fn the_readme_opens_with_the_design() {
    let screen = first_words(&read("README.md"), FIRST_SCREEN_WORDS);
    let missing = FIRST_SCREEN_TERMS.into_iter().filter(|term| !screen.contains(term));
    assert_none(
        &missing.map(|term| format!("README.md: the first screen lacks \"{term}\"")).collect::<Vec<_>>(),
    );
}

#[test]
fn each_search_term_is_in_a_heading_of_its_page() {
    let missing = SEARCH_TERMS.into_iter().filter(|(term, page)| !has_heading_with(&read(page), term));
    assert_none(
        &missing.map(|(term, page)| format!("{page}: no heading contains \"{term}\"")).collect::<Vec<_>>(),
    );
}

#[test]
fn no_page_paraphrases_a_standard_term() {
    let pages = texts("").into_iter().filter(|file| file.path.ends_with(".md"));
    assert_none(&pages.flat_map(|page| check_paraphrases(&page)).collect::<Vec<_>>());
}

#[test]
fn a_paraphrase_and_a_missing_heading_are_found() {
    let page =
        Text { path: "a.md".into(), text: "# Speed\n\nThe Rate of\ngrants is the throughput.\n".into() };
    assert_eq!(check_paraphrases(&page), ["a.md: write \"grant throughput\" for \"rate of grants\""]);
    assert!(has_heading_with(&page.text, "speed"));
    assert!(!has_heading_with(&page.text, "throughput"));
}
