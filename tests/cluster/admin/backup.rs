//! Tests `palisade backup`, `palisade restore` and `palisade init --restore`. `lost_quorum.rs` uses the helpers of this file too.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use futures_util::future::join_all;
use palisade_client::{Client, ClientConfig, Context};
use palisade_testkit::live::{Live, Script, eventually, hold};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::cluster::security::principals::{HOUR, add, call, lock_as, start_with_worker};
use crate::cluster::security::secrets::forms;

/// Runs a command and checks its exit code. Returns its stdout and its stderr.
pub(super) async fn output_of(command: Command, code: i32) -> (String, String) {
    let description = format!("{command:?}");
    let mut command = tokio::process::Command::from(command);
    let output = command.stdin(std::process::Stdio::null()).output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{description}: {output:?}");
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// Prepares a `palisade` command that runs as root and prints JSON. Spaces separate the `arguments`.
fn as_root(live: &Live, arguments: &str) -> Command {
    let mut command = live.palisade();
    command.args(["--timeout", "60s", "-o", "json"]).args(arguments.split(' '));
    command
}

/// Runs `palisade` as root, and returns the JSON that it prints. The command must succeed.
pub(super) async fn run(live: &Live, arguments: &str) -> Value {
    serde_json::from_str(&output_of(as_root(live, arguments), 0).await.0).unwrap()
}

/// Runs `palisade` as root, and checks that it exits with `code` and prints `text` to stderr.
pub(super) async fn assert_fails(live: &Live, arguments: &str, code: i32, text: &str) {
    let (_, message) = output_of(as_root(live, arguments), code).await;
    assert!(message.contains(text), "{arguments}: {message}");
}

fn read(live: &Live, file: &str) -> String {
    fs::read_to_string(live.cluster.directory().join(file)).unwrap()
}

/// Returns the lines of a backup that a restore uses. These have the field `changed`, while the header and ended holds don't.
pub(super) fn items(live: &Live, file: &str) -> Vec<String> {
    read(live, file).lines().filter(|line| line.contains("\"changed\":")).map(str::to_owned).collect()
}

/// Changes a setting and adds a lock-delay rule. Returns all settings and rules, as `palisade admin settings` prints them.
pub(super) async fn configure(live: &Live) -> Value {
    run(live, "admin settings waiters_per_lock_max=77").await;
    run(live, "admin delay-rule orders/ --min 1s --fenced-by db").await;
    run(live, "admin settings").await
}

/// Saves a checkpoint for the locks `orders/0`, `orders/1` and so on.
pub(super) async fn save_checkpoints(context: Context, count: usize, text: &str) {
    let mut config = ClientConfig::from_context(context);
    config.ttl = HOUR;
    let client = Client::new(config).unwrap();
    let session = client.open_session().await.unwrap();
    join_all((0..count).map(async |number| {
        let guard = hold(&session, &format!("orders/{number}")).await;
        guard.save_checkpoint(text).await.unwrap();
        guard.release().await.unwrap();
    }))
    .await;
    client.close().await;
}

/// Checks that an access token works, and that the holder of `orders/0` gets this checkpoint and a higher token.
pub(super) async fn assert_work_continues(
    live: &Live,
    access_token: &str,
    checkpoint: &str,
    last_token: u64,
) {
    let client = live.client_as(access_token);
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders/0").await;
    assert_eq!(guard.checkpoint(), Some(checkpoint));
    assert!(guard.token().get() > last_token);
    client.close().await;
}

/// Restarts all nodes with empty directories, so that they wait for `palisade init`.
fn restart_empty(live: &mut Live) {
    live.cluster.kill_all();
    for node in 0..live.cluster.nodes().len() {
        fs::remove_dir_all(live.cluster.data_directory(node)).unwrap();
        live.cluster.start_node(node).unwrap();
    }
}

async fn lose_all_data(live: &mut Live) {
    restart_empty(live);
    live.init().await;
}

/// Returns whether a node accepts an access token.
async fn is_accepted(live: &Live, node: usize, access_token: &str) -> bool {
    let status = call(live, node, Some(access_token), "list_principals", json!({})).await.status;
    assert!([200, 401].contains(&status), "{status}");
    status == 200
}

#[tokio::test]
async fn restore_after_a_total_loss_brings_back_all_items() {
    let (mut live, _, worker) = start_with_worker(3, &[]).await;
    let settings = configure(&live).await;
    // Each checkpoint has the maximum size of 4 KiB, so the backup needs several pages, and the restore several requests.
    let text = "\"ü\n".repeat(1_024);
    save_checkpoints(live.context(&worker), 50, &text).await;
    lock_as(&live, &worker, "orders/0").await;
    let saved = run(&live, "backup b.jsonl").await;
    // The items are 50 checkpoints, the settings, the lock-delay rule, and the worker's principal.
    assert_eq!(items(&live, "b.jsonl").len(), 53);

    lose_all_data(&mut live).await;
    assert!(!is_accepted(&live, 0, &worker).await);
    // A backup of the new, empty cluster must not overwrite the only copy of the old data.
    assert_fails(&live, "backup b.jsonl", 2, "move it away").await;
    assert_eq!(run(&live, "restore b.jsonl").await["access_restored"], json!(["orders-worker"]));
    for node in 0..3 {
        assert!(is_accepted(&live, node, &worker).await);
    }
    let again = run(&live, "restore b.jsonl").await;
    let unchanged = again["items"].as_object().unwrap().values().map(|counts| counts["unchanged"].as_u64());
    assert_eq!(unchanged.sum::<Option<u64>>(), Some(53), "{again}");
    run(&live, "backup after.jsonl").await;
    assert!(items(&live, "after.jsonl") == items(&live, "b.jsonl"));
    assert_eq!(run(&live, "admin settings").await, settings);
    assert_work_continues(&live, &worker, &text, saved["header"]["last_token"].as_u64().unwrap()).await;
    let is_audited = async || live.cluster.log(0).find(r#""item":"the settings""#);
    eventually("the audit log names restored items", is_audited).await;
}

/// Four principals lose their access tokens after `old.jsonl` was saved. Restoring that file must not make the tokens valid
/// again. The removal of `earlier` is recorded in the later backup `new.jsonl`. The other three changes happen in the
/// restored cluster.
#[tokio::test]
async fn old_backup_undoes_no_revocation_that_is_known() {
    let (mut live, root, worker) = start_with_worker(1, &[]).await;
    let mut tokens = Vec::new();
    for name in ["earlier", "revoked", "removed", "renewed"] {
        tokens.push(add(&root, name, &["admin"]).await);
    }
    run(&live, "backup old.jsonl").await;
    run(&live, "access remove earlier").await;
    run(&live, "backup new.jsonl").await;

    lose_all_data(&mut live).await;
    run(&live, "restore old.jsonl new.jsonl old.jsonl").await;
    for change in ["revoke revoked", "remove removed", "renew renewed --overlap 0s"] {
        run(&live, &format!("access {change}")).await;
    }
    assert_eq!(run(&live, "restore old.jsonl").await["items"]["principals"]["newer_kept"], 4);
    // `earlier` is added again. This is newer than its removal in `new.jsonl`, so the restore keeps it and prints a warning.
    run(&live, "access add earlier admin").await;
    let (_, warnings) = output_of(as_root(&live, "restore new.jsonl"), 0).await;
    assert!(warnings.contains("of earlier, although the backup revokes it"), "{warnings}");
    for token in tokens {
        assert!(!is_accepted(&live, 0, &token).await, "{token}");
    }
    assert!(is_accepted(&live, 0, &worker).await);
}

#[tokio::test]
async fn backup_contains_no_secret() {
    let (live, _, worker) = start_with_worker(1, &[]).await;
    let keys = [lock_as(&live, &worker, "orders/held").await, lock_as(&live, &worker, "orders/ended").await];
    call(&live, 0, Some(&worker), "unlock", json!({ "key": keys[1] })).await;
    run(&live, "backup b.jsonl").await;
    let text = read(&live, "b.jsonl");
    assert!(text.contains("orders/ended") && text.contains("orders-worker") && !text.contains("request_id"));

    let cluster_key: Value = serde_json::from_str(&read(&live, "cluster.key")).unwrap();
    let mut secrets = vec![cluster_key["keys"][0]["secret"].as_str().unwrap().to_owned()];
    for token in [worker, live.root_token()] {
        secrets.extend([token.rsplit('.').next().unwrap().to_owned(), token]);
    }
    for key in keys {
        // The lock table stores the SHA-256 of this text instead of the session key. The backup must contain neither.
        let hashed = format!("palisade session key\0{key}");
        secrets.extend([json!(Sha256::digest(&hashed).to_vec()).to_string(), hashed, key]);
    }
    for secret in secrets {
        assert!(!forms(&secret).iter().any(|form| text.contains(form)), "the backup reveals {secret}");
    }
    assert_eq!(
        fs::metadata(live.cluster.directory().join("b.jsonl")).unwrap().permissions().mode() & 0o077,
        0
    );
    assert_fails(&live, "backup cluster.key", 2, "is not an earlier backup").await;
}

/// Replaces the last line of an edited backup by one with the right checksum, so that a restore gets past that check.
fn with_checksum(text: &str) -> String {
    let body = &text[..text.rfind("{\"end\"").unwrap()];
    let sha256: String = Sha256::digest(body).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{body}{}\n", json!({ "end": { "items": body.lines().count() - 1, "sha256": sha256 } }))
}

#[tokio::test]
async fn unusable_file_is_refused_before_any_change() {
    let (mut live, ..) = start_with_worker(1, &[]).await;
    let (defaults, settings) = (run(&live, "admin settings").await, configure(&live).await);
    let saved = run(&live, "backup good.jsonl").await;
    let (good, cluster) = (read(&live, "good.jsonl"), saved["header"]["cluster_id"].as_str().unwrap());
    lose_all_data(&mut live).await;
    let write = |text: &str| fs::write(live.cluster.directory().join("b.jsonl"), text).unwrap();
    for (text, code, message) in [
        (good[..good.rfind("{\"end\"").unwrap()].to_owned(), 1, "its last line is missing"),
        (String::new(), 1, "not a backup"),
        (good.replace("acquire orders/*", "admin"), 1, "its checksum is wrong"),
        (good.replace("\"format\":1", "\"format\":3"), 1, "its checksum is wrong"),
        (with_checksum(&good.replace("\"format\":1", "\"format\":2")), 1, "has format 2, but this binary"),
        (with_checksum(&good.replace("orders/*", "orders*")), 1, "line 4: invalid permission"),
        (with_checksum(&good.replace("\"last_token\":", "\"last_token\":1")), 1, "has tokens up to"),
        (with_checksum(&good.replace(cluster, &"0".repeat(32))), 2, "--yes"),
    ] {
        write(&text);
        assert_fails(&live, "restore good.jsonl b.jsonl", code, message).await;
    }
    assert_eq!(run(&live, "admin settings").await, defaults);
    // The file now has the last of these cases, a backup with another cluster ID. `--yes` allows that.
    run(&live, "restore --yes b.jsonl").await;
    assert_eq!(run(&live, "admin settings").await, settings);
    write(&with_checksum(&good.replace("orders-worker", "root")));
    assert_fails(&live, "restore b.jsonl", 1, "could not restore the principal root").await;
}

/// Invokes the job `job` with a key, and returns whether it has run.
async fn runs(live: &Live, key: &str) -> bool {
    let mut command = live.palisade();
    command.args(["lock", "job", "--once", key, "--", "echo", "ran"]);
    output_of(command, 0).await.0 == "ran\n"
}

#[tokio::test]
async fn job_keys_of_all_incarnations_are_merged() {
    let mut live = Live::start(1).await;
    for key in ["2027-01", "2027-02"] {
        assert!(runs(&live, key).await);
        run(&live, &format!("backup {key}.jsonl")).await;
        lose_all_data(&mut live).await;
    }
    assert!(runs(&live, "2027-03").await);
    run(&live, "restore 2027-01.jsonl 2027-02.jsonl").await;
    for key in ["2027-01", "2027-02", "2027-03"] {
        assert!(!runs(&live, key).await, "{key}");
    }
}

#[tokio::test]
async fn init_serves_nobody_until_the_restore_is_whole() {
    let (mut live, _, worker) = start_with_worker(1, &[]).await;
    save_checkpoints(live.context(&worker), 1, "row 7").await;
    let saved = run(&live, "backup good.jsonl").await;
    let (good, cluster) = (read(&live, "good.jsonl"), saved["header"]["cluster_id"].as_str().unwrap());
    let directory = live.cluster.directory().to_owned();
    let write = |file: &str, text: &str| fs::write(directory.join(file), with_checksum(text)).unwrap();
    write("foreign.jsonl", &good.replace(cluster, &"0".repeat(32)));
    write("refused.jsonl", &good.replace("orders-worker", "root"));
    restart_empty(&mut live);

    assert_fails(&live, "init --restore good.jsonl missing.jsonl", 2, "could not read").await;
    assert_eq!(eventually("the node responds", async || live.status(0).await).await.token_base, 0);
    assert_fails(&live, "init --restore foreign.jsonl", 2, "--yes").await;
    assert_fails(&live, "init --restore good.jsonl refused.jsonl", 1, "the cluster serves nobody").await;
    live.cluster.kill_all();
    live.cluster.start_node(0).unwrap();
    assert_fails(&live, "init", 1, "could not create the cluster").await;
    for token in [worker.clone(), live.root_token()] {
        let mut lock = live.palisade_as(&live.context_file(&token));
        lock.args(["--timeout", "1s", "lock", "orders/0", "--wait", "1s", "--", "echo", "ran"]);
        let output = tokio::process::Command::from(lock).output().await.unwrap();
        assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
    }

    let resumed = run(&live, "init --restore good.jsonl").await;
    assert_eq!(resumed["restore"]["access_restored"], json!(["orders-worker"]));
    assert_work_continues(&live, &worker, "row 7", saved["header"]["last_token"].as_u64().unwrap()).await;
    assert_fails(&live, "init --restore good.jsonl", 1, "already exists").await;
}

#[tokio::test]
async fn access_token_that_cannot_work_fails_the_restore() {
    let (mut live, ..) = start_with_worker(1, &[]).await;
    run(&live, "backup good.jsonl").await;
    let (good, key_id) = (read(&live, "good.jsonl"), live.cluster.key().key_ids()[0].to_string());
    let file = live.cluster.directory().join("b.jsonl");
    let write = |text: &str| fs::write(&file, with_checksum(text)).unwrap();
    write(&good.replace(&key_id, "00000000"));
    restart_empty(&mut live);
    assert_fails(&live, "init --restore b.jsonl --allow-partial", 1, "belongs to another cluster key").await;
    live.ready().await;

    write(&good.replace("orders-worker", "newer").replace("\"generation\":", "\"generation\":1"));
    assert_fails(&live, "restore b.jsonl", 1, "newer is locked out").await;
}

#[tokio::test]
async fn marker_of_a_new_key_allows_one_init() {
    let mut live = Live::prepare(1);
    let marker = live.cluster.directory().join("marker");
    for (arguments, code) in [("cluster.key --if-missing", 0), ("cluster.key", 2), ("other.key", 0)] {
        assert!(!marker.exists());
        output_of(as_root(&live, &format!("key new {arguments} --marker marker")), code).await;
    }
    live.cluster.start_node(0).unwrap();
    assert_eq!(run(&live, "init --marker marker").await["created"], true);
    assert!(!marker.exists());
    fs::write(&marker, "").unwrap();
    assert_eq!(run(&live, "init --marker marker").await["created"], false);
    restart_empty(&mut live);
    assert_eq!(run(&live, "init --marker marker").await["created"], false);
    assert_eq!(run(&live, "init").await["created"], true);
}

#[tokio::test]
async fn history_of_a_backup_equals_that_of_the_cluster() {
    let mut live = Live::start(1).await;
    // A session holds 1,100 slots and ends, once by an admin and once by its client. Each time, the history gets more ended holds
    // than the 1,000 lines that fit on one page of a backup.
    for ending in ["end_session", "close_session"] {
        let script = Script::open(live.http(0)).await;
        let part = json!({ "lock": "pool", "capacity": 1_100, "slots": 1_100 });
        assert_eq!(script.acquire(1, part, json!({})).await.status, 200);
        let request = match ending {
            "end_session" => json!({ "session": script.session, "lock_delay_ms": 0 }),
            _ => json!({ "key": script.key }),
        };
        assert_eq!(live.http(0).post(&format!("/v1/{ending}"), &request).await.unwrap().status, 200);
    }
    // Unlike `items` above, the command also counts ended holds. It finds 2,200 of them, and the settings.
    assert_eq!(run(&live, "backup b.jsonl").await["items"], 2_201);
    let mut expected = Vec::new();
    for arguments in [
        "history pool --limit 4 --before 1103",
        "history other",
        "incidents po --since 1h",
        "incidents --before 3",
        "incidents other",
    ] {
        expected.push((arguments, run(&live, arguments).await));
    }
    live.cluster.kill_all();
    for (arguments, expected) in expected {
        let found = run(&live, &format!("{arguments} --backup b.jsonl")).await;
        for field in ["holds", "incidents", "more"] {
            assert_eq!(found[field], expected[field], "{arguments}");
        }
    }
}
