//! Tests `palisade lock --once`.

use palisade_testkit::live::{Live, eventually, name, soon};
use rustix::process::{Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::wrapper::{Wrapper, code_and_stderr};

const PRINT_KEY: &str = "echo $PALISADE_IDEMPOTENCY_KEY";

fn start(live: &Live, key: &str, script: &str) -> Wrapper {
    Wrapper::start(
        live,
        &["nightly", "--once", key, "--ttl", "4s", "--lock-delay", "0s", "--kill-after", "0s", "-c", script],
    )
}

/// Returns the first line of each job that has run. All must succeed.
async fn runs(jobs: impl IntoIterator<Item = Wrapper>) -> Vec<String> {
    let mut lines = Vec::new();
    for mut job in jobs {
        lines.extend(job.line().await);
        assert_eq!(job.code().await, Some(0));
    }
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_key_runs_once_also_after_a_restart_of_the_node() {
    let mut live = Live::start(1).await;
    assert_eq!(runs([(); 3].map(|()| start(&live, "monday", PRINT_KEY))).await, ["nightly:monday"]);
    live.cluster.kill(0);
    live.cluster.start_node(0).unwrap();
    live.ready().await;
    for (key, count) in [("monday", 0), ("$(exit 1) \"tuesday\"", 1), ("monday", 0)] {
        assert_eq!(runs([start(&live, key, PRINT_KEY)]).await, vec![format!("nightly:{key}"); count]);
    }
    let (code, message) = code_and_stderr(&live, &["lock", "nightly", "--once", "monday", "false"]).await;
    assert!(code == Some(0) && message.contains("nightly has already run for \"monday\""), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_or_killed_run_is_followed_by_one_more() {
    let live = Live::start(1).await;
    assert_eq!(start(&live, "monday", "exit 3").code().await, Some(3));
    let mut killed = start(&live, "monday", "echo started; exec sleep 600");
    assert!(killed.line().await.is_some());
    let others = [(); 2].map(|()| start(&live, "monday", PRINT_KEY));
    let client = live.client_of(0);
    eventually("both wait", async || {
        client.get_lock(&name("nightly")).await.ok().filter(|lock| lock.waiting == 2)
    })
    .await;
    killed.kill().await;
    assert_eq!(runs(others).await, ["nightly:monday"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_does_not_start_if_its_run_cannot_be_recorded() {
    let live = Live::start(1).await;
    let save = ["lock", "used", "--checkpoint", "-c", "echo row 7 > $PALISADE_CHECKPOINT_FILE"];
    assert_eq!(code_and_stderr(&live, &save).await.0, Some(0));
    assert_eq!(code_and_stderr(&live, &["admin", "settings", "slot_memories_max=1"]).await.0, Some(0));
    for (arguments, expected) in [
        (&["used", "--once", "a"][..], "doesn't come from --once"),
        (&["new", "--once", "a"], "--once needs a checkpoint"),
        (&["a", "--once", ""], "the key is empty"),
        (&["a", "--once", &"k".repeat(101)], "at most 100 bytes"),
        (&["a", "--once", "a", "--checkpoint"], "cannot be used with"),
        (&["a", "--once", "a", "--shared"], "one exclusive lock"),
        (&["a", "--once", "a", "--capacity", "2"], "one exclusive lock"),
        (&["a", "b", "--once", "a"], "one exclusive lock"),
    ] {
        let (code, message) =
            code_and_stderr(&live, &[&["lock"], arguments, &["--", "false"]].concat()).await;
        assert!(code == Some(125) && message.contains(expected), "{arguments:?}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_exits_with_0_after_a_signal_is_repeated() {
    let live = Live::start(1).await;
    let script = "trap 'exit 0' TERM INT HUP QUIT; echo $$; while :; do sleep 0.05; done";
    for signal in [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT] {
        let mut job = start(&live, "monday", script);
        job.read_pid().await;
        job.signal(signal);
        assert_eq!(job.code().await, Some(125), "{signal:?}");
    }
    assert_eq!(start(&live, "monday", "trap '' TERM; kill $PPID; exit 0").code().await, Some(125));
    assert_eq!(runs([start(&live, "monday", PRINT_KEY)]).await, ["nightly:monday"]);
}

#[cfg(target_os = "linux")] // Needs `Terminal`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_exits_with_0_after_ctrl_c_is_repeated() {
    let live = Live::start(1).await;
    let script = "trap 'exit 0' INT; read line; echo \"<$line>\"; while :; do sleep 0.05; done";
    let arguments = ["lock", "nightly", "--once", "monday", "-c", script];
    let mut terminal = super::terminal::Terminal::palisade(&live, &arguments);
    terminal.type_text("ready\n");
    terminal.shows("<ready>").await;
    terminal.type_text("\x03");
    assert_eq!(terminal.code().await, Some(125));
    assert_eq!(runs([start(&live, "monday", PRINT_KEY)]).await, ["nightly:monday"]);
}

/// Ends with 0 after SIGUSR1.
const UNTIL_USR1: &str = "trap 'exit 0' USR1; echo $$; while :; do sleep 0.05; done";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn result_of_a_finished_command_arrives_after_an_outage() {
    let mut live = Live::start(1).await;
    let saving = format!("printf done > $PALISADE_CHECKPOINT_FILE; {UNTIL_USR1}");
    let cases = [
        (&["once", "--once", "monday", "-c", UNTIL_USR1][..], r#"["monday"]"#),
        (&["checkpoint", "--checkpoint", "-c", &saving], "done"),
        (&["fence", "--fence-command", "true", "-c", UNTIL_USR1], r#"{"running":[]}"#),
    ];
    let mut jobs = Vec::new();
    for (arguments, _) in cases {
        let mut command = live.palisade();
        command
            .args(["--timeout", "2s", "lock", "--ttl", "8s"])
            .args(arguments)
            .stderr(std::process::Stdio::piped());
        let mut job = Wrapper::from_command(command);
        jobs.push((job.read_pid().await, job));
    }
    live.cluster.kill(0);
    for (command, _) in &jobs {
        kill_process(*command, Signal::USR1).unwrap();
    }
    let mut messages = Vec::new();
    for (_, job) in &mut jobs {
        // This message comes after the local lease has ended.
        let mut lines = BufReader::new(job.stderr()).lines();
        while !soon("a message", lines.next_line()).await.unwrap().unwrap().contains("to save its result") {}
        messages.push(lines);
    }
    live.cluster.start_node(0).unwrap();
    live.ready().await;
    for ((_, job), (arguments, checkpoint)) in jobs.iter_mut().zip(cases) {
        assert_eq!(job.code().await, Some(0), "{arguments:?}");
        let lock = live.client_of(0).get_lock(&name(arguments[0])).await.unwrap();
        assert_eq!(lock.slots[0].checkpoint, checkpoint);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finished_job_is_recorded_if_its_lock_is_lost_before_the_record() {
    let mut live = Live::start(1).await;
    let mut command = live.palisade();
    command.args(["lock", "nightly", "--ttl", "60s", "--once", "monday", "-c", UNTIL_USR1]);
    command.stderr(std::process::Stdio::piped());
    let mut job = Wrapper::from_command(command);
    let script = job.read_pid().await;
    live.cluster.kill(0);
    kill_process(script, Signal::USR1).unwrap();
    let mut lines = BufReader::new(job.stderr()).lines();
    while !soon("a message", lines.next_line()).await.unwrap().unwrap().contains("to save its result") {}
    job.signal(Signal::STOP);
    live.cluster.start_node(0).unwrap();
    live.ready().await;
    let lock = live.client_of(0).get_lock(&name("nightly")).await.unwrap();
    let token = lock.token.to_string();
    let arguments = ["admin", "break", "nightly", "--token", &token, "--lock-delay", "0s", "--yes"];
    let (code, message) = code_and_stderr(&live, &arguments).await;
    assert_eq!(code, Some(0), "{message}");
    job.signal(Signal::CONT);
    job.code().await;
    assert!(runs([start(&live, "monday", PRINT_KEY)]).await.is_empty());
}
