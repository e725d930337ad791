//! Checks which crates depend on which. ARCHITECTURE.md explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::{assert_none, manifests, root, texts};

/// Each crate of this workspace, and the crates that it may depend on outside of its tests. The second list omits the prefix
/// `palisade-`.
const ALLOWED: [(&str, &[&str]); 11] = [
    ("palisade-migrate", &["server", "raft", "host", "core"]),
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
