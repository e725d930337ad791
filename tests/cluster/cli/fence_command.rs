//! Tests `--fence-command` of `palisade lock` and `palisade elect`.

use palisade_testkit::live::{Live, eventually};
use rustix::process::Signal;

use super::wrapper::{WRAPPERS, Wrapper, code_and_stderr};

const PRINT_CLIENT: &str = r#"printf 'fence <%s>\n' "$PALISADE_FENCE_CLIENT""#;
const RUN_FOREVER: &str = "echo run; exec sleep 600";

/// Starts a holder of the lock that has the name of its `wrapper`.
fn start(live: &Live, wrapper: &str, client: &str, fence: &str, script: &str) -> Wrapper {
    let options = ["--client-name", client, "--ttl", "4s", "--lock-delay", "0s", "--fence-command", fence];
    Wrapper::start_as(wrapper, live, &[&[wrapper], &options[..], &["--", "sh", "-c", script]].concat())
}

async fn until_run(holder: &mut Wrapper) {
    while holder.line().await.expect("the command starts") != "run" {}
}

async fn outcome(mut holder: Wrapper) -> (Vec<String>, i32) {
    let mut lines = Vec::new();
    while let Some(line) = holder.line().await {
        lines.push(line);
    }
    (lines, holder.code().await.unwrap())
}

fn expected(lines: &[&str], code: i32) -> (Vec<String>, i32) {
    (lines.iter().map(|line| (*line).to_owned()).collect(), code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashed_holder_is_fenced_until_that_succeeds() {
    let live = Live::start(1).await;
    let (failing, hostile) = (format!("{PRINT_CLIENT}; exit 1"), r#"a'; echo "$(echo injected)"#);
    let fenced = format!("fence <{hostile}>");
    for wrapper in WRAPPERS {
        let run = |client, fence| outcome(start(&live, wrapper, client, fence, "echo run; exit 7"));
        assert_eq!(run("first", &failing).await, expected(&["fence <>"], 125));
        assert_eq!(run("first", PRINT_CLIENT).await, expected(&["fence <>", "run"], 7));
        assert_eq!(run("second", &failing).await, expected(&["run"], 7), "the first has released the lock");

        let mut crashing = start(&live, wrapper, hostile, PRINT_CLIENT, RUN_FOREVER);
        until_run(&mut crashing).await;
        crashing.kill().await;
        assert_eq!(run("b", &failing).await, expected(&[&fenced], 125));
        assert_eq!(run("c", PRINT_CLIENT).await, expected(&[&fenced, "run"], 7));
        assert_eq!(run("d", PRINT_CLIENT).await, expected(&["run"], 7));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_crashes_while_it_fences_is_fenced_too() {
    let live = Live::start(1).await;
    let mut crashing = start(&live, "lock", "a", RUN_FOREVER, "true");
    until_run(&mut crashing).await;
    crashing.kill().await;
    let restarted = start(&live, "lock", "a", PRINT_CLIENT, "true");
    assert_eq!(outcome(restarted).await, expected(&["fence <>", "fence <a>"], 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_of_a_frozen_holder_and_the_next_never_interleave() {
    let (live, folder) = (Live::start(1).await, tempfile::tempdir().unwrap());
    let in_folder = |script: &str| format!("cd '{}'; {script}", folder.path().display());
    let append = |client| {
        in_folder(&format!("echo $$ > {client}; echo run; while echo {client} >> log; do sleep 0.01; done"))
    };
    let kill =
        in_folder(r#"[ -z "$PALISADE_FENCE_CLIENT" ] || kill -KILL "$(cat "$PALISADE_FENCE_CLIENT")""#);
    let mut frozen = start(&live, "lock", "a", &kill, &append("a"));
    until_run(&mut frozen).await;
    frozen.signal(Signal::STOP);
    let _next = start(&live, "lock", "b", &kill, &append("b"));
    let log = eventually("the next holder has written for a while", async || {
        std::fs::read_to_string(folder.path().join("log")).ok().filter(|log| log.matches('b').count() > 20)
    })
    .await;
    assert!(log.starts_with('a') && !log.contains("b\na"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_that_is_cut_short_never_starts_the_command() {
    let live = Live::start(1).await;
    let polite = "trap 'exit 0' TERM; echo run; while :; do sleep 0.1; done";
    let mut interrupted = start(&live, "lock", "a", polite, "echo main");
    until_run(&mut interrupted).await;
    interrupted.signal(Signal::TERM);
    assert_eq!(outcome(interrupted).await, expected(&[], 125));

    let mut lost = start(&live, "lock", "a", polite, "echo main");
    until_run(&mut lost).await;
    assert_eq!(
        code_and_stderr(&live, &["admin", "break", "lock", "--yes", "--lock-delay", "0s"]).await.0,
        Some(0)
    );
    assert_eq!(outcome(lost).await, expected(&[], 123));

    assert_eq!(code_and_stderr(&live, &["lock", "once", "--once", "a", "true"]).await.0, Some(0));
    let deaf = "trap '' TERM; sleep 600";
    for (arguments, message) in [
        (&["lock", "--fence-command", polite, "--fence-timeout", "1s"][..], "didn't end within 1.0s"),
        (
            &["lock", "--fence-command", deaf, "--fence-timeout", "1s", "--kill-after", "1s"],
            "didn't end within",
        ),
        (&["once", "--fence-command", "true"], "doesn't come from --fence-command"),
        (&["a", "--fence-command", " "], "the command is empty"),
        (&["a", "--fence-command", "true", "--shared"], "one exclusive lock"),
        (&["a", "--fence-command", "true", "--once", "a"], "cannot be used with"),
        (&["a", "--fence-command", "true", "--checkpoint"], "cannot be used with"),
    ] {
        let (code, text) = code_and_stderr(&live, &[&["lock"], arguments, &["--", "false"]].concat()).await;
        assert!(code == Some(125) && text.contains(message), "{arguments:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_names_a_command_that_confirms_only_this_holder() {
    let live = Live::start(1).await;
    let hostile = r#"a'; echo "$(echo injected)"#;
    let mut crashing = start(&live, "elect", hostile, "true", RUN_FOREVER);
    until_run(&mut crashing).await;
    crashing.kill().await;
    let (code, message) =
        code_and_stderr(&live, &["elect", "elect", "--fence-command", "false", "--", "true"]).await;
    assert_eq!(code, Some(125));
    let advice = message.split_once("confirm it with: ").expect("advice").1.lines().next().unwrap();
    let confirm = async |advice: &str| {
        let mut shell = std::process::Command::new("sh");
        let program = format!(" '{}' lock", env!("CARGO_BIN_EXE_palisade"));
        shell.args(["-c", &advice.replace(" palisade lock", &program)]);
        shell.env("PALISADE_CONTEXT", live.root_context_file());
        outcome(Wrapper::from_command(shell)).await
    };
    assert_eq!(confirm(&advice.replace("STOPPED=", "STOPPED=other")).await, expected(&[], 125));
    assert_eq!(confirm(advice).await, expected(&[], 0));
    assert_eq!(outcome(start(&live, "elect", "b", "false", "echo run")).await, expected(&["run"], 0));
}
