//! Remembers the damaged files of the log until they are deleted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(super) struct DamagedFiles {
    /// What is wrong with each file.
    reasons: BTreeMap<PathBuf, String>,
    repairs: u64,
}

impl DamagedFiles {
    pub(super) fn insert(&mut self, path: &Path, why: String) {
        if !self.contains(path) {
            tracing::error!(
                why,
                "a file of the log is damaged; this node keeps running, and repairs it from memory"
            );
            self.reasons.insert(path.to_owned(), why);
        }
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.reasons.contains_key(path)
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.reasons.keys().cloned().collect()
    }

    pub(super) fn describe(&self) -> Option<String> {
        self.reasons.values().next().cloned()
    }

    /// Records that the log no longer uses a file.
    pub(super) fn note_repair(&mut self, path: &Path) {
        self.reasons.remove(path);
        self.repairs += 1;
        tracing::warn!(file = %path.display(), "repaired the log, and removed its damaged file; check the disk");
    }

    pub(super) fn repairs(&self) -> u64 {
        self.repairs
    }
}
