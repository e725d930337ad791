//! Checks the help of every command, as the real parser prints it.

use std::ffi::OsString;

use clap::{Command, CommandFactory};

use super::{WIDTH, examples, for_man_pages};
use crate::help::topics;
use crate::{Cli, parse};

/// Height of a screen.
const LINES_MAX: usize = 40;
/// Only the program itself runs these commands.
const INTERNAL: [&str; 2] = ["demo-worker", "exec-child"];
const TOPICS: [(&str, &str); 4] = [
    ("fencing", topics::FENCING),
    ("exit-codes", topics::EXIT_CODES),
    ("environment", topics::ENVIRONMENT),
    ("lost-quorum", topics::LOST_QUORUM),
];

/// Returns a command and all commands below it, each with its path.
fn commands(command: &Command, path: &str) -> Vec<(String, Command)> {
    let mut all = vec![(path.to_owned(), command.clone())];
    for inner in command.get_subcommands() {
        let name = inner.get_name();
        if !INTERNAL.contains(&name) && TOPICS.iter().all(|(topic, _)| *topic != name) {
            all.extend(commands(inner, format!("{path} {name}").trim_start()));
        }
    }
    all
}

fn help(arguments: &str) -> String {
    let words = format!("palisade {arguments}").split_whitespace().map(OsString::from).collect();
    parse(words).unwrap_err().to_string()
}

fn too_wide(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.chars().count() > WIDTH)
}

/// Returns the call of `palisade` in a line of the shell, without pipes and redirections.
fn call(example: &str) -> Vec<String> {
    let from_program = &example[example.find("palisade").unwrap()..];
    let text = if example.contains("<(") { from_program.split(')').next().unwrap() } else { from_program };
    let words = shell_words::split(&text.replace("\\\n", "")).unwrap();
    words.into_iter().take_while(|word| word != "|" && word != ">").collect()
}

fn layout_problems(path: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for flag in ["-h", "--help"] {
        let text = help(&format!("{path} {flag}"));
        problems.extend(too_wide(&text).map(|line| format!("{flag} has a line that is too wide: {line}")));
        if !text.lines().nth(2).is_some_and(|line| line.starts_with("Example")) {
            problems.push(format!("{flag} has no example after a summary of one line; see examples.txt"));
        }
        let height = text.lines().count();
        if flag == "-h" && height > LINES_MAX {
            problems.push(format!("-h has {height} lines; use hide_short_help or after_long_help"));
        }
    }
    problems
}

/// Finds the lines that clap would break although they already have their own line breaks.
fn wrapping_problems(command: &Command) -> Vec<String> {
    let mut problems = Vec::new();
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    for notes in command.get_after_help().into_iter().chain(command.get_after_long_help()) {
        let text = notes.to_string();
        let indented = too_wide(&text).filter(|line| !is_prose(line));
        let pairs = text.lines().zip(text.lines().skip(1));
        let broken = pairs.filter(|(line, next)| is_prose(line) && is_prose(next)).map(|(line, _)| line);
        problems.extend(indented.chain(broken).map(|line| format!("this line is wrapped twice: {line}")));
    }
    problems
}

fn example_problems(path: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for (index, example) in examples::of(path).iter().enumerate() {
        // A shell would replace a command substitution.
        let words = call(&example.replace("$(", "("));
        if index == 0 && !words[1..].join(" ").starts_with(path) {
            problems.push(format!("the first example is for another command: {example}"));
        }
        if let Err(error) = parse(words.into_iter().map(OsString::from).collect()) {
            problems.push(format!("{example}: {error}"));
        }
        problems.extend(too_wide(example).map(|line| format!("this line is wrapped twice: {line}")));
    }
    problems
}

#[test]
fn every_help_fits_a_screen_and_starts_with_valid_examples() {
    let mut problems = Vec::new();
    for (path, command) in commands(&Cli::command(), "") {
        let found = [layout_problems(&path), wrapping_problems(&command), example_problems(&path)];
        problems.extend(found.concat().iter().map(|problem| format!("palisade {path}: {problem}")));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn topics_fit_the_width_and_are_printed_unchanged() {
    for (name, page) in TOPICS {
        assert_eq!(too_wide(page).next(), None);
        assert_eq!(help(&format!("help {name}")), page);
    }
}

#[test]
fn overview_has_more_lines_for_commands_than_for_options() {
    let text = help("--help");
    let (commands, options) = text.split_once("Use locks:").unwrap().1.split_once("Global options:").unwrap();
    assert!(options.lines().count() < commands.lines().count(), "{text}");
    // Each description fits into the line of its command.
    assert!(commands.lines().all(|line| !line.starts_with("  ") || line[13..].starts_with("  ")), "{text}");
    assert!(help("-h").contains("\nTest your fencing:\n  demo, "));
    for option in Cli::command().get_arguments() {
        assert!(options.contains(&format!("--{}", option.get_long().unwrap())), "{text}");
    }
}

#[test]
fn man_pages_have_the_examples_without_styles() {
    for (path, command) in commands(&for_man_pages(Cli::command()), "") {
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page).unwrap();
        let page = String::from_utf8(page).unwrap();
        assert!(page.contains("\nExample") && !page.contains('\x1b'), "palisade {path}: {page}");
    }
}
