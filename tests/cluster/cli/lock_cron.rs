//! Tests `palisade lock` as cron runs it: without a terminal, with few variables, and on a machine that may be short of space.

use std::process::Stdio;

use palisade_testkit::live::{Live, soon};

/// Runs a shell script, in which `lock` stands for `palisade lock`. Returns its exit code, and its stdout and stderr together.
async fn cron(live: &Live, script: &str) -> (i32, String) {
    let mut shell = tokio::process::Command::new("/bin/sh");
    shell.env_clear().env("PATH", "/usr/bin:/bin").env("PALISADE_CONTEXT", live.root_context_file());
    shell.env("PALISADE", env!("CARGO_BIN_EXE_palisade"));
    shell.args(["-c", &format!(r#"exec 2>&1; lock() {{ "$PALISADE" lock "$@"; }}; {script}"#)]);
    let output = soon("the job ends", shell.stdin(Stdio::null()).kill_on_drop(true).output()).await.unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_terminal_only_errors_are_printed() {
    let live = Live::start(1).await;
    assert_eq!(cron(&live, "lock jobs echo ran").await, (0, "ran\n".to_owned()));
    assert_eq!(cron(&live, r#"lock jobs "$PALISADE" lock -n jobs true"#).await, (124, String::new()));
    let (code, output) =
        cron(&live, r#"export PALISADE_ANNOUNCE=1; lock jobs "$PALISADE" lock -n jobs true"#).await;
    assert!(
        code == 124 && output.contains("acquired jobs") && output.contains("jobs is held by"),
        "{output}"
    );
    assert!(cron(&live, "lock --verbose jobs true").await.1.contains("acquired jobs"));
    assert!(cron(&live, "lock jobs /no/such/program").await.1.contains("could not run"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_of_flock_are_accepted() {
    let live = Live::start(1).await;
    for options in ["-x", "-e", "--exclusive", "-s", "--nb", "-w 30", "--wait 30.5", "-n -E 0"] {
        let script = format!("lock {options} jobs -c 'echo $PALISADE_LOCK; exit 7'");
        assert_eq!(cron(&live, &script).await, (7, "jobs\n".to_owned()), "{options}");
    }
    assert_eq!(cron(&live, "lock jobs sh -c 'exit 7'").await.0, 7);
    assert_eq!(cron(&live, "lock jobs -c true -- true").await.0, 125);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_runs_without_a_temporary_folder() {
    let live = Live::start(1).await;
    // With this limit, each write to a file fails, as on a full disk.
    let full = "ulimit -f 0; export PALISADE_SEQUENCER_FILE=outer";
    let script = format!("{full}; lock jobs -c 'echo ran $PALISADE_SEQUENCER_FILE'");
    assert_eq!(cron(&live, &script).await, (0, "ran\n".to_owned()));
    let (code, output) = cron(&live, &format!("{full}; lock jobs --checkpoint echo ran")).await;
    assert!(code == 125 && output.contains("set TMPDIR to another directory"), "{output}");
    // Only Linux has /dev/shm to fall back on.
    if cfg!(target_os = "linux") {
        let script = r#"TMPDIR=/no/such/folder lock jobs -c 'test "$(cat $PALISADE_SEQUENCER_FILE)" = "$PALISADE_SEQUENCER"'"#;
        assert_eq!(cron(&live, script).await, (0, String::new()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoint_that_is_not_saved_is_an_error() {
    let live = Live::start(1).await;
    let run = async |job: &str| {
        cron(&live, &format!("lock jobs --checkpoint -c 'file=$PALISADE_CHECKPOINT_FILE; {job}'")).await
    };
    assert_eq!(run("printf first > $file").await.0, 0);
    for (job, expected) in
        [("head -c 4097 /dev/zero > $file", 125), ("rm $file", 125), ("rm $file; exit 7", 7)]
    {
        let (code, output) = run(job).await;
        assert!(
            code == expected && output.contains("could not save the checkpoint"),
            "{job}: {code} {output}"
        );
    }
    assert_eq!(run("cat $file").await, (0, "first".to_owned()));

    // Bytes that aren't UTF-8 are no error.
    assert_eq!(run(r#"printf "\377" > $file"#).await.0, 0);
    assert_eq!(run(r#"printf "\377" | cmp - $file"#).await.0, 0);
}
