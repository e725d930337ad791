//! Checks that the usual Cargo commands share their compiled libraries.
//!
//! Needs: the toolchain of `rust-toolchain.toml`, because the checks read Cargo's unstable unit graph and its build folder.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

use std::collections::BTreeSet;
use std::process::Command;

use palisade_testkit::live::example;

/// Returns the libraries that a command of Cargo compiles, each with its debug information.
fn libraries(command: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(command)
        .args(["--offline", "--locked", "-Zunstable-options", "--unit-graph"])
        // The graph is an unstable feature. The command compiles nothing.
        .env("RUSTC_BOOTSTRAP", "1")
        .env_remove("CARGO_PROFILE_DEV_DEBUG")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let graph: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let units = graph["units"].as_array().unwrap().iter();
    let libraries = units.filter(|unit| unit["mode"] == "build" && unit["target"]["kind"][0] == "lib");
    libraries
        .map(|unit| format!("{} with debug = {}", unit["pkg_id"], unit["profile"]["debuginfo"]))
        .collect()
}

#[test]
fn cargo_build_and_unit_tests_compile_no_library_again() {
    let compiled = libraries(&["test"]);
    assert!(!compiled.is_empty());
    for command in [&["build"][..], &["test", "--lib"]] {
        let again: Vec<_> = libraries(command).difference(&compiled).cloned().collect();
        assert!(again.is_empty(), "{command:?} compiles these libraries again: {again:#?}");
    }
}

/// The build script of `ring` lists the variables for which it must run again. Most of the workspace depends on that crate.
#[test]
fn a_build_within_a_test_compiles_no_library_again() {
    let units = std::fs::read_dir(example::program().with_file_name("build").join("ring")).unwrap();
    let output: String = units
        .filter_map(|unit| std::fs::read_to_string(unit.unwrap().path().join("run/stdout")).ok())
        .collect();
    let watched = output.lines().filter_map(|line| line.strip_prefix("cargo:rerun-if-env-changed="));
    let from_cargo: BTreeSet<&str> = watched
        .filter(|name| (name.starts_with("CARGO_") || *name == "OUT_DIR") && std::env::var_os(name).is_some())
        .collect();
    assert!(!from_cargo.is_empty());
    let cargo = example::cargo_build();
    let is_removed = |name: &&str| cargo.get_envs().any(|(key, value)| key == *name && value.is_none());
    let kept: Vec<_> = from_cargo.into_iter().filter(|name| !is_removed(name)).collect();
    assert!(kept.is_empty(), "`cargo_build` must remove {kept:?}");
}
