//! Reads the examples of the commands from `examples.txt`.
//!
//! Each paragraph of that file starts with the name of a command, and has its most common example first.

const TEXT: &str = include_str!("examples.txt");

/// Returns the indented examples of a command, such as `admin break`. A backslash continues an example in the next line.
pub(super) fn of(path: &str) -> Vec<String> {
    let name = format!("palisade {path}");
    let mut paragraphs = TEXT.split("\n\n").filter_map(|paragraph| paragraph.split_once(":\n"));
    let Some((_, text)) = paragraphs.find(|(title, _)| *title == name.trim_end()) else { return Vec::new() };
    let mut examples: Vec<String> = Vec::new();
    for line in text.lines() {
        match examples.last_mut() {
            Some(example) if example.ends_with('\\') => *example = format!("{example}\n{line}"),
            _ => examples.push(line.to_owned()),
        }
    }
    examples
}
