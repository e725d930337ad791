//! Tests `palisade drill` with the worker and the service of the examples.
//!
//! A drill runs a command twice under a lock. It freezes the first run past its lease, lets the second one take over,
//! and checks that the late write of the first run is rejected. `$PALISADE_DRILL` is `first` or `second`, depending on the run.
//! The scripts of these tests freeze themselves with `kill -STOP 0`, which stops their whole process group.

use std::path::Path;
use std::process::{Output, Stdio};

use palisade_testkit::live::{Live, Service, eventually, example, soon};
use serde_json::Value;

const LOCK: &str = "orders/shard-7";
/// By default, the drill freezes the first run after 1 s. This flag gives the run enough time to freeze itself or to end.
const STOP_LATE: &str = "--after=30s";

/// A script that claims the resource, freezes itself in the first run, and then sends an order. `$1` is the program
/// `order_worker`, and `$2` is the address of the service.
const WORKER: &str = r#"
"$1" "$2" --claim
[ "$PALISADE_DRILL" != first ] || kill -STOP 0
"$1" "$2" --claimed "an order of the $PALISADE_DRILL""#;

async fn drill(live: &Live, flags: &[&str], command: &[&str]) -> Output {
    let mut drill = live.palisade();
    drill.args(["drill", LOCK]).args(flags).arg("--").args(command);
    drill.stdin(Stdio::null());
    soon("the drill ends", tokio::process::Command::from(drill).output()).await.unwrap()
}

/// Runs a drill against the example service with this fault. Returns the stored orders as well.
async fn drill_service(
    live: &Live,
    folder: &Path,
    fault: Option<&str>,
    flags: &[&str],
) -> (Output, Vec<String>) {
    let wrong = fault.map_or_else(Vec::new, |fault| vec!["--wrong", fault]);
    let service = Service::start(live, LOCK, &folder.join(fault.unwrap_or("right")), &wrong).await;
    let worker = example("order_worker");
    let command = ["sh", "-ec", WORKER, "worker", worker.to_str().unwrap(), &service.address];
    let output = drill(live, &[&[STOP_LATE], flags].concat(), &command).await;
    (output, service.orders())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_detects_whether_a_service_checks_tokens() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();

    // The correct service rejects the late write, and the worker then exits with 4.
    let (output, orders) =
        drill_service(&live, folder.path(), None, &["--rejected-exit-code", "4", "-o", "json"]).await;
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{message}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (&report["schema"], &report["verdict"]),
        (&"palisade.drill/1".into(), &"refused".into()),
        "{report}"
    );
    assert_eq!(report["stopped"], "itself");
    let token = |name: &str| report[name].as_u64().unwrap();
    assert!(token("first_token") < token("second_token"), "{report}");
    assert_eq!(orders, [format!("{} an order of the second", token("second_token"))]);

    // This service doesn't check sequencers.
    let (output, orders) =
        drill_service(&live, folder.path(), Some("unfenced"), &["--rejected-exit-code", "4"]).await;
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(
        stdout.starts_with("ACCEPTED") && stdout.contains("Old data has replaced newer data"),
        "{stdout}"
    );
    let texts: Vec<_> = orders.iter().map(|line| line.split_once(' ').unwrap().1).collect();
    assert_eq!(texts, ["an order of the second", "an order of the first"]);

    // This service stores the late write and then responds with a rejection. Only the --verify command, which looks for the first
    // run's token in the data file, finds that.
    let data = folder.path().join("writes-first");
    let verify = format!("! grep \"^$PALISADE_DRILL_FIRST \" {}", data.display());
    let flags = ["--rejected-exit-code", "4", "--verify", &verify];
    let (output, orders) = drill_service(&live, folder.path(), Some("writes-first"), &flags).await;
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(
        stdout.contains("--verify found damaged data") && stdout.contains("an order of the first"),
        "{stdout}"
    );
    assert_eq!(orders.len(), 2);
}

/// The console shows writes that were reported to the cluster. No resource reports any here, so the drill must do that itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_reports_both_writes_to_the_cluster() {
    let live = Live::start(1).await;
    let script = "[ $PALISADE_DRILL = second ] || { kill -STOP 0; exit 4; }";
    let output = drill(&live, &[STOP_LATE, "-o", "json"], &["sh", "-c", script]).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let start = format!("https://{}/ui/lock?name={LOCK}&from=", live.address(0));
    assert!(report["console"].as_str().unwrap().starts_with(&start), "{report}");
    let read = async |path: &str| eventually(path, async || live.http(0).get(path).await).await.json();
    assert_eq!(read("/v1/list_rejections").await["rejections"][0]["stale"]["token"], report["first_token"]);
    let writes = read(&format!("/v1/list_writes?lock={LOCK}")).await;
    assert_eq!(writes["writes"][0]["accepted"]["token"], report["second_token"]);
}

