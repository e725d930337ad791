//! Delivers a new context to stdout or to a file. Its access token exists nowhere else, so it must not get lost.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use palisade_client::Context;
use palisade_core::ids::Principal;
use rustix::fs::{FileType, Mode};
use tempfile::NamedTempFile;

use crate::args::files;
use crate::commands::context::show::principal;
use crate::exit::Exit;
use crate::exit::failure::Failure;

pub(super) enum Destination {
    Stdout,
    /// `new` replaces the file at `path` when it is complete.
    File {
        path: PathBuf,
        new: NamedTempFile,
    },
}

impl Destination {
    /// Call this before the cluster issues the access token. Fails if the file can't be written, or has something else than a
    /// context of `owner`.
    pub(super) fn prepare(file: Option<&Path>, owner: &Principal) -> Result<Self, Failure> {
        let Some(path) = file.filter(|path| !files::is_standard_stream(path)) else {
            return Ok(Self::Stdout);
        };
        let prepared =
            Self::prepare_file(path, owner).with_context(|| format!("cannot write {}", path.display()));
        prepared.map_err(|error| Failure::new(Exit::USAGE, error))
    }

    fn prepare_file(path: &Path, owner: &Principal) -> anyhow::Result<Self> {
        // If the path is a link, replace its target.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let new = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
        if let Ok(old) = fs::metadata(&path) {
            let is_own = |context: Context| {
                let has_files = context.token_file.is_some() || context.certificate_file.is_some();
                !has_files
                    && context.token.is_none_or(|token| principal(&token).as_deref() == Some(owner.as_str()))
            };
            ensure!(
                old.is_file() && (old.len() == 0 || Context::read(&path).is_ok_and(is_own)),
                "it exists, and is not a context that this command wrote for {owner}; move it away, or choose another name"
            );
            // The application must still be able to read the file, but not everybody.
            fchown(&new, Some(old.uid()), Some(old.gid()))?;
            new.as_file().set_permissions(Permissions::from_mode(0o600 | (old.mode() & 0o040)))?;
        }
        Ok(Self::File { path, new })
    }

    pub(super) fn write(self, context: &Context) -> Result<(), Failure> {
        let Self::File { path, new } = self else { return Ok(print(context)?) };
        replace(&path, new, context).or_else(|error| {
            print(context)?;
            let error =
                anyhow!("could not write {}: {error}; the context is on stdout instead", path.display());
            Err(Failure::new(Exit::NO, error))
        })
    }
}

fn replace(path: &Path, mut new: NamedTempFile, context: &Context) -> io::Result<()> {
    new.write_all(context.to_json().as_bytes())?;
    new.as_file().sync_all()?;
    new.persist(path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn print(context: &Context) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    // If stdout is redirected to a file, the shell has usually created it readable for everybody, so restrict it to its owner.
    if rustix::fs::fstat(&stdout)
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
        && let Err(error) = rustix::fs::fchmod(&stdout, Mode::RUSR | Mode::WUSR)
    {
        say!("palisade: could not make the context private: {error}; check who can read the file");
    }
    writeln!(stdout, "{}", context.to_json().trim_end())
}
