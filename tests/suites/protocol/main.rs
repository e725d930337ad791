//! Checks that clients in other languages can use the protocol: `protoc` and buf accept the `.proto` files, and a node describes
//! its service through gRPC reflection.
//!
//! Needs: protoc with its two Go plugins, python3 with venv, and PyPI.
//! The `protoc` of the distribution serves as an old version (3.21 in Debian 12).
//! A current `protoc`, buf and the reflection client come from `tests/support/requirements.txt`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

use std::path::Path;
use std::process::Command;

use palisade_testkit::cluster::ProcessCluster;

const PROTOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/proto");
const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suites/protocol");
/// A method without arguments, for the reflection client.
const METHOD: &str = "palisade.v1.LockService/GetStatus";

/// Returns a command that runs a program of the tests' Python environment.
fn with_python(program: &str) -> Command {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/with-python"));
    command.arg(program);
    command
}

/// Runs a command that must exit with 0. Returns its stdout and stderr.
fn run_ok(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {}\n{printed}", output.status);
    printed
}

/// Compiles the files of the client API. Fails if there is an error or a warning.
fn compile(protoc: &mut Command) {
    let folder = tempfile::tempdir().unwrap();
    let files =
        std::fs::read_dir(format!("{PROTOS}/palisade/v1")).unwrap().map(|entry| entry.unwrap().path());
    let printed = run_ok(
        protoc.arg("-I").arg(PROTOS).arg("--python_out").arg(folder.path()).args(files.collect::<Vec<_>>()),
    );
    assert_eq!(printed, "");
}

#[test]
fn old_protoc_compiles_the_client_api() {
    compile(&mut Command::new("protoc"));
}

#[test]
fn the_go_generator_writes_a_client_without_options() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run_ok(Command::new(format!("{PROTOS}/generate-go")).current_dir(folder.path())), "");
    let client = std::fs::read_to_string(folder.path().join("palisade/v1/lock_service_grpc.pb.go")).unwrap();
    assert!(client.contains("package palisadev1") && client.contains("CheckSequencer("));
}

#[test]
fn current_protoc_compiles_the_client_api() {
    compile(with_python("python").args(["-m", "grpc_tools.protoc"]));
}

#[test]
fn buf_lint_finds_nothing() {
    assert_eq!(run_ok(with_python("buf").arg("lint").current_dir(PROTOS)), "");
}

#[test]
fn reflection_client_finds_and_calls_a_method() {
    let program = env!("CARGO_BIN_EXE_palisade");
    let mut cluster = ProcessCluster::new(Path::new(program), 1).unwrap();
    cluster.start_all().unwrap();
    let context = cluster.directory().join("context.json").display().to_string();
    let create = ["context", "new", &context, "--endpoints", &cluster.endpoints()[0], "--key"];
    run_ok(Command::new(program).args(create).arg(cluster.key_file()));
    run_ok(Command::new(program).args(["--context", &context, "--timeout", "60s", "init"]));
    let client = format!("{SUITE}/reflection.py");
    let printed = run_ok(with_python("python").args([&client, &context, METHOD]));
    assert!(printed.contains("cluster_name: \"test\""), "{printed}");
}
