//! Extracts the lock table and the storage engines of the release 6f68d71 from the Git history, as the modules of one crate.
//!
//! The log of that release has commands that only its own lock table can apply. The parts that need Raft are left out, so the
//! result doesn't depend on the version of the Raft library.
//!
//! A source archive or a shallow clone lacks that release. The build must still succeed there, because editors and `--workspace`
//! include this package. So the code that needs the release is behind `cfg(has_history)`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const RELEASE: &str = "6f68d71187c6ef5de80997b1e3a2257924a9f83d";

/// The files and folders to extract, by the folder of their crate.
const SOURCES: [(&str, &[&str]); 2] = [
    ("crates/core/src/", &[""]),
    (
        "crates/raft/src/",
        &["engine", "codec/mod.rs", "codec/log.rs", "error.rs", "flush_meter.rs", "snapshot_store.rs"],
    ),
];

/// In each file, the code from the first text up to the second one is left out.
const CUTS: [(&str, &str, &str); 8] = [
    ("engine/mod.rs", "use crate::types::", "\n"),
    ("engine/mod.rs", "impl From<LogId> for LogPoint", "#[derive"),
    ("engine/mod.rs", "impl From<Vote> for SavedVote", "#[derive"),
    ("codec/mod.rs", "pub(crate) mod peer;", "use "),
    ("codec/log.rs", "use crate::types::", "\n"),
    ("codec/log.rs", "    pub(crate) fn from_entry", "    pub(crate) fn stored_bytes"),
    (
        "codec/log.rs",
        "#[derive(Serialize, Deserialize)]\npub(crate) struct Members",
        "pub(crate) fn encode_row",
    ),
    ("codec/log.rs", "pub(crate) fn put_entries", "#[cfg(test)]"),
];

const RAFT_MODULES: &str = "pub mod codec; pub mod engine; pub mod error; mod flush_meter; pub mod snapshot_store; \
    use codec::log::COMMAND_BYTES_MAX;";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-check-cfg=cfg(has_history)");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    if git(&["cat-file", "-e", RELEASE]).is_err() {
        // Cargo runs the script again as long as this file is missing, so the next build notices a fetched history.
        println!("cargo:rerun-if-changed={}", out.join("missing").display());
        return Ok(());
    }
    println!("cargo:rustc-cfg=has_history");
    for (folder, parts) in SOURCES {
        for part in parts {
            for path in
                git(&["ls-tree", "-r", "--full-tree", "--name-only", RELEASE, &format!("{folder}{part}")])?
                    .lines()
            {
                let name = path.trim_start_matches(folder);
                write(&out.join(name), &adjust(name, git(&["show", &format!("{RELEASE}:{path}")])?)?)?;
            }
        }
    }
    Ok(())
}

fn adjust(name: &str, mut code: String) -> Result<String, String> {
    for (_, from, to) in CUTS.iter().filter(|(file, ..)| *file == name) {
        let range = code.find(from).and_then(|start| Some(start..start + code[start..].find(to)?));
        code.replace_range(range.ok_or_else(|| format!("{name} doesn't contain {from:?}"))?, "");
    }
    code = code.replace("palisade_core::", "crate::");
    Ok(match name {
        // An included file can't have the documentation of a crate.
        "lib.rs" => code.replace("//!", "//") + RAFT_MODULES,
        "codec/mod.rs" => code.replace("pub(crate) fn", "pub fn"),
        "codec/log.rs" => {
            code.lines().filter(|line| !line.ends_with("::EntryPayload;")).collect::<Vec<_>>().join("\n")
        }
        _ => code,
    })
}

fn write(path: &Path, code: &str) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, code)
}

fn git(arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let output = Command::new("git").args(arguments).output()?;
    if !output.status.success() {
        return Err(
            format!("git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr)).into()
        );
    }
    Ok(String::from_utf8(output.stdout)?)
}
