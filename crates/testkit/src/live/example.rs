//! Finds the tested program and builds the examples of this repository, so that tests can run them as processes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// Returns the path of `palisade`, which Cargo passes to the integration tests of that package.
pub fn program() -> PathBuf {
    std::env::var_os("CARGO_BIN_EXE_palisade").expect("`cargo test` sets CARGO_BIN_EXE_palisade").into()
}

/// Builds an example of the workspace, and returns the path of the program.
pub fn example(name: &str) -> PathBuf {
    built(name, &["--workspace"])
}

/// Like [`example`], for an example of `palisade-fence` that needs optional adapters. The features are those with which
/// `.ci/run` builds the suite `stores`.
pub fn adapter_example(name: &str) -> PathBuf {
    built(name, &["--workspace", "--features", "palisade-fence/examples,palisade-fence/redis"])
}

/// Builds an example, unless this process has built it already. `selected` has Cargo's flags for packages and features. Pass
/// the flags with which the test itself was built, so that Cargo doesn't compile the dependencies again.
fn built(name: &str, selected: &[&str]) -> PathBuf {
    static BUILT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = program().parent().unwrap().to_owned();
    let program = folder.join("examples").join(name);
    if built.contains(&program) {
        return program;
    }
    let mut cargo = cargo_build();
    cargo.args(["--example", name]).args(selected);
    if folder.ends_with("release") {
        cargo.arg("--release");
    }
    let status = cargo.status().unwrap();
    assert!(status.success(), "example {name}: {status}");
    built.insert(program.clone());
    program
}

/// Returns a `cargo build` command without the environment variables that Cargo sets for a test. The build script of the crate
/// `ring` runs again whenever they change. So with them, this build and the next `cargo test` would each compile `ring` and
/// most of the workspace again.
pub fn cargo_build() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR" {
            cargo.env_remove(name);
        }
    }
    cargo
        .args(["build", "--quiet", "--offline", "--locked"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    cargo
}
