//! The contents of a simulated disk: what a process sees, and what would survive a power failure.
//!
//! It promises only what POSIX does. Syncing a file saves neither its name nor other files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::sim::dice::Dice;

/// The disk writes this many bytes completely or not at all.
const SECTOR: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Directory,
    /// The number of the file in `Files::contents`.
    File(usize),
}

type Names = BTreeMap<PathBuf, Node>;

/// A change of one directory, which is saved completely or not at all.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) removes: Option<PathBuf>,
    pub(super) adds: Option<(PathBuf, Node)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    pub(super) cached: Vec<u8>,
    durable: Vec<u8>,
    /// The sectors that were written since the last sync.
    dirty: BTreeSet<usize>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) contents: Vec<Contents>,
    pub(super) names: Names,
    durable_names: Names,
    /// The changes that turn `durable_names` into `names`.
    unsynced: Vec<Change>,
}

impl Change {
    fn apply(&self, names: &mut Names) {
        if let Some(path) = &self.removes {
            names.remove(path);
        }
        names.extend(self.adds.clone());
    }

    fn directory(&self) -> Option<&Path> {
        self.removes.as_ref().or(self.adds.as_ref().map(|(path, _)| path))?.parent()
    }
}

impl Contents {
    pub(super) fn write(&mut self, bytes: &[u8], at: usize) {
        let end = at + bytes.len();
        self.cached.resize(self.cached.len().max(end), 0);
        self.cached[at..end].copy_from_slice(bytes);
        self.dirty.extend(at / SECTOR..end.div_ceil(SECTOR));
    }

    pub(super) fn sync(&mut self) {
        self.save(&mut || true);
    }

    /// Saves the new size and each dirty sector if `keeps` says so, and forgets the rest.
    pub(super) fn tear(&mut self, keeps: &mut dyn FnMut() -> bool) {
        self.save(keeps);
        self.cached.clone_from(&self.durable);
    }

    fn save(&mut self, keeps: &mut dyn FnMut() -> bool) {
        if self.durable.len() != self.cached.len() && keeps() {
            self.durable.resize(self.cached.len(), 0);
        }
        for sector in std::mem::take(&mut self.dirty).into_iter().filter(|_| keeps()) {
            let bytes =
                (sector * SECTOR).min(self.durable.len())..((sector + 1) * SECTOR).min(self.durable.len());
            self.durable[bytes.clone()].copy_from_slice(&self.cached[bytes]);
        }
    }
}

impl Files {
    pub(super) fn change(&mut self, change: Change) {
        change.apply(&mut self.names);
        self.unsynced.push(change);
    }

    pub(super) fn sync_directory(&mut self, directory: &Path) {
        for change in self.unsynced.extract_if(.., |change| change.directory() == Some(directory)) {
            change.apply(&mut self.durable_names);
        }
    }

    /// Keeps a random part of all that wasn't synced.
    pub(super) fn lose_power(&mut self, dice: &Dice) {
        let percent = dice.pick(&[0, 0, 50, 50, 90, 100]);
        self.settle(&mut || dice.below(100) < percent);
    }

    /// Flips a random bit of a random file. Returns the file, or `None` if there is no data.
    pub(super) fn flip_bit(&mut self, dice: &Dice) -> Option<PathBuf> {
        // The log can't notice damage to its last write if a power failure also undoes the record of that write
        // (`raft/src/engine/flushed.rs`). So the operating system first saves everything.
        self.settle(&mut || true);
        let files = self.names.iter().filter_map(|(path, node)| match node {
            Node::File(file) => {
                Some((path, *file, self.contents[*file].cached.iter().rposition(|byte| *byte != 0)?))
            }
            Node::Directory => None,
        });
        let files: Vec<_> = files.collect();
        let (path, file, last_used) = (!files.is_empty()).then(|| dice.pick(&files))?;
        let (contents, at, bit) =
            (&mut self.contents[file], dice.below(last_used as u64 + 1) as usize, 1 << dice.below(8));
        contents.cached[at] ^= bit;
        contents.durable[at] ^= bit;
        Some(path.clone())
    }

    fn settle(&mut self, keeps: &mut dyn FnMut() -> bool) {
        self.contents
            .iter_mut()
            .filter(|contents| !contents.dirty.is_empty())
            .for_each(|contents| contents.tear(keeps));
        for change in std::mem::take(&mut self.unsynced).into_iter().filter(|_| keeps()) {
            change.apply(&mut self.durable_names);
        }
        let all = self.durable_names.clone();
        let exists = |directory: &Path| directory.parent().is_none() || all.contains_key(directory);
        self.durable_names.retain(|path, _| path.ancestors().all(exists));
        self.names.clone_from(&self.durable_names);
    }
}
