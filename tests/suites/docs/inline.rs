//! Checks the commands that pages mention within a sentence or a table, such as `palisade lock --wait 30s`.
//!
//! Most of them are incomplete, so they can't be run. But their subcommands and options must be in the program's help.

use std::fs;
use std::process::Command;

use crate::pages;

/// Returns the help of a command, or `None` if the program has no such command.
fn help(command: &[&str]) -> Option<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_palisade")).args(command).arg("--help").output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Returns the first subcommand or long option that the program doesn't have. `arguments` is the text after `palisade`.
fn unknown_word(arguments: &str) -> Option<&str> {
    let words: Vec<&str> =
        arguments.split_whitespace().take_while(|word| !["--", "|"].contains(word)).collect();
    let top_help = help(&[]).unwrap();
    let mut command_help = top_help.clone();
    for (index, word) in words.iter().enumerate() {
        let has_subcommands = command_help.lines().any(|line| {
            line.starts_with("Usage:") && (line.ends_with("<COMMAND>") || line.ends_with("[COMMAND]"))
        });
        if !has_subcommands || *word == "help" || !word.starts_with(|c: char| c.is_ascii_lowercase()) {
            break;
        }
        let Some(subcommand_help) = help(&words[..=index]) else { return Some(word) };
        command_help = subcommand_help;
    }
    let both = top_help + &command_help;
    let known: Vec<&str> = both.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').collect();
    let mut options =
        words.into_iter().filter(|word| word.starts_with("--")).filter_map(|word| word.split('=').next());
    options.find(|option| !known.contains(option))
}

#[test]
fn mentioned_commands_and_options_exist() {
    let mut problems = Vec::new();
    for path in pages() {
        let text = fs::read_to_string(&path).unwrap();
        let outside_of_blocks = text.split("```").step_by(2);
        let code = outside_of_blocks.flat_map(|prose| prose.split('`').skip(1).step_by(2));
        for arguments in code.filter_map(|code| code.strip_prefix("palisade ")) {
            if let Some(word) = unknown_word(arguments) {
                problems
                    .push(format!("{}: `palisade {arguments}`: the program has no {word}", path.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn unknown_commands_and_options_are_found() {
    assert_eq!(unknown_word("admin break nightly --lock-delay=0s"), None);
    assert_eq!(unknown_word("lock nightly -- ls --all"), None);
    assert_eq!(unknown_word("inspect"), Some("inspect"));
    assert_eq!(unknown_word("admin brake nightly"), Some("brake"));
    assert_eq!(unknown_word("lock nightly --lock-del 0s"), Some("--lock-del"));
}
