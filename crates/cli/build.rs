//! Tells the program its commit, and protects a static program from the modules of the system's name service.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    let commit = commit().unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let long = if commit.is_empty() { version.to_owned() } else { format!("{version} ({commit})") };
    println!("cargo:rustc-env=BUILD_COMMIT={commit}");
    println!("cargo:rustc-env=BUILD_VERSION={long}");
    if has_static_glibc() {
        let source = "crates/cli/no_name_modules.c";
        println!("cargo:rerun-if-changed={source}");
        // Nothing refers to the file's function, so the linker would drop it.
        cc::Build::new().file(source).link_lib_modifier("+whole-archive").compile("no_name_modules");
    }
}

fn has_static_glibc() -> bool {
    let target = |name: &str| env::var(format!("CARGO_CFG_TARGET_{name}")).unwrap_or_default();
    target("OS") == "linux" && target("ENV") == "gnu" && target("FEATURE").contains("crt-static")
}

/// Returns the first 7 digits of the commit. A build without the Git history can name it in `PALISADE_BUILD_COMMIT`.
fn commit() -> Option<String> {
    println!("cargo:rerun-if-env-changed=PALISADE_BUILD_COMMIT");
    let given = env::var("PALISADE_BUILD_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out)?;
    assert!(
        commit.chars().all(|digit| digit.is_ascii_hexdigit()),
        "PALISADE_BUILD_COMMIT must be the hash of a commit, but is {commit:?}"
    );
    Some(commit.chars().take(7).collect())
}

fn checked_out() -> Option<String> {
    // A copy of the source can lie in the repository of another project.
    if !Path::new(".git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // For a missing file, Cargo would compile the program again each time.
        if let Some(file) = git(&["rev-parse", "--git-path", name]).filter(|file| Path::new(file).exists()) {
            println!("cargo:rerun-if-changed={file}");
        }
    }
    git(&["rev-parse", "--verify", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
