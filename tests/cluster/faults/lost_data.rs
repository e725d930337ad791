//! Deletes the data of all nodes while a command runs under a lock, and creates a new cluster. The command must be
//! stopped, and the new tokens must be higher than the old ones.

use std::fs;
use std::time::{Duration, Instant};

use palisade_testkit::live::{
    Caller, Job, Live, RawSession, Script, TRY, acquire, assert_in_time, new_key, status_name,
};
use serde_json::json;

/// Starts `palisade lock` with a lease that outlives the test.
fn lock(live: &Live, script: &str) -> Job {
    Job::spawn(live.palisade(), &["lock", "x", "--ttl", "1h", "--", "sh", "-c", script])
}

/// Returns the token that the command has printed.
async fn token(job: &mut Job) -> u64 {
    job.wait_for_line("token ").await.trim_start_matches("token ").parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_all_data_stops_holders_and_raises_tokens() {
    let mut live = Live::start(3).await;
    let mut holder = lock(&live, "echo token $PALISADE_TOKEN; exec sleep 300");
    let before = token(&mut holder).await;
    let script = Script { http: live.http(0), session: 0, key: new_key() };
    let opened = script.insist("open_session", json!({ "client": "script", "ttl_ms": 60_000 })).await;
    assert_eq!(opened.status, 200);

    live.cluster.kill_all();
    for node in 0..3 {
        fs::remove_dir_all(live.cluster.data_directory(node)).unwrap();
    }
    live.cluster.start_all().unwrap();
    live.init().await;
    let ready = Instant::now();
    // The new cluster doesn't know the session. So the client learns immediately that its lock is lost.
    let (code, _) = holder.end().await;
    // This takes less than a second on an idle machine. If the client waited for the end of its lease, it would take an hour.
    assert_in_time("stopping the command", ready.elapsed(), Duration::from_secs(15));
    // This exit code means that the lock was lost.
    assert_eq!(code, Some(123));
    // HTTP calls identify a session by its key. The new cluster must answer the old key like a key that was never used.
    for key in [script.key.clone(), new_key()] {
        let response = script.insist("keep_alive", json!({ "key": key })).await;
        assert_eq!((response.status, &response.json()["title"]), (410, &json!("SESSION_UNKNOWN")));
    }

    // The new cluster was created later, so its token base is higher, and all its tokens are, too.
    let mut next = lock(&live, "echo token $PALISADE_TOKEN");
    let after = token(&mut next).await;
    assert!(after > before, "{after} is not above {before}");
    assert_eq!(next.end().await.0, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_of_a_lost_session_is_unknown() {
    let live = Live::start(1).await;
    // A cluster that lost its data doesn't know the keys of earlier sessions. A key that was never used is the same case.
    let session = RawSession { id: 0, key: new_key() };
    let mut caller = Caller::new(live.channel(0), &session);
    let refused = caller.acquire(acquire(1, "x", TRY)).await.unwrap_err();
    assert_eq!(status_name(&refused), "SESSION_UNKNOWN");
}
