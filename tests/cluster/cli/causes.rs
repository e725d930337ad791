//! Tests that a command's advice leads to the fix.

use std::process::{Command, Stdio};

use palisade_testkit::live::{Live, eventually, palisade, program};
use tokio::io::AsyncReadExt;

use super::wrapper::Wrapper;

fn stderr_of(command: &mut Command) -> String {
    String::from_utf8(command.output().unwrap().stderr).unwrap()
}

/// Adds the principal `app`, and returns the path of its context.
fn add_app(live: &Live, permission: &str) -> std::path::PathBuf {
    let file = live.cluster.directory().join("app.json");
    assert!(
        live.palisade()
            .args(["access", "add", "app", permission, "--save"])
            .arg(&file)
            .output()
            .unwrap()
            .status
            .success()
    );
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_with_several_locks_ask_for_their_prefix() {
    let live = Live::start(1).await;
    let app = add_app(&live, "acquire orders/*");
    for (arguments, prefix) in
        [("bench grant --tasks 1 --duration 1s", "bench"), ("shards events --count 2 -- true", "events")]
    {
        let said = stderr_of(live.palisade_as(&app).args(arguments.split(' ')));
        assert!(said.contains(&format!("palisade access allow app 'acquire {prefix}/*'")), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_lock_names_the_refused_access_token() {
    let live = Live::start(1).await;
    let mut command = live.palisade_as(&add_app(&live, "acquire *"));
    command
        .args(["lock", "job", "--ttl=4s", "--", "sh", "-c", "echo held; exec sleep 600"])
        .stderr(Stdio::piped());
    let mut holder = Wrapper::from_command(command);
    assert_eq!(holder.line().await.as_deref(), Some("held"));
    assert!(
        live.palisade().args(["access", "renew", "app", "--overlap=0s"]).output().unwrap().status.success()
    );
    let mut said = String::new();
    holder.stderr().read_to_string(&mut said).await.unwrap();
    assert_eq!(holder.code().await, Some(123));
    assert!(said.contains("last error") && said.contains("access token"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_service_at_an_endpoint_is_named() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut connection, _)) = listener.accept().await {
            let _ = tokio::io::AsyncWriteExt::write_all(&mut connection, b"HTTP/1.1 400 Bad Request\r\n\r\n")
                .await;
            open.push(connection);
        }
    });
    let said = || stderr_of(palisade().args(["--endpoints", &address, "status"]));
    eventually("the command names it", async || said().contains("another service").then_some(())).await;
}

#[test]
fn usage_errors_say_what_to_type_instead() {
    for (arguments, advice) in [
        ("version", "palisade --version"),
        ("unlock orders", "palisade admin break"),
        ("member list", "palisade status"),
        ("snapshot save file", "palisade backup"),
        ("serve --io-threads -1", "between 0 and 128"),
        ("lock orders --ttl -1 true", "must not be negative"),
    ] {
        let said = stderr_of(palisade().args(arguments.split(' ')));
        assert!(said.contains(advice) && !said.contains("similar"), "{said}");
    }
}

#[test]
fn a_test_cluster_has_more_open_files_than_its_command() {
    let script = r#"ulimit -Sn 256; exec "$0" -v dev -- sh -c 'ulimit -Sn'"#;
    let output = Command::new("sh").args(["-c", script]).arg(program()).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "256\n");
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(log.contains("open_files_max=") && !log.contains("open_files_max=256"), "{log}");
}

#[test]
fn a_test_cluster_keeps_its_quorum_through_a_pause() {
    let script = r#"kill -STOP $PPID; sleep 0.7; kill -CONT $PPID; "$0" lock orders --ttl 5s -- "$0" doctor"#;
    let output = palisade().args(["dev", "--", "sh", "-c", script]).arg(program()).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        said.contains("3 of 3 voters") && !said.contains("no majority") && !said.contains("short_ttl"),
        "{said}"
    );
}
