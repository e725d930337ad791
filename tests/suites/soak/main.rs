//! Runs the benchmarks in `benches/cluster` for a short time. A benchmark fails if the cluster loses something that it must keep,
//! for example a session, so the benchmarks also serve as tests under load.
//!
//! Needs: two cores for three minutes.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

#[allow(dead_code, reason = "the benchmark has its own `main`")]
#[path = "../../../benches/cluster/main.rs"]
mod cluster;

use clap::Parser;
use cluster::{Workload, replace, scale, security, soak};

/// Only one benchmark runs at a time, because each uses all cores.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The commands in the docs take minutes, so the tests below use smaller numbers. This test checks their arguments.
#[test]
fn benchmarks_accept_the_commands_in_the_docs() {
    let pages = [include_str!("../../../docs/performance.md"), include_str!("../../../benches/RESULTS.md")];
    let commands = pages.iter().flat_map(|page| page.split("cargo bench --bench cluster -- ").skip(1));
    let commands: Vec<&str> = commands.filter_map(|rest| rest.split(['`', '\n']).next()).collect();
    assert!(!commands.is_empty());
    for arguments in commands {
        let parsed = Workload::try_parse_from(["cluster"].into_iter().chain(arguments.split(' ')));
        parsed.unwrap_or_else(|error| panic!("{arguments}: {error}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_minute_of_load_with_failing_followers_loses_nothing() {
    let _running = ONE_AT_A_TIME.lock().await;
    // A build without optimizations writes fewer entries, so it needs more frequent snapshots.
    let short = soak::SoakArgs { minutes: 1, every: 20, tasks: 128, snapshot_every: 4_000, keep_log: 1_000 };
    soak::run(&short).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_locks_sessions_and_waiters_work() {
    let _running = ONE_AT_A_TIME.lock().await;
    let small = scale::ScaleArgs { locks: 20_000, sessions: vec![2_000], waiters: 2_000, expire: 500 };
    scale::run(&small).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_while_the_key_is_rotated() {
    let _running = ONE_AT_A_TIME.lock().await;
    security::rotate(128).await.unwrap();
}

/// The benchmarks check grants and sessions. The measured speed can't fail this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_benchmarks_of_tls_and_failover_lose_nothing() {
    let _running = ONE_AT_A_TIME.lock().await;
    security::compare(&security::TlsArgs { rounds: 1, tasks: 64 }).await.unwrap();
    security::failover(&security::FailoverArgs { rounds: 2, sessions: 1_000, clients: 10 }).await.unwrap();
}

/// The benchmark checks sessions and writes. It also measures how long the service is interrupted, but that can't fail this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_all_nodes_loses_no_session() {
    let _running = ONE_AT_A_TIME.lock().await;
    replace::run(&replace::ReplaceArgs { sessions: 1_000, clients: 10, kill: false }).await.unwrap();
}
