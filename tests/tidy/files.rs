//! Lists the files that belong to the project, so that a virtualenv or a saved log in the checkout can't fail a check.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the sorted paths of the project's files, relative to `root`. A new file counts once it is added to Git.
pub(super) fn list(root: &Path) -> Vec<PathBuf> {
    let mut paths = tracked(root).unwrap_or_else(|| walk(root, Path::new("")));
    paths.sort();
    paths
}

/// Returns `None` without Git, and in a source archive, which can lie in the repository of another project.
fn tracked(root: &Path) -> Option<Vec<PathBuf>> {
    let output = git(root).args(["ls-files", "-z"]).output().ok()?;
    let listing = String::from_utf8(output.stdout).ok()?;
    (output.status.success() && root.join(".git").exists())
        .then(|| listing.split_terminator('\0').map(PathBuf::from).collect())
}

/// Returns a Git command for this folder, even if the tests run in a hook, whose variables name a repository.
fn git(root: &Path) -> Command {
    let mut git = Command::new("git");
    git.current_dir(root).env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git
}

/// Returns all files below `folder`, except for build output, data and Python environments.
fn walk(root: &Path, folder: &Path) -> Vec<PathBuf> {
    const SKIPPED: [&str; 5] = [".git", "target", "data", "dist", "node_modules"];
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(folder)).into_iter().flatten() {
        let entry = entry.unwrap();
        if SKIPPED.iter().any(|name| entry.file_name() == *name) || entry.path().join("pyvenv.cfg").exists() {
            continue;
        }
        let path = folder.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(walk(root, &path));
        } else {
            found.push(path);
        }
    }
    found
}

#[test]
fn local_clutter_is_not_listed() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    fs::create_dir(root.join("env")).unwrap();
    for file in ["README.md", "saved.log", "env/pyvenv.cfg", "env/activate"] {
        fs::write(root.join(file), "").unwrap();
    }
    assert_eq!(list(root), ["README.md", "saved.log"].map(PathBuf::from));
    // `cargo test` doesn't need Git.
    if git(root).args(["init", "--quiet"]).status().is_ok() {
        assert!(git(root).args(["add", "README.md"]).status().unwrap().success());
        assert_eq!(list(root), [PathBuf::from("README.md")]);
    }
}
