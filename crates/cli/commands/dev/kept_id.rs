//! Keeps the cluster ID of `palisade dev`, so that the developer's protected tables accept its tokens after a restart.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;

use anyhow::Context as _;
use palisade_client::ContextFolder;
use palisade_core::ids::ClusterId;
use palisade_host::Host;

use crate::commands::context::store;

pub(super) struct KeptId {
    pub(super) id: ClusterId,
    /// Two running clusters with one ID would grant the same lock, so this file is locked.
    _file: File,
}

impl KeptId {
    /// Returns `None` if the cluster needs a new ID, and says why.
    pub(super) fn take() -> Option<Self> {
        Self::open().inspect_err(|error| say!("palisade: this cluster gets a new ID: {error:#}")).ok()
    }

    fn open() -> anyhow::Result<Self> {
        let folder = ContextFolder::of_user()?;
        let path = folder.path().join("dev.cluster-id");
        let open = |()| File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let opened = store::create_folder(folder.path()).and_then(open);
        let mut file = opened.with_context(|| format!("could not open {}", path.display()))?;
        file.try_lock().ok().context("another `palisade dev` has the usual one")?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        let mut id = ClusterId::default();
        if text.is_empty() {
            Host::system().entropy.fill(&mut id.0);
            file.write_all_at(format!("{id}\n").as_bytes(), 0)?;
        } else {
            id = text
                .trim()
                .parse()
                .ok()
                .with_context(|| format!("{} is damaged; delete it", path.display()))?;
        }
        Ok(Self { id, _file: file })
    }
}
