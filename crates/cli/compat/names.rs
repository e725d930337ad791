//! The earlier names of flags and variables.

use std::ffi::OsString;

/// The command, today's flag, and its earlier name.
pub(super) const FLAGS: [(&str, &str, &str); 16] = [
    ("serve", "snapshot-count", "snapshot-every"),
    ("serve", "snapshot-catchup-entries", "keep-log"),
    ("serve", "watch-history", "events-kept"),
    ("serve", "stream-requests-max", "window"),
    ("serve", "storm-rejections", "storm-refusals"),
    ("lock", "slots", "permits"),
    ("lock", "checkpoint", "baton"),
    ("lock", "progress-timeout", "progress-every"),
    ("elect", "progress-timeout", "progress-every"),
    ("drill", "rejected-exit-code", "refused-code"),
    ("drill", "rejected-output", "refused-says"),
    ("drill", "run-timeout", "patience"),
    ("admin break", "lock-delay", "closed"),
    ("admin end-session", "lock-delay", "closed"),
    ("admin delay-rule", "min", "least"),
    ("admin delay-rule", "max", "most"),
];

/// A flag of `serve`, today's variable for it, and the earlier one.
pub(super) const VARIABLES: [(&str, &str, &str); 2] = [
    ("stream-requests-max", "PALISADE_STREAM_REQUESTS_MAX", "PALISADE_WINDOW"),
    ("storm-rejections", "PALISADE_STORM_REJECTIONS", "PALISADE_STORM_REFUSALS"),
];

/// Adds the earlier names to the variables that `palisade lock` sets for its command.
pub(crate) fn with_aliases(mut environment: Vec<(&'static str, OsString)>) -> Vec<(&'static str, OsString)> {
    let checkpoint = environment.iter().find(|(name, _)| *name == "PALISADE_CHECKPOINT_FILE").cloned();
    environment.extend(checkpoint.map(|(_, path)| ("PALISADE_BATON_FILE", path)));
    environment
}
