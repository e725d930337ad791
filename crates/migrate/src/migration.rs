//! Runs a migration: checks the arguments, prepares the new folder, and gives it its name.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;

use crate::{convert, read, write};

/// Convert a stopped cluster's data directories from release 6f68d71
#[derive(Debug, Parser)]
#[command(
    max_term_width = 80,
    help_template = "{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}",
    before_help = "Example:\n  palisade-migrate --out converted old/n1 old/n2 old/n3",
    after_help = "The old directories are left unchanged. Once a new node has run, never start the old nodes again."
)]
struct Arguments {
    /// New directory for the cluster key and each node's converted data directory
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// Old data directories of all nodes; a majority is enough if the others are lost
    #[arg(required = true, value_name = "DATA_DIR")]
    directories: Vec<PathBuf>,
}

pub(crate) fn run() -> ExitCode {
    match migrate(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("palisade-migrate: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn migrate(arguments: &Arguments) -> Result<()> {
    let _stopped = arguments.directories.iter().map(|it| read::lock(it)).collect::<Result<Vec<_>>>()?;
    let (parent, out, unfinished) = places(arguments)?;
    let folder =
        start_folder(&unfinished).with_context(|| format!("could not prepare {}", unfinished.display()))?;
    let summary =
        fill(&unfinished, &arguments.directories).inspect_err(|_| drop(fs::remove_dir_all(&unfinished)))?;
    let finished = folder.sync_all().and_then(|()| fs::rename(&unfinished, &out));
    finished
        .and_then(|()| File::open(parent)?.sync_all())
        .with_context(|| format!("could not create {}", out.display()))?;
    println!("{}", summary.text(&arguments.out));
    Ok(())
}

fn fill(folder: &Path, directories: &[PathBuf]) -> Result<write::Summary> {
    let copies = folder.join(".old");
    let cluster = read::cluster(directories, &copies)?;
    fs::remove_dir_all(copies)?;
    eprintln!("converting the lock table");
    write::cluster(folder, &cluster, convert::table(&cluster.table)?)
}

/// Returns the parent of the result, the result, and the folder in which it is prepared.
fn places(arguments: &Arguments) -> Result<(PathBuf, PathBuf, PathBuf)> {
    let shown = arguments.out.display();
    let whole = std::path::absolute(&arguments.out)?;
    let (parent, name) = whole.parent().zip(whole.file_name()).context("--out must name a new directory")?;
    let parent = parent.canonicalize().with_context(|| format!("could not find the parent of {shown}"))?;
    for old in &arguments.directories {
        ensure!(
            !parent.starts_with(old.canonicalize()?),
            "{shown} is inside {}; choose another --out",
            old.display()
        );
    }
    let out = parent.join(name);
    let is_free =
        fs::read_dir(&out).map_or(out.symlink_metadata().is_err(), |mut entries| entries.next().is_none());
    ensure!(is_free, "{shown} exists already; choose another --out");
    let unfinished = parent.join(format!(".{}.palisade-migrate", name.display()));
    Ok((parent, out, unfinished))
}

/// Creates and locks the folder, and removes what an interrupted run has left in it.
fn start_folder(path: &Path) -> Result<File> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(why) if why.kind() == ErrorKind::AlreadyExists => {
            ensure!(path.symlink_metadata()?.is_dir(), "it is not a directory")
        }
        created => created?,
    }
    let folder = File::open(path)?;
    folder.try_lock().map_err(|_| anyhow!("another migration uses it"))?;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())
        } else {
            fs::remove_file(entry.path())
        }?;
    }
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn help_fits_a_screen_and_starts_with_a_valid_example() {
        let help = Arguments::command().render_help().to_string();
        let lines: Vec<&str> = help.lines().collect();
        assert!(lines.len() <= 40 && lines.iter().all(|line| line.len() <= 80), "{help}");
        assert_eq!(lines[2], "Example:");
        Arguments::try_parse_from(lines[3].split_whitespace()).unwrap();
    }
}
