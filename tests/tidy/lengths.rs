//! Checks that no source file is too long.

use super::{Text, assert_none, sources};

/// Maximum number of lines, without inline tests. Split a longer file by topic.
const LINES_MAX: usize = 400;

/// Counts the lines outside of inline modules of tests. rustfmt ends such a module with a line that has only a brace.
fn counted_lines(text: &str) -> usize {
    let mut lines = text.lines().peekable();
    let mut count = 0;
    while let Some(line) = lines.next() {
        let opens_module = |next: &&str| next.contains("mod ") && next.ends_with('{');
        if line == "#[cfg(test)]" && lines.peek().is_some_and(opens_module) {
            lines.find(|line| *line == "}");
        } else {
            count += 1;
        }
    }
    count
}

fn check(files: &[Text]) -> Vec<String> {
    let counts = files.iter().map(|file| (file, counted_lines(&file.text)));
    let too_long = counts.filter(|(_, lines)| *lines > LINES_MAX);
    too_long
        .map(|(file, lines)| format!("{}: {lines} lines, but the limit is {LINES_MAX}", file.path))
        .collect()
}

#[test]
fn no_source_file_is_too_long() {
    assert_none(&check(&sources()));
}

#[test]
fn a_file_above_the_limit_is_found() {
    let file = |lines| Text { path: "long.rs".into(), text: "\n".repeat(lines) };
    assert!(check(&[file(LINES_MAX)]).is_empty());
    assert_eq!(check(&[file(LINES_MAX + 1)]).len(), 1);
}

#[test]
fn only_inline_modules_of_tests_are_left_out() {
    let tests = "#[cfg(test)]\nmod tests {\n    fn a() {\n    }\n}\n";
    assert_eq!(counted_lines(&format!("fn before() {{}}\n{tests}fn after() {{}}\n")), 2);
    assert_eq!(counted_lines("#[cfg(test)]\nmod tests;\nfn a() {\n}\n"), 4);
    assert_eq!(counted_lines("#[cfg(test)]\nfn helper() {\n}\n"), 3);
}
