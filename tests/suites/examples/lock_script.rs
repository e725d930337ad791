//! Runs `examples/lock.sh` while the cluster has no quorum, so that curl has to repeat its request.

use std::process::Stdio;

use palisade_testkit::live::{Live, soon};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::text;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_passes_one_token_after_a_failed_attempt() {
    let mut live = Live::start(3).await;
    live.cluster.kill(1);
    live.cluster.kill(2);
    let mut script = tokio::process::Command::new("bash");
    script.args([
        concat!(env!("CARGO_MANIFEST_DIR"), "/examples/lock.sh"),
        "sh",
        "-c",
        r#"printf %s "$TOKEN""#,
    ]);
    script.env("PALISADE_CONTEXT", live.root_context_file()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut script = script.kill_on_drop(true).spawn().unwrap();
    let mut errors = BufReader::new(script.stderr.take().unwrap()).lines();
    let first = soon("an attempt fails", errors.next_line()).await.unwrap().unwrap();
    assert!(first.contains("returned error: 50"), "{first}");
    live.cluster.start_node(1).unwrap();
    let output = soon("the script ends", script.wait_with_output()).await.unwrap();
    assert!(output.status.success() && text(&output.stdout).parse::<u64>().is_ok(), "{output:?}");
}
