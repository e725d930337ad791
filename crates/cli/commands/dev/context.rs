//! Makes the context of `palisade dev` available to other terminals while the cluster runs.
//!
//! It saves the context as "dev" in the user's folder and selects it, so that `palisade lock` works without options. If that
//! would displace a context of another cluster, the user is told to set `PALISADE_CONTEXT` instead.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use palisade_client::{Context, ContextFolder};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::args::files;
use crate::commands::context::{overriding_variable, store};

const NAME: &str = "dev";

/// The context file of the test cluster. Dropping this value removes the file and deselects it.
pub(super) struct DevContext {
    context: Context,
    path: PathBuf,
    /// Why commands don't find this context on their own. `None` if they do.
    obstacle: Option<String>,
    /// The folder of the file, if the user's folder couldn't be used.
    _temporary: Option<TempDir>,
}

impl DevContext {
    /// Writes the context "dev" and selects it. If that name isn't available, this writes a temporary file.
    pub(super) fn write(context: Context) -> anyhow::Result<Self> {
        let (path, obstacle, temporary) = match write_named(&context) {
            Ok(folder) => (folder.file(NAME), select(&folder).err(), None),
            Err(obstacle) => {
                let folder = files::temporary_folder(tempfile::Builder::new().prefix("palisade-dev-"));
                let folder = folder
                    .with_context(|| format!("{obstacle:#}; set XDG_CONFIG_HOME to a writable directory"))?;
                let path = folder.path().join("dev.json");
                store::write(&path, &context)?;
                (path, Some(obstacle), Some(folder))
            }
        };
        let obstacle = obstacle.map(|obstacle| format!("{obstacle:#}"));
        Ok(Self { context, path, obstacle, _temporary: temporary })
    }

    /// Returns the lines that say where the context is, and how to use it.
    pub(super) fn describe(&self) -> String {
        let wrote =
            format!("  wrote the context \"{NAME}\" to {} (only you can read it)\n", self.path.display());
        match &self.obstacle {
            None => format!("{wrote}\n"),
            Some(obstacle) => {
                let name = store::name_of(&self.path);
                format!(
                    "{wrote}  commands don't use it by default: {obstacle}\n\n  export PALISADE_CONTEXT={name}\n"
                )
            }
        }
    }
}

impl Drop for DevContext {
    fn drop(&mut self) {
        // The user may have replaced the file in the meantime.
        if Context::read(&self.path).is_ok_and(|found| found == self.context) {
            let _ = store::remove(&self.path);
            let _ = fs::remove_file(marker_of(&self.path));
        }
    }
}

fn write_named(context: &Context) -> anyhow::Result<ContextFolder> {
    let folder = ContextFolder::of_user()?;
    let path = folder.file(NAME);
    ensure!(!path.exists() || is_abandoned(&path, context), "{} belongs to another cluster", path.display());
    store::write(&path, context)?;
    // Without the marker, a later `palisade dev` merely keeps this file.
    let _ = fs::write(marker_of(&path), fingerprint(context));
    Ok(folder)
}

/// Returns the file that shows that `palisade dev` wrote this context. It can't be a field, because released clients refuse those
/// that they don't know.
fn marker_of(path: &Path) -> PathBuf {
    path.with_extension("written-by-dev")
}

fn fingerprint(context: &Context) -> Vec<u8> {
    Sha256::digest(context.to_json()).to_vec()
}

/// Returns whether a killed `palisade dev` has left this file behind. Then it has a matching marker, and each of its endpoints is
/// a closed port on this machine, or now belongs to this cluster (`own`).
fn is_abandoned(path: &Path, own: &Context) -> bool {
    let is_gone = |endpoint: &String| {
        let is_closed =
            |address: SocketAddr| address.ip().is_loopback() && TcpStream::connect(address).is_err();
        own.endpoints.contains(endpoint) || endpoint.parse().is_ok_and(is_closed)
    };
    let is_marked = |old: &Context| fs::read(marker_of(path)).is_ok_and(|marker| marker == fingerprint(old));
    Context::read(path).is_ok_and(|old| is_marked(&old) && old.endpoints.iter().all(is_gone))
}

/// Selects the context "dev". Returns an error with the reason if commands won't use it by default.
///
/// If another context is selected, it stays selected. Otherwise the user's real jobs would silently take their locks in the
/// test cluster.
fn select(folder: &ContextFolder) -> anyhow::Result<()> {
    let path = folder.file(NAME);
    if let Some(selected) = folder.selected() {
        ensure!(selected == path, "the context {:?} is selected", store::name_of(&selected));
    }
    store::select(folder, &path)?;
    overriding_variable().map_or(Ok(()), |variable| Err(anyhow::anyhow!("{variable} is set")))
}
