//! Lays out the help of all commands. `-h` fits a screen of 40 lines, and `--help` has everything.
//!
//! Clap wraps each line of a text at [`WIDTH`]. So write a paragraph as one line, and keep indented lines within that width.

mod examples;
pub(crate) mod hints;
mod overview;
pub(crate) mod topics;
pub(crate) mod variables;

use clap::Command;
use clap::builder::Styles;

/// Width of the help in a pipe, and its maximum in a terminal, in columns.
pub(crate) const WIDTH: usize = 80;
/// Number of examples in `-h`.
const SHORT_EXAMPLES_MAX: usize = 2;

/// Puts the examples first, and describes the global options only in the help of the program itself.
pub(crate) fn for_terminal(program: Command) -> Command {
    let pointer = overview::pointer_to_global_options(&program);
    let template = format!(
        "{{about}}\n\n{{before-help}}{{usage-heading}} {{usage}}\n\n{{all-args}}\n\n{pointer}{{after-help}}"
    );
    let program = change_all(program, "", &|command, path| {
        let examples = examples::of(path);
        if examples.is_empty() {
            return command;
        }
        command
            .before_help(section(&examples[..examples.len().min(SHORT_EXAMPLES_MAX)]))
            .before_long_help(section(&examples))
            .help_template(&template)
            // The value of a variable can be secret, or too long for a line.
            .mut_args(|argument| argument.hide_env_values(true))
    });
    overview::with_lists(program).mut_args(|global| global.hide(true))
}

/// Adds the examples to the text at the end, because man pages leave out the text at the start.
pub(crate) fn for_man_pages(program: Command) -> Command {
    change_all(program, "", &|command, path| {
        let notes = command.get_after_long_help().or(command.get_after_help());
        let text = format!("{}\n\n{}", section(&examples::of(path)), notes.cloned().unwrap_or_default());
        command.after_long_help(text)
    })
}

/// Changes a command and all commands below it. A path has the words after `palisade`, such as `admin break`.
fn change_all(command: Command, path: &str, change: &dyn Fn(Command, &str) -> Command) -> Command {
    change(command, path).mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        change_all(inner, path.trim_start(), change)
    })
}

fn section(examples: &[String]) -> String {
    let title = heading(if examples.len() == 1 { "Example" } else { "Examples" });
    format!("{title}\n{}", examples.join("\n"))
}

fn heading(title: &str) -> String {
    let style = *Styles::styled().get_header();
    format!("{style}{title}:{style:#}")
}

#[cfg(test)]
mod references;
#[cfg(test)]
mod tests;
