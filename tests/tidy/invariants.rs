//! Checks that all tests that tests/INVARIANTS.md names exist.

use std::fs;

use super::{assert_none, root, texts};

/// Returns the names of tests on the page: words in backticks that contain an underscore and no punctuation.
fn test_names(page: &str) -> Vec<&str> {
    let is_test =
        |word: &&str| word.contains('_') && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    page.split('`').skip(1).step_by(2).filter(is_test).collect()
}

fn check(page: &str, code: &str) -> Vec<String> {
    let missing = test_names(page).into_iter().filter(|name| !code.contains(&format!("fn {name}(")));
    missing.map(|name| format!("tests/INVARIANTS.md names the test {name}, which doesn't exist")).collect()
}

#[test]
fn named_tests_exist() {
    let page = fs::read_to_string(root().join("tests/INVARIANTS.md")).unwrap();
    assert!(!test_names(&page).is_empty(), "tests/INVARIANTS.md names no test");
    let code: String = ["crates", "tests"].into_iter().flat_map(texts).map(|file| file.text).collect();
    assert_none(&check(&page, &code));
}

#[test]
fn missing_test_is_found() {
    let page = "Code: `a_b.rs`.\n\n- Lock table: `it_holds`, and `Table::check_it`\n";
    assert!(check(page, "fn it_holds() {}").is_empty());
    assert_eq!(check(page, "fn it_held() {}").len(), 1);
}
