//! Runs `docker`, Compose and other commands in the root directory of the repository.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// Maximum time of a command, except for those of `clean_up`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a command, and returns its exit status and its output, even if it failed.
pub(crate) async fn run(program: &str, arguments: &[&str], environment: &[(String, String)]) -> Output {
    let mut command = Command::new(program);
    command.args(arguments).envs(environment.iter().cloned()).current_dir(env!("CARGO_MANIFEST_DIR"));
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(WAIT_TIMEOUT, command.output()).await;
    let output =
        output.unwrap_or_else(|_| panic!("{program} {arguments:?} took longer than {WAIT_TIMEOUT:?}"));
    output.unwrap_or_else(|error| panic!("{program}: {error}"))
}

/// Runs a command that must succeed, and returns its trimmed stdout.
pub(crate) async fn output(program: &str, arguments: &[&str], environment: &[(String, String)]) -> String {
    let output = run(program, arguments, environment).await;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{program} {arguments:?}: {}\n{out}{err}", output.status);
    out.trim().to_owned()
}

/// Runs a `docker` command that must succeed, and returns its trimmed stdout.
pub(crate) async fn docker(arguments: &[&str]) -> String {
    output("docker", arguments, &[]).await
}

/// Runs a command at the end of a test. It never panics, because the test may have failed already.
pub(crate) fn clean_up(program: &str, arguments: &[&str], environment: &[(String, String)]) -> String {
    let mut command = std::process::Command::new(program);
    command.args(arguments).envs(environment.iter().cloned()).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = command.stdin(Stdio::null()).output();
    output.map_or_else(
        |error| error.to_string(),
        |output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}
