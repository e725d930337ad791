//! Writes, selects, lists and removes the contexts in the user's folder, usually `~/.config/palisade`.
//!
//! Each context is a JSON file. A symbolic link in the folder points to the selected one. The client library reads the contexts
//! and the link, but leaves changing them to this module.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use palisade_client::{Context, ContextFolder};

/// Writes a context. If its folder is missing, it is created with access for its owner only.
pub(crate) fn write(path: &Path, context: &Context) -> anyhow::Result<()> {
    let written = path.parent().map_or(Ok(()), create_folder).and_then(|()| context.write(path));
    written.with_context(|| format!("could not write {}", path.display()))
}

/// Writes a context that all users can read. Running clients see either the old file or the complete new one.
pub(super) fn write_readable(path: &Path, context: &Context) -> anyhow::Result<()> {
    let write = || {
        let path = std::path::absolute(path)?;
        let folder = path.parent().unwrap_or(&path);
        fs::create_dir_all(folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(context.to_json().as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        file.persist(&path)?.sync_all()
    };
    write().with_context(|| format!("could not write {}", path.display()))
}

pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Selects a context. The link is replaced in one step, so that a starting client always finds a context.
pub(crate) fn select(folder: &ContextFolder, path: &Path) -> anyhow::Result<()> {
    let (link, path) = (folder.link(), std::path::absolute(path)?);
    ensure!(path != link, "\"current\" is the link to the selected context; use another name");
    ensure!(
        link.is_symlink() || !link.exists(),
        "{} is a file, but must be a link; give it another name",
        link.display()
    );
    // A relative link still works if the folder is moved, or is mounted in a container.
    let target = path.strip_prefix(folder.path()).unwrap_or(&path);
    let replace = || {
        create_folder(folder.path())?;
        tempfile::Builder::new().make_in(folder.path(), |new| symlink(target, new))?.persist(&link)?;
        io::Result::Ok(())
    };
    replace().with_context(|| format!("could not write {}", link.display()))
}

/// Removes a context, its authority file, its file with the addresses of the nodes, and the link if the context is selected.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    fs::remove_file(&path)?;
    // This file only exists after `palisade context curl`.
    let _ = fs::remove_file(authority_file(&path));
    let _ = fs::remove_file(Context::nodes_file(&path));
    match ContextFolder::of_user() {
        Ok(folder) if folder.selected() == Some(path) => fs::remove_file(folder.link()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns the files of all contexts in the folder, and that of the selected one.
pub(super) fn list(folder: &ContextFolder) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.path()).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_context = |path: &PathBuf| path.extension() == Some("json".as_ref()) && *path != folder.link();
    let mut contexts: Vec<_> = files.filter(is_context).chain(folder.selected()).collect();
    contexts.sort();
    contexts.dedup();
    contexts
}

/// Returns where the authority of a context is stored for programs that need it as a file.
pub(super) fn authority_file(context: &Path) -> PathBuf {
    context.with_extension("authority.pem")
}

/// Returns the value for `--context`: the name of a context in the user's folder, or the path of another one.
pub(crate) fn name_of(path: &Path) -> String {
    let name = path.file_stem().map(Path::new);
    let name = name.filter(|name| ContextFolder::resolve(name).is_ok_and(|file| file == path));
    name.unwrap_or(path).display().to_string()
}