/// On a slow machine, the drill freezes a command before the command has reached its own `kill -STOP`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_run_that_stops_itself_too_late_is_continued() {
    let live = Live::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let ran = folder.path().join("ran");
    let script = "[ $PALISADE_DRILL = first ] || { : > $0; exit; }; until [ -e $0 ]; do sleep 0.05; done; kill -STOP 0; exit 4";
    let output =
        drill(&live, &["--rejected-exit-code", "4"], &["sh", "-c", script, ran.to_str().unwrap()]).await;
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stdout));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drills_without_a_late_write_are_inconclusive() {
    let live = Live::start(1).await;
    let inconclusive_drill = async |flags: &[&str], script: &str| {
        let output = drill(&live, flags, &["sh", "-c", script]).await;
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(2), "{stdout}");
        assert!(stdout.starts_with("INCONCLUSIVE"), "{stdout}");
        stdout
    };
    // The first run ends before it is stopped, so it has no late write.
    assert!(inconclusive_drill(&[STOP_LATE], "exit 4").await.contains("before it was stopped"));
    let stdout = inconclusive_drill(&[], "[ $PALISADE_DRILL = second ] && exit 1; sleep 1000").await;
    assert!(stdout.contains("the second run failed"), "{stdout}");
    let script = "[ $PALISADE_DRILL = second ] || { kill -STOP 0; exit 1; }";
    assert!(
        inconclusive_drill(&[STOP_LATE, "--rejected-exit-code", "4"], script)
            .await
            .contains("isn't the exit code of a rejection")
    );
    // The first run waits for the second one. It then fails, but without the output that --rejected-output expects.
    // The drill must find `ready` after a line that isn't UTF-8.
    let folder = tempfile::tempdir().unwrap();
    let ran = folder.path().join("ran");
    let script = format!(
        "printf '\\377\\nready\\n'; [ $PALISADE_DRILL = first ] || {{ : > {ran}; exit; }}; until [ -e {ran} ]; do sleep 0.05; done; exit 4",
        ran = ran.display()
    );
    let stdout = inconclusive_drill(&["--when", "ready", "--rejected-output", "STALE"], &script).await;
    assert!(stdout.contains("didn't print"), "{stdout}");
}

#[cfg(target_os = "linux")] // Counts processes in /proc.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_drill_kills_its_command() {
    use rustix::process::{Pid, Signal, kill_process};
    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::wrapper::count_processes;

    let live = Live::start(1).await;
    let mut drill = live.palisade();
    drill.args(["drill", LOCK, STOP_LATE, "--ttl", "60s", "--", "sh", "-c"]);
    drill
        .arg("sleep 1000 & echo $$; kill -STOP 0")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut drill = tokio::process::Command::from(drill).kill_on_drop(true).spawn().unwrap();
    let mut messages = BufReader::new(drill.stderr.take().unwrap()).lines();
    let mut group = None;
    while let Some(line) = soon("a message of the drill", messages.next_line()).await.unwrap() {
        // The drill prints the output of the command after `| `. Here, that is the ID of its process group.
        if let Some((_, id)) = line.split_once("| ") {
            group = Pid::from_raw(id.trim().parse().unwrap());
        }
        if line.contains("stopped itself") {
            break;
        }
    }
    let group = group.unwrap();
    // The shell and its `sleep` are stopped.
    assert!(count_processes(|_, process_group| process_group == group) >= 2);
    let id = i32::try_from(drill.id().unwrap()).unwrap();
    kill_process(Pid::from_raw(id).unwrap(), Signal::TERM).unwrap();
    assert_eq!(soon("the drill ends", drill.wait()).await.unwrap().code(), Some(143));
    eventually("all processes have ended", async || {
        (count_processes(|_, process_group| process_group == group) == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_program_is_neither_a_rejection_nor_damage() {
    let live = Live::start(1).await;
    for (flags, late_write) in
        [(&[STOP_LATE][..], "no-such-program"), (&[STOP_LATE, "--verify", "no-such-program"], "false")]
    {
        let script = format!("[ $PALISADE_DRILL = second ] || {{ kill -STOP 0; {late_write}; }}");
        let output = drill(&live, flags, &["sh", "-c", &script]).await;
        assert!(
            output.status.code() == Some(2) && String::from_utf8_lossy(&output.stdout).contains("127"),
            "{output:?}"
        );
    }
}
