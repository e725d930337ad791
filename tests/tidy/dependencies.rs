//! Checks which crates depend on which. ARCHITECTURE.md explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use palisade_testkit::live::example;

use super::{assert_none, manifests, root, texts};

/// Each crate of this workspace, and the crates that it may depend on outside of its tests. The second list omits the prefix
/// `palisade-`.
const ALLOWED: [(&str, &[&str]); 11] = [
    ("palisade-migrate", &["server", "raft", "proto", "host", "core"]),
    ("palisade", &["server", "client", "fence", "proto", "host", "core"]),
    ("palisade-testkit", &["server", "client", "fence", "raft", "proto", "host", "core"]),
    ("palisade-search", &["host", "core"]),
    ("palisade-server", &["raft", "proto", "host", "core"]),
    ("palisade-client", &["proto", "host", "core"]),
    ("palisade-raft", &["proto", "host", "core"]),
    ("palisade-proto", &["core", "schema"]),
    ("palisade-fence", &["core"]),
    ("palisade-core", &[]),
    ("palisade-host", &[]),
];

/// Libraries that only some crates may use. Each entry has a prefix of the library's name, and the crates that may use it.
const RESTRICTED: [(&str, &[&str]); 3] = [
    ("openraft", &["palisade-raft"]),
    ("sled", &["palisade-raft", "palisade-fence", "palisade-migrate"]),
    ("bincode", &["palisade-raft", "palisade-migrate"]),
];

/// One dependency in a manifest.
struct Dependency {
    from: String,
    to: String,
    /// True for a dev-dependency.
    dev: bool,
}

fn dependencies() -> Vec<Dependency> {
    let manifests = manifests();
    let mut dependencies = Vec::new();
    for package in manifests["packages"].as_array().unwrap() {
        for dependency in package["dependencies"].as_array().unwrap() {
            dependencies.push(Dependency {
                from: package["name"].as_str().unwrap().to_owned(),
                to: dependency["name"].as_str().unwrap().to_owned(),
                dev: dependency["kind"] == "dev",
            });
        }
    }
    dependencies
}

fn check(dependencies: &[Dependency]) -> Vec<String> {
    dependencies.iter().filter_map(check_dependency).collect()
}

fn check_dependency(Dependency { from, to, dev }: &Dependency) -> Option<String> {
    if let Some((_, users)) = RESTRICTED.iter().find(|(library, _)| to.starts_with(library)) {
        return (!users.contains(&from.as_str())).then(|| format!("{from} must not depend on {to}"));
    }
    let ours = to.strip_prefix("palisade-")?;
    let Some((_, allowed)) = ALLOWED.iter().find(|(user, _)| user == from) else {
        return Some(format!(
            "{from} is a new crate: add the crates that it may use here and to ARCHITECTURE.md"
        ));
    };
    // Tests may use every crate.
    if *dev || allowed.contains(&ours) {
        return None;
    }
    Some(format!("{from} must not depend on {to}"))
}

#[test]
fn crates_depend_on_allowed_crates_only() {
    assert_none(&check(&dependencies()));
}

#[test]
fn a_forbidden_dependency_is_found() {
    let dependency = |from: &str, to: &str, dev| Dependency { from: from.into(), to: to.into(), dev };
    assert!(check(&[dependency("palisade-server", "palisade-raft", false)]).is_empty());
    assert!(check(&[dependency("palisade", "palisade-testkit", true)]).is_empty());
    for (from, to) in [
        ("palisade-core", "palisade-host"),
        ("palisade-fence", "palisade-client"),
        ("palisade-client", "palisade-server"),
        ("palisade", "palisade-testkit"),
        ("palisade-common", "palisade-core"),
        ("palisade-server", "openraft-rt"),
        ("palisade-server", "sled"),
        ("palisade-core", "bincode"),
    ] {
        assert_eq!(check(&[dependency(from, to, false)]).len(), 1, "{from} to {to}");
    }
}

/// Returns the enabled features of each package, by name and version. `selected` is Cargo's flag for the packages to build, and
/// `edges` are the kinds of dependencies to follow, as for `cargo tree --edges`.
fn features(selected: &str, edges: &str) -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", selected, "--prefix", "none", "--no-dedupe"])
        .args(["--edges", edges, "--format", "{p}|{f}"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    let mut features = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, enabled) in lines.lines().filter_map(|line| line.split_once('|')) {
        // A package that depends on itself has this mark.
        features.entry(package.to_owned()).or_default().insert(enabled.trim_end_matches(" (*)").to_owned());
    }
    features
}

