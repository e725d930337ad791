//! Adds hints to usage errors: our counterpart to a command of etcd or Consul, or the variable that has an invalid value.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Words that aren't commands, and what to do instead.
const HINTS: [(&str, &str); 10] = [
    ("version", "to print the version, run: palisade --version"),
    (
        "unlock release",
        "a lock is released when its `palisade lock` ends; to take it from a holder, run: palisade admin break",
    ),
    (
        "member members node nodes",
        "to list the nodes, run `palisade status`; to add one, start it with `palisade serve --join`; to remove one, run `palisade admin remove-node`",
    ),
    ("snapshot", "to save and load a cluster's data, run `palisade backup` and `palisade restore`"),
    ("endpoint health alarm", "to check the nodes, run `palisade status` or `palisade doctor`"),
    ("lease leases", "a lease belongs to a session; to list those, run: palisade sessions"),
    ("user role auth acl", "to manage users and their permissions, run: palisade access"),
    ("move-leader", "to transfer the leadership, run: palisade admin move-leader"),
    ("agent start", "to start a node, run `palisade serve`, or `palisade dev` for a test cluster"),
    ("get put del kv ls list", "Palisade stores locks instead of keys; to list them, run: palisade locks"),
];

/// Replaces the suggestions for an unknown command if its meaning is known.
pub(crate) fn with_hint(mut error: clap::Error, command: &str) -> clap::Error {
    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand
        && error.get(ContextKind::InvalidSubcommand).is_some_and(|word| word.to_string() == command);
    let hint = HINTS.iter().find(|(words, _)| words.split(' ').any(|word| word == command));
    if let Some((_, hint)) = hint.filter(|_| is_unknown) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

/// Names the environment variable that an invalid value comes from. clap names only the option, which the user hasn't typed.
pub(crate) fn with_variable(mut error: clap::Error, command: Option<&Command>) -> clap::Error {
    let [option, value] = [ContextKind::InvalidArg, ContextKind::InvalidValue]
        .map(|kind| error.get(kind).map(ToString::to_string));
    let long = option.as_deref().and_then(|option| option.strip_prefix("--")?.split(' ').next());
    let option =
        command.into_iter().flat_map(Command::get_arguments).find(|option| option.get_long() == long);
    if let Some(name) = option.and_then(|option| option.get_env())
        && value.is_some()
        && std::env::var(name).ok() == value
    {
        let hint = format!("this value comes from the variable {}", name.display());
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}
