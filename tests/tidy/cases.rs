//! Checks `tests/CASES.md`. Each row of its table is a case: a known failure of another lock service, with a number such as
//! `B07`, and the tests that show that Palisade doesn't have this failure.
//!
//! - Each row names a test or says `Not covered`, and each named test exists.
//! - A test whose name starts with the number of a case, such as `b07_…`, is named in the row of that case.

use std::collections::BTreeMap;
use std::fs;

use super::{assert_none, root, texts};

/// Returns the last cell of each row, which lists its tests, by the number of the case.
fn cases(page: &str) -> BTreeMap<u32, &str> {
    let rows = page.lines().filter_map(|line| {
        let (number, rest) = line.strip_prefix("| B")?.split_once(' ')?;
        let cell = rest.trim_end_matches([' ', '|']).rsplit('|').next()?;
        Some((number.parse().ok()?, cell))
    });
    rows.collect()
}

/// Returns the names in backticks.
fn tests_in_cell(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Returns the cases at the start of a test's name, for example 1 and 4 for `b01_b04_…`.
fn case_numbers(test: &str) -> Vec<u32> {
    let leading = test.split('_').map_while(|word| word.strip_prefix('b')?.parse().ok());
    leading.collect()
}

/// Returns the functions whose names start with the number of a case.
fn numbered_tests(code: &str) -> Vec<&str> {
    let names = code.lines().filter_map(|line| line.split_once("fn ")?.1.split_once('('));
    names.map(|(name, _)| name).filter(|name| !case_numbers(name).is_empty()).collect()
}

fn check(page: &str, code: &str) -> Vec<String> {
    let cases = cases(page);
    let mut found = Vec::new();
    for (number, cell) in &cases {
        if tests_in_cell(cell).next().is_none() && !cell.contains("Not covered") {
            found.push(format!("B{number:02} names no test, and does not say `Not covered`"));
        }
        let missing = tests_in_cell(cell).filter(|name| !code.contains(&format!("fn {name}(")));
        found.extend(missing.map(|name| format!("B{number:02} names the test {name}, which does not exist")));
    }
    for test in numbered_tests(code) {
        let unlisted = case_numbers(test).into_iter().filter(|number| {
            cases.get(number).is_none_or(|cell| tests_in_cell(cell).all(|name| name != test))
        });
        found.extend(unlisted.map(|number| format!("{test} is not in the row of B{number:02}")));
    }
    found
}

#[test]
fn every_case_names_existing_tests() {
    let page = fs::read_to_string(root().join("tests/CASES.md")).unwrap();
    assert!(!cases(&page).is_empty(), "the table has no cases");
    let files = ["crates", "tests"].into_iter().flat_map(texts).filter(|file| file.path.ends_with(".rs"));
    let code: String = files.map(|file| file.text).collect();
    assert_none(&check(&page, &code));
}

#[test]
fn a_case_without_a_test_is_found() {
    let page = "| B07 | x#1 | y | `it_holds`, `b07_b09_it_does` |\n| B09 | x#2 | y | Not covered: z |";
    let code =
        |names: &[&str]| names.iter().map(|name| format!("    fn {name}() {{}}\n")).collect::<String>();
    // The test covers two cases, but only one row names it.
    let found = check(page, &code(&["it_holds", "b07_b09_it_does"]));
    assert_eq!(found, ["b07_b09_it_does is not in the row of B09"]);
    let page = page.replace("Not covered: z", "`b07_b09_it_does`");
    assert!(check(&page, &code(&["it_holds", "b07_b09_it_does"])).is_empty());
    assert_eq!(check(&page, &code(&["b07_b09_it_does"])).len(), 1, "a test that does not exist");
    assert_eq!(
        check(&page, &code(&["it_holds", "b07_b09_it_does", "b8_new"])).len(),
        1,
        "a test without a row"
    );
    assert_eq!(check("| B07 | x#1 | y | surely |", "").len(), 1, "a row without a test");
}
