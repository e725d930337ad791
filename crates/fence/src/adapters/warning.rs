//! Warns about ways to use an adapter that it can't make safe.

use std::io::Write;
use std::sync::Once;

/// Prints the warning on stderr, unless `once` has been used before.
pub(super) fn warn_once(once: &Once, warning: &str) {
    // `eprintln` would panic if stderr is closed.
    once.call_once(|| drop(writeln!(std::io::stderr(), "palisade: warning: {warning}")));
}
