//! Finds the commands of a page, and the output that the page shows for them.

use serde_json::Value;

/// A comment with this start, on the line before a block, names the file of another test that runs the block.
const TESTED_BY: &str = "<!-- tested by ";

/// A command of a `console` block, or a whole `sh` block.
pub(crate) struct Step {
    /// Line number in the page.
    pub(crate) line: usize,
    pub(crate) commands: String,
    pub(crate) output: Output,
}

/// What a page shows as the output of its commands.
pub(crate) enum Output {
    /// The lines below a command in a `console` block.
    Lines(Vec<String>),
    /// The `json` block right below an `sh` block.
    Json(Value),
    /// An `sh` block without output. Its commands must succeed.
    Success,
}

/// Returns the commands of a page in their order. An error starts with the line number.
pub(crate) fn steps(page: &str) -> Result<Vec<Step>, String> {
    let mut steps: Vec<Step> = Vec::new();
    let mut before = "";
    // The number of the line right after the latest `sh` block that is run. A `json` block that starts there is its output.
    let mut after_script = None;
    let mut lines = page.lines().zip(1..);
    while let Some((line, at)) = lines.next() {
        let Some(language) = line.trim_start().strip_prefix("```") else {
            before = line;
            continue;
        };
        let indent = line.len() - line.trim_start().len();
        let block: Vec<&str> = lines
            .by_ref()
            .map(|(line, _)| line.get(indent..).unwrap_or_default())
            .take_while(|line| !line.starts_with("```"))
            .collect();
        let is_run = !before.trim_start().starts_with(TESTED_BY);
        before = "";
        match language {
            "console" if is_run => steps.extend(console(&block, at + 1)?),
            "sh" if is_run => {
                steps.push(Step { line: at, commands: block.join("\n"), output: Output::Success });
                after_script = Some(at + block.len() + 2);
            }
            "json" if after_script == Some(at) => {
                let json =
                    serde_json::from_str(&block.join("\n")).map_err(|error| format!("{at}: {error}"))?;
                steps.last_mut().expect("a script comes first").output = Output::Json(json);
            }
            "console" | "sh" => {}
            "" | "bash" | "shell" => return Err(wrong_language(at, language)),
            _ if block.iter().any(|line| line.starts_with("$ ")) => return Err(wrong_language(at, language)),
            _ => {}
        }
    }
    Ok(steps)
}

/// Returns the paths of the other tests that run blocks of a page.
pub(crate) fn other_tests(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.trim_start().strip_prefix(TESTED_BY)?.split(' ').next())
}

fn wrong_language(line: usize, language: &str) -> String {
    format!("{line}: a block with commands must be `console` or `sh`, not `{language}`")
}

/// Returns the commands of a `console` block. They start with `$ `, and continue on the next line after a `\`.
fn console(block: &[&str], first_line: usize) -> Result<Vec<Step>, String> {
    let mut steps: Vec<Step> = Vec::new();
    for (text, line) in block.iter().zip(first_line..) {
        if let Some(command) = text.strip_prefix("$ ") {
            steps.push(Step { line, commands: command.to_owned(), output: Output::Lines(Vec::new()) });
            continue;
        }
        match steps.last_mut() {
            Some(Step { commands, .. }) if commands.ends_with('\\') => *commands += &format!("\n{text}"),
            Some(Step { output: Output::Lines(lines), .. }) => lines.push((*text).to_owned()),
            _ => return Err(format!("{line}: a `console` block must start with a command: `$ …`")),
        }
    }
    Ok(steps)
}

#[test]
fn every_command_block_is_run_or_names_its_test() {
    let count = |page| steps(page).map(|steps| steps.len());
    assert_eq!(count("```sh\nls\n```\n```json\n{}\n```\n```console\n$ a \\\n  b\nc\n$ d\n```"), Ok(3));
    assert_eq!(count("- a\n  ```console\n  $ b\n  ```\n"), Ok(1));
    assert_eq!(count("<!-- tested by tests/other.py -->\n```sh\nls\n```\n```sh\nls\n```\n"), Ok(1));
    for wrong in ["```bash\nls\n```", "```\nls\n```", "```text\n$ ls\n```", "```console\nls\n```"] {
        assert!(count(wrong).is_err(), "{wrong}");
    }
}
