//! Tests that no secret appears in the data and output of a node, or in the environment and arguments of a process. The secrets
//! are the cluster key, access tokens and session keys.
//!
//! The test also searches for the plain SHA-256 of each secret. The lock table does store a hash of each session key, but it
//! hashes a fixed prefix together with the key, so that hash is a different one.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use palisade_testkit::live::eventually;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::principals::{WORKER, lock_as, start_with_worker};

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect()
}

/// Turns bytes into text with one character per byte, because searching text is fast even in a debug build. Leaves out
/// the empty blocks of log segments.
fn searchable(bytes: &[u8]) -> String {
    bytes
        .chunks(4_096)
        .filter(|block| **block != [0; 4_096])
        .flatten()
        .map(|byte| char::from(*byte))
        .collect()
}

/// Returns the forms in which a secret could appear: its text, its Base64-decoded bytes, and the SHA-256 of both. Each of these
/// comes as raw bytes and as hexadecimal digits.
pub(crate) fn forms(secret: &str) -> Vec<String> {
    let plain = [secret.as_bytes().to_vec()].into_iter().chain(URL_SAFE_NO_PAD.decode(secret));
    let all = plain.flat_map(|bytes| [Sha256::digest(&bytes).to_vec(), bytes]);
    all.flat_map(|bytes| [searchable(&bytes), bytes.iter().map(|byte| format!("{byte:02x}")).collect()])
        .collect()
}

#[tokio::test]
async fn logs_snapshots_and_processes_contain_no_secret() {
    let (mut live, _root, worker) = start_with_worker(3, &["--snapshot-count", "10"]).await;
    let key: Value = serde_json::from_slice(&fs::read(live.cluster.key_file()).unwrap()).unwrap();
    let mut secrets = vec![key["keys"][0]["secret"].as_str().unwrap().to_owned()];
    for token in [worker.clone(), live.root_token()] {
        secrets.extend([token.rsplit('.').next().unwrap().to_owned(), token]);
    }
    // Each call opens a session and returns its session key.
    for number in 0..8 {
        secrets.push(lock_as(&live, &worker, &format!("orders/{number}")).await);
    }

    // The command shows its own environment. With /proc, it adds the environments and arguments of its guard and of `palisade lock`.
    let script = "env; for id in $PPID $(cut -d' ' -f4 /proc/$PPID/stat); do cat /proc/$id/environ /proc/$id/cmdline; done";
    let mut lock = live.palisade_as(&live.context_file(&worker));
    let client = lock.args(["lock", "orders/x", "--", "sh", "-c", script]).output().unwrap().stdout;
    assert!(searchable(&client).contains("PALISADE_TOKEN"));
    if cfg!(target_os = "linux") {
        assert!(
            String::from_utf8_lossy(&client).contains("\0lock\0orders/x\0"),
            "`palisade lock` must be shown"
        );
    }
    let mut sources = vec![("the client".to_owned(), searchable(&client))];
    let read = |path: PathBuf| Some((path.display().to_string(), searchable(&fs::read(path).ok()?)));
    for node in 0..3 {
        eventually("a snapshot", async || {
            live.status(node).await.filter(|status| status.nodes[0].snapshot > 0)
        })
        .await;
        let pid = live.cluster.pid(node).unwrap();
        sources.extend(
            ["environ", "cmdline"].iter().filter_map(|file| read(format!("/proc/{pid}/{file}").into())),
        );
    }
    live.cluster.kill_all();
    for node in 0..3 {
        let files: Vec<_> =
            files_below(&live.cluster.data_directory(node)).into_iter().filter_map(read).collect();
        assert!(
            files.iter().filter(|(_, text)| text.contains(WORKER)).count() >= 2,
            "the search must find the name of the principal in the log and in the snapshot"
        );
        sources.extend(files);
        sources.push((format!("the output of node {node}"), live.cluster.log(node)));
    }
    for secret in secrets {
        let forms = forms(&secret);
        for (source, text) in &sources {
            assert!(!forms.iter().any(|form| text.contains(form)), "{source} reveals {secret}");
        }
    }
}
