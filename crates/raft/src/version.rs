//! Says which cluster versions this program supports. The cluster version is the version of the lock table's rules and
//! data.
//!
//! Upgrade tests need a release that is newer than the current one. So a debug build acts as the next release if
//! `PALISADE_TEST_NEXT_VERSION=1` is set. It then supports one more cluster version, whose data differs only in the
//! version byte. Optimized builds (`--release`) ignore the variable.

use std::sync::LazyLock;

use palisade_core::command::ClusterVersion;

/// This program is too old: it doesn't support the version of the cluster. Only an upgrade helps, not a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster uses version {}, but this binary ({}) knows only version {}; start a newer release of Palisade",
    cluster.0, program_version(), newest_version().0
)]
pub struct TooOld {
    pub cluster: ClusterVersion,
}

/// Returns the newest cluster version that this program supports.
pub fn newest_version() -> ClusterVersion {
    ClusterVersion(ClusterVersion::CURRENT.0 + u8::from(is_next_release()))
}

/// Returns the release of this program, for example `1.2.3`.
pub fn program_version() -> &'static str {
    if is_next_release() { concat!(env!("CARGO_PKG_VERSION"), "+next") } else { env!("CARGO_PKG_VERSION") }
}

fn is_next_release() -> bool {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("PALISADE_TEST_NEXT_VERSION").is_some_and(|value| value == "1"));
    cfg!(debug_assertions) && *IS_SET
}
