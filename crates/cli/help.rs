//! The list of commands in `palisade --help`, grouped by what a user wants to do. Clap can't group commands itself.

use std::fmt::Write;

use clap::Command;
use clap::builder::Styles;

/// All visible commands, in the order of the help.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Use locks", &["lock", "elect", "shards", "fence", "context"]),
    ("Inspect locks", &["status", "locks", "who", "why", "watch", "history", "incidents", "sessions", "top"]),
    ("Test your fencing", &["demo", "check", "conform", "drill"]),
    ("Run a cluster", &["dev", "key", "serve", "doctor", "bench"]),
    ("Administer a cluster", &["access", "admin", "backup", "restore", "config"]),
    ("Tools", &["explain", "completions", "man", "help"]),
];

/// Replaces the plain list of commands in the help.
pub(crate) fn with_groups(program: Command) -> Command {
    let header = *Styles::styled().get_header();
    let literal = *Styles::styled().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        // Writing to a string can't fail.
        let _ = writeln!(template, "\n{header}{title}:{header:#}");
        for name in names {
            let about = match program.find_subcommand(name).and_then(Command::get_about) {
                Some(about) => about.to_string(),
                // This is the `help` command, which doesn't exist yet. Clap adds it only when it parses the arguments.
                None => "Print the help of a command or topic".to_owned(),
            };
            let _ = writeln!(template, "  {literal}{name:11}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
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
