//! Lets tests of real processes shrink sizes and intervals that have no option.

/// Returns the number in an environment variable. Only debug builds read it.
pub(crate) fn test_setting(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().filter(|_| cfg!(debug_assertions))?.parse().ok()
}
