//! Chooses the storage engine of a log on disk.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use palisade_host::SystemDisk;

use super::{Engine, segments, sled};
use crate::error::OpenError;

/// A storage engine for logs on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// Preallocated files that are reused.
    #[default]
    Segments,
    /// The embedded database sled, which nodes used before there were segments.
    Sled,
}

impl EngineKind {
    pub const ALL: [Self; 2] = [Self::Segments, Self::Sled];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Segments => "segments",
            Self::Sled => "sled",
        }
    }

    /// Returns the engine that wrote the log in `dir`, or `None` if there is no log.
    pub fn of(dir: &Path) -> Result<Option<Self>, OpenError> {
        let segments =
            segments::has_segment_files(&SystemDisk, dir).map_err(|source| OpenError::io(dir, source))?;
        // sled creates these two files.
        let sled = ["conf", "db"].iter().any(|name| dir.join(name).exists());
        match (segments, sled) {
            (true, true) => Err(OpenError::damaged(dir, "it contains a sled store and also segments")),
            (true, false) => Ok(Some(Self::Segments)),
            (false, true) => Ok(Some(Self::Sled)),
            (false, false) => Ok(None),
        }
    }

    /// Opens the log in `dir`, and creates it if necessary.
    pub fn open(self, dir: &Path) -> Result<Arc<dyn Engine>, OpenError> {
        match self {
            Self::Segments => segments::open_segments(dir),
            Self::Sled => sled::open_sled(dir),
        }
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for EngineKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|kind| kind.as_str() == name);
        known.ok_or_else(|| format!("the storage engine must be segments or sled, but is {name:?}"))
    }
}
