//! Tests the metrics of waits, holds and the process, and the two formats of the page.

use std::time::{Duration, Instant};

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, hold, name};

async fn value(live: &Live, node: usize, series: &str) -> f64 {
    let page = live.http(node).get("/metrics").await.unwrap().body;
    let found = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("no {series} in {page}")).parse().unwrap()
}

async fn sum(live: &Live, series: &str) -> f64 {
    value(live, 0, series).await + value(live, 1, series).await + value(live, 2, series).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_and_a_hold_count_once_across_a_leader_change() {
    const GRANTED: &str = "palisade_lock_wait_seconds_count{result=\"granted\"}";
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let (holder, waiter) = (client.open_session().await.unwrap(), client.open_session().await.unwrap());
    let (first_leader, began) = (live.leader().await, Instant::now());
    let guard = hold(&holder, "orders").await;
    waiter.lock(name("orders")).timeout(Duration::from_millis(300)).acquire().await.unwrap_err();
    let waiting = tokio::spawn(async move { hold(&waiter, "orders").await });
    eventually("the request is queued", async || {
        (value(&live, first_leader, "palisade_waiters").await == 1.0).then_some(())
    })
    .await;
    let queued = Instant::now();
    assert!(live.palisade().args(["admin", "move-leader"]).output().unwrap().status.success());
    let wait_min = queued.elapsed().as_secs_f64();
    guard.release().await.unwrap();
    let _second = waiting.await.unwrap();
    let longest = began.elapsed().as_secs_f64();

    assert_eq!(sum(&live, GRANTED).await, 1.0);
    assert_eq!(sum(&live, "palisade_lock_wait_seconds_count{result=\"gave_up\"}").await, 1.0);
    assert_eq!(sum(&live, "palisade_lock_hold_seconds_count").await, 1.0);
    let waited = sum(&live, "palisade_lock_wait_seconds_sum{result=\"granted\"}").await;
    let held = sum(&live, "palisade_lock_hold_seconds_sum").await;
    assert!(
        wait_min <= waited && waited + 0.3 <= held && held <= longest,
        "{wait_min} {waited} {held} {longest}"
    );

    let leader = live.leader().await;
    live.cluster.terminate(leader, WAIT_TIMEOUT);
    live.cluster.start_node(leader).unwrap();
    live.ready().await;
    assert_eq!(value(&live, leader, GRANTED).await, 0.0, "the replayed log must not count");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canceled_wait_counts_like_a_timeout() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let (holder, waiter) = (client.open_session().await.unwrap(), client.open_session().await.unwrap());
    let _guard = hold(&holder, "orders").await;
    let becomes_one = async |series| {
        eventually(series, async || (value(&live, 0, series).await == 1.0).then_some(())).await
    };
    tokio::select! {
        _ = hold(&waiter, "orders") => panic!("the lock is held"),
        () = becomes_one("palisade_waiters") => {}
    }
    becomes_one("palisade_lock_wait_seconds_count{result=\"gave_up\"}").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_process_and_its_log_are_measured() {
    let live = Live::start_with(1, &["--snapshot-count=2"]).await;
    let client = live.client(Duration::from_secs(60));
    let _guard = hold(&client.open_session().await.unwrap(), "orders").await;
    for series in ["process_max_fds", "palisade_log_size_bytes", "palisade_snapshot_size_bytes"] {
        eventually(series, async || (value(&live, 0, series).await > 0.0).then_some(())).await;
    }
    // The other values come from /proc.
    if !cfg!(target_os = "linux") {
        return;
    }
    assert!(value(&live, 0, "process_resident_memory_bytes").await > 1e6);
    assert!(value(&live, 0, "process_open_fds").await < value(&live, 0, "process_max_fds").await);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    assert!((now - value(&live, 0, "process_start_time_seconds").await).abs() < 600.0);
    let series = "process_cpu_seconds_total";
    eventually(series, async || (value(&live, 0, series).await > 0.0).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_classic_format_has_the_same_series() {
    let live = Live::start(1).await;
    let http = live.http(0);
    let series = |page: &str| -> Vec<String> {
        page.lines()
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.rsplit_once(' ').unwrap().0.to_owned())
            .collect()
    };
    let request =
        format!("GET /metrics HTTP/1.1\r\n{}Accept: text/plain;version=0.0.4\r\n\r\n", http.headers());
    let classic = http.send(&request).await.unwrap();
    assert!(classic.head.contains("content-type: text/plain; version=0.0.4"), "{}", classic.head);
    for line in [
        "# TYPE palisade_build_info gauge",
        "# TYPE palisade_grants_total counter",
        "# TYPE palisade_log_fsync_seconds summary",
    ] {
        assert!(classic.body.lines().any(|found| found == line), "{line}");
    }
    assert_eq!(series(&classic.body), series(&http.get("/metrics").await.unwrap().body));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_jobs_are_counted() {
    let (mut live, backup) = (Live::start(1).await, tempfile::tempdir().unwrap());
    let file = backup.path().join("backup").display().to_string();
    let run = |live: &Live, arguments: &[&str]| {
        let output = live.palisade().args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run(&live, &["lock", "nightly", "--once", "monday", "true"]);
    run(&live, &["backup", &file]);
    live.cluster.wipe(0).unwrap();
    let live = live.started().await;
    run(&live, &["restore", &file]);
    assert_eq!(value(&live, 0, "palisade_jobs").await, 1.0);
}
