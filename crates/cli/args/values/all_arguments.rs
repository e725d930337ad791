//! Checks that every argument of every command accepts the spellings of docs/reference/input.md, and rejects what can't be
//! meant. clap gives the value of an environment variable to the same parser.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::args::rule::{self, has_type};

/// Returns the arguments of a command and its subcommands, each with a name for messages.
fn arguments(command: &Command) -> Vec<(String, Arg)> {
    let own = command.get_arguments().map(|arg| (arg.get_id().to_string(), arg.clone()));
    let all = own.chain(command.get_subcommands().flat_map(arguments));
    all.map(|(name, arg)| (format!("{} {name}", command.get_name()), arg)).collect()
}

fn accepts(arg: &Arg, text: &str) -> bool {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    Command::new("palisade").arg(alone).try_get_matches_from(["palisade", text]).is_ok()
        && rule::fault(arg, text).is_none()
}

/// Asserts that the selected arguments accept all spellings, and that there are at least `count_min` such arguments.
fn check(is_selected: impl Fn(&Arg) -> bool, spellings: &[&str], count_min: usize) {
    let program = crate::Cli::command();
    let mut selected = arguments(&program);
    // Only the program itself starts its hidden helper processes.
    let hidden: Vec<_> =
        program.get_subcommands().filter(|command| command.is_hide_set()).map(Command::get_name).collect();
    selected.retain(|(name, arg)| {
        is_selected(arg) && !hidden.iter().any(|hidden| name.split(' ').nth(1) == Some(hidden))
    });
    assert!(selected.len() >= count_min, "only {} arguments are selected", selected.len());
    let mut refused = Vec::new();
    for (name, arg) in &selected {
        refused.extend(
            spellings.iter().filter(|text| !accepts(arg, text)).map(|text| format!("{name}: {text:?}")),
        );
    }
    assert!(refused.is_empty(), "use the parsers of values.rs for {refused:#?}");
}

fn is_number(arg: &Arg) -> bool {
    let unsigned = [has_type::<u8>, has_type::<u16>, has_type::<u32>, has_type::<u64>, has_type::<usize>];
    let others = [has_type::<i32>, has_type::<i64>, has_type::<f64>];
    // A type such as `NonZeroU32` accepts a number, but no word.
    let has_type = unsigned.iter().chain(&others).any(|has_type| has_type(arg));
    !matches!(arg.get_action(), ArgAction::Count)
        && (has_type || (accepts(arg, "100") && !accepts(arg, "word")))
}

#[test]
fn every_number_can_have_groups_and_blanks() {
    check(is_number, &[" 100 "], 40);
    check(|arg| is_number(arg) && accepts(arg, "1000"), &["1,000", "1_000"], 40);
}

#[test]
fn every_duration_accepts_all_spellings() {
    let is_duration = |arg: &Arg| has_type::<Duration>(arg) || (accepts(arg, "10s") && !accepts(arg, "word"));
    check(is_duration, &["1500ms", "1.5 s", "10sec", "1m 30s", "0.5 days", "2H"], 20);
}

#[test]
fn every_size_can_have_a_unit() {
    check(|arg| is_number(arg) && arg.get_id().as_str().contains("bytes"), &["4096", "32MiB", "1.5 GB"], 3);
}

#[test]
fn every_variable_of_a_flag_accepts_all_spellings() {
    let spellings = ["true", "1", "yes", "on", "false", "0", "no", "off"];
    check(|arg| arg.get_env().is_some() && matches!(arg.get_action(), ArgAction::SetTrue), &spellings, 3);
}

#[test]
fn every_path_can_have_inner_spaces_and_punctuation() {
    let paths = ["/mnt/my disk #2/data", "/srv/o'brien/a#b", "./~", "./\"old\"", "/srv/c$/a~", "données"];
    check(has_type::<PathBuf>, &paths, 15);
}

#[test]
fn only_free_text_can_have_shell_syntax() {
    let anywhere = [
        "\"a\"",
        "'a'",
        "“a”",
        "a\"",
        "a # b",
        "a #b",
        "~/a",
        "$A/b",
        "a/${B}",
        "$(A)",
        "{{ a }}",
        "a\u{1b}",
        "\u{feff}a",
    ];
    for (name, arg) in arguments(&crate::Cli::command()) {
        let blanks =
            [" a", "a ", "a\n", "a\r", "a\tb", "a\u{a0}"].into_iter().filter(|_| rule::keeps_blanks(&arg));
        for text in anywhere.into_iter().chain(blanks) {
            assert_eq!(rule::fault(&arg, text).is_none(), rule::is_free_text(&arg), "{name}: {text:?}");
        }
    }
}

#[test]
fn no_path_and_no_option_of_a_node_is_free_text() {
    let all = arguments(&crate::Cli::command());
    for (name, arg) in all.iter().filter(|(_, arg)| rule::is_free_text(arg)) {
        assert!(!has_type::<PathBuf>(arg) && !name.starts_with("palisade serve "), "{name}");
    }
    for long in rule::FREE_TEXT.split(' ') {
        assert!(all.iter().any(|(_, arg)| arg.get_long() == Some(long)), "no command has --{long}");
    }
}
