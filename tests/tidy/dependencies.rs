//! Checks which crates depend on which. ARCHITECTURE.md explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::{assert_none, manifests, root};

/// Each crate of this workspace, and the crates that it may depend on outside of its tests. The second list omits the prefix
/// `palisade-`.
const ALLOWED: [(&str, &[&str]); 10] = [
    ("palisade-migrate", &["server", "raft", "proto", "host", "core"]),
    ("palisade", &["server", "client", "fence", "proto", "host", "core"]),
    ("palisade-testkit", &["server", "client", "fence", "raft", "proto", "host", "core"]),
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

/// Returns the enabled features of each third-party package, by name and version. `edges` are the kinds of dependencies to
/// follow, as for `cargo tree --edges`.
fn features(edges: &str) -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--workspace", "--prefix", "none", "--no-dedupe"])
        .args(["--edges", edges, "--format", "{p}|{f}"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    let mut features = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, enabled) in lines.lines().filter_map(|line| line.split_once('|')) {
        features.entry(package.to_owned()).or_default().insert(enabled.to_owned());
    }
    features.retain(|package, _| !package.starts_with("palisade"));
    features
}

/// If a dev-dependency enabled more features of a package, `cargo test` would compile that package a second time after `cargo
/// run`.
#[test]
fn cargo_run_and_cargo_test_share_dependencies() {
    let (program, tests) = (features("normal,build"), features("normal,build,dev"));
    let changed = program.iter().filter(|(package, features)| tests.get(*package) != Some(features));
    let changed = changed.map(|(package, features)| {
        format!(
            "{package} has features {features:?}, but in tests {:?}; see crates/testkit/Cargo.toml",
            tests.get(package)
        )
    });
    assert_none(&changed.collect::<Vec<_>>());
}