/// If a dev-dependency enabled more features of a package, `cargo test` would compile that package a second time after `cargo
/// run`.
#[test]
fn cargo_run_and_cargo_test_share_dependencies() {
    let program = features("--workspace", "normal,build");
    let tests = features("--workspace", "normal,build,dev");
    let changed = program.iter().filter(|(package, features)| tests.get(*package) != Some(features));
    let changed = changed.map(|(package, features)| {
        format!(
            "{package} has features {features:?}, but in tests {:?}; see crates/testkit/Cargo.toml",
            tests.get(package)
        )
    });
    assert_none(&changed.collect::<Vec<_>>());
}

/// Returns the libraries that a command of Cargo compiles, each with its debug information.
fn libraries(command: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(command)
        .args(["--offline", "--locked", "-Zunstable-options", "--unit-graph"])
        // The graph is an unstable feature. The command compiles nothing.
        .env("RUSTC_BOOTSTRAP", "1")
        .env_remove("CARGO_PROFILE_DEV_DEBUG")
        .current_dir(root())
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
        assert_none(&libraries(command).difference(&compiled).cloned().collect::<Vec<_>>());
    }
}

/// The build script of `ring` lists the variables for which it must run again. Most of the workspace depends on that crate.
#[test]
fn a_build_within_a_test_compiles_no_library_again() {
    let scripts = std::fs::read_dir(example::program().with_file_name("build")).unwrap();
    let of_ring = scripts.map(|script| script.unwrap().path()).filter(|path| {
        path.file_name().unwrap().to_string_lossy().starts_with("ring-") && path.join("output").exists()
    });
    let output: String = of_ring.map(|path| std::fs::read_to_string(path.join("output")).unwrap()).collect();
    let watched = output.lines().filter_map(|line| line.strip_prefix("cargo:rerun-if-env-changed="));
    let from_cargo: BTreeSet<&str> = watched
        .filter(|name| (name.starts_with("CARGO_") || *name == "OUT_DIR") && std::env::var_os(name).is_some())
        .collect();
    assert!(!from_cargo.is_empty());
    let cargo = example::cargo_build();
    let is_removed = |name: &&str| cargo.get_envs().any(|(key, value)| key == *name && value.is_none());
    let kept = from_cargo.into_iter().filter(|name| !is_removed(name));
    assert_none(&kept.map(|name| format!("`cargo_build` must remove {name}")).collect::<Vec<_>>());
}

#[test]
fn the_package_of_the_program_has_no_features_of_the_tests() {
    let features = features("--package=palisade", "normal");
    let has = |name: &str, feature: &str| {
        let mut enabled =
            features.iter().filter(|(package, _)| package.starts_with(name)).flat_map(|(_, lists)| lists);
        enabled.any(|list| list.split(',').any(|found| found == feature))
    };
    assert!(has("tokio v", "net") && !has("tokio v", "test-util"));
    assert!(has("palisade-fence v", "tower") && !has("palisade-fence v", "conformance"));
}

/// Returns whether a line makes an optimized build of the whole workspace, which has the features of the tests.
fn builds_with_test_features(line: &str) -> bool {
    let commands = line.split("cargo ").skip(1).filter_map(|rest| rest.split(['`', '&']).next());
    let mut builds = commands.filter(|command| command.starts_with("build ") || command.starts_with("run "));
    builds.any(|command| {
        let names_a_package =
            [" -p ", " --package ", "benches/peers/"].iter().any(|flag| command.contains(flag));
        command.contains(" --release") && !names_a_package
    })
}

#[test]
fn each_documented_release_build_names_its_package() {
    let files = texts("").into_iter().filter(|file| !file.path.starts_with("tests/tidy/"));
    let mut problems = Vec::new();
    for file in files {
        let lines = file.text.lines().filter(|line| builds_with_test_features(line));
        problems.extend(lines.map(|line| format!("{}: add `-p palisade` to this build: {line}", file.path)));
    }
    assert_none(&problems);
}

#[test]
fn a_release_build_of_the_workspace_is_found() {
    assert!(builds_with_test_features("cargo build --release --locked --bin palisade"));
    assert!(builds_with_test_features("`cargo build --release` is slower than `cargo build -p palisade `"));
    assert!(!builds_with_test_features("cargo build --release -p palisade && cargo run -- demo"));
}
