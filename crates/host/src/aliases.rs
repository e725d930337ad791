//! Deprecated names of the release 6f68d71 (crates/migrate/README.md).

/// The earlier name of `LockedFile`.
#[deprecated = "use LockedFile"]
pub type OwnFile = crate::LockedFile;

/// The earlier name of `CpuStarvation`.
#[deprecated = "use CpuStarvation"]
pub type Withheld = crate::CpuStarvation;
