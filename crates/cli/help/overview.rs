//! The help of the program itself: its commands, grouped by what a user wants to do, and the global options.

use clap::builder::Styles;
use clap::{Arg, ArgAction, Command};

use super::{WIDTH, heading};

/// All visible commands, in the order of the help.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Use locks", &["lock", "check", "elect", "context"]),
    ("Run a cluster", &["dev", "key", "serve", "init", "doctor", "bench"]),
    ("Inspect locks", &["status", "locks", "who", "why", "watch", "history", "incidents", "sessions", "top"]),
    ("Administer a cluster", &["access", "admin", "backup", "restore", "config"]),
    ("Test your fencing", &["demo", "conform", "drill"]),
    ("Integrations", &["fence", "bucket", "jobs", "shards"]),
    ("Tools", &["explain", "completions", "man", "help"]),
];

/// Replaces clap's lists, because clap can't group commands. `-h` describes only the first group, and names the other commands.
pub(super) fn with_lists(program: Command) -> Command {
    let topics = program.get_after_help().cloned().unwrap_or_default();
    let described = GROUPS.map(|(title, names)| describe_group(&program, title, names));
    let named: Vec<String> = GROUPS[1..]
        .iter()
        .map(|(title, names)| format!("{}\n  {}", heading(title), names.join(", ")))
        .collect();
    let pointer = pointer_to_global_options(&program);
    let short = format!("{}\n\n{}\n\n{pointer}\n\n{topics}", described[0], named.join("\n\n"));
    let long = format!("{}\n\n{}\n{topics}", described.join("\n\n"), global_options(&program));
    program
        .override_usage("palisade [OPTIONS] <COMMAND>")
        .help_template("{about}\n\n{before-help}{usage-heading} {usage}{after-help}")
        .after_help(short)
        .after_long_help(long)
}

pub(super) fn pointer_to_global_options(program: &Command) -> String {
    let names: Vec<String> =
        program.get_arguments().filter_map(Arg::get_long).map(|name| format!("--{name}")).collect();
    format!("{} see palisade --help\n  {}", heading("Global options"), names.join(", "))
}

fn describe_group(program: &Command, title: &str, names: &[&str]) -> String {
    let literal = *Styles::styled().get_literal();
    let lines = names.iter().map(|name| {
        let about = match program.find_subcommand(name).and_then(Command::get_about) {
            Some(about) => about.to_string(),
            // This is the `help` command, which doesn't exist yet. Clap adds it only when it parses the arguments.
            None => "Print help for a command or topic".to_owned(),
        };
        format!("\n  {literal}{name:11}{literal:#}  {about}")
    });
    heading(title) + &lines.collect::<String>()
}

/// Describes the options in clap's short format. In its long format, they would take more lines than the commands.
fn global_options(program: &Command) -> String {
    let globals = program.get_arguments().map(|option| option.clone().hide_short_help(false));
    let help = Arg::new("help")
        .short('h')
        .long("help")
        .action(ArgAction::Help)
        .help("Print help; -h prints a summary");
    let mut options = Command::new("palisade")
        .args(globals)
        .arg(help)
        .disable_help_flag(true)
        .version(env!("CARGO_PKG_VERSION"))
        .next_line_help(true)
        .max_term_width(WIDTH)
        .help_template("{options}");
    format!("{}\n{}", heading("Global options"), options.render_help().ansi())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let program = crate::Cli::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut expected: Vec<_> = visible.map(|command| command.get_name().to_owned()).collect();
        expected.push("help".to_owned());
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter()).copied().collect();
        expected.sort();
        grouped.sort_unstable();
        assert_eq!(grouped, expected);
    }
}
