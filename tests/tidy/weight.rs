//! Checks that the fence library, which databases and services link, has few dependencies. Also checks that the workspace
//! doesn't depend on a second library for TLS or SQL.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use super::{assert_none, root};

/// Maximum number of packages without optional features, including the library itself.
const PACKAGES_MAX: usize = 39;
/// Libraries that must not be in `Cargo.lock`. The workspace already uses rustls with ring for TLS, and one driver per database.
const FORBIDDEN: [&str; 9] =
    ["aws-lc-rs", "boring", "diesel", "mbedtls", "native-tls", "openssl", "openssl-sys", "sqlx", "sqlx-core"];

/// Returns the packages that the library links without optional features.
fn linked_packages() -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--offline",
            "-p",
            "palisade-fence",
            "-e",
            "normal",
            "--prefix",
            "none",
            "--no-dedupe",
        ])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// Returns all packages of `Cargo.lock`, with their versions.
fn locked_packages(lock: &str) -> BTreeSet<String> {
    let quoted = |line: &str, key: &str| {
        line.strip_prefix(key)?.strip_prefix(" = \"")?.strip_suffix('"').map(str::to_owned)
    };
    let names = lock.lines().filter_map(|line| quoted(line, "name"));
    // The version of the file's format has no quotes.
    let versions = lock.lines().filter_map(|line| quoted(line, "version"));
    names.zip(versions).map(|(name, version)| format!("{name} v{version}")).collect()
}

fn check_forbidden(packages: &BTreeSet<String>) -> Vec<String> {
    let name = |package: &str| package.split(' ').next().unwrap_or_default().to_owned();
    let forbidden = packages.iter().filter(|package| FORBIDDEN.contains(&name(package).as_str()));
    let mut problems: Vec<_> =
        forbidden.map(|package| format!("{package} must not be a dependency")).collect();
    let sqlite_versions = packages.iter().filter(|package| name(package) == "libsqlite3-sys").count();
    problems.extend((sqlite_versions > 1).then(|| format!("{sqlite_versions} versions of SQLite")));
    problems
}

#[test]
fn the_fence_library_has_few_dependencies() {
    let packages = linked_packages();
    assert!(packages.len() <= PACKAGES_MAX, "{} packages: {packages:#?}", packages.len());
    assert!(!packages.iter().any(|package| package.starts_with("rustls")), "{packages:#?}");
}

#[test]
fn the_workspace_has_no_second_tls_or_sql_library() {
    let packages = locked_packages(&fs::read_to_string(root().join("Cargo.lock")).unwrap());
    assert!(packages.iter().any(|package| package.starts_with("tokio-postgres v")), "{packages:#?}");
    assert_none(&check_forbidden(&packages));
}

#[test]
fn a_second_tls_or_sql_library_is_found() {
    let lock = "version = 4\n\n[[package]]\nname = \"boring\"\nversion = \"0.17.14\"\ndependencies = [\n \"cc\",\n]\n";
    assert_eq!(check_forbidden(&locked_packages(lock)), ["boring v0.17.14 must not be a dependency"]);
    let packages = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(check_forbidden(&packages(&["openssl v0.10.0", "serde v1.0.0"])).len(), 1);
    assert_eq!(check_forbidden(&packages(&["libsqlite3-sys v0.40.0", "libsqlite3-sys v0.30.1"])).len(), 1);
    assert!(check_forbidden(&packages(&["libsqlite3-sys v0.40.0", "tokio-postgres v0.7.18"])).is_empty());
}
