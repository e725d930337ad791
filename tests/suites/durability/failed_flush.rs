//! Makes a flush of the log fail or hang.
//!
//! After a failed flush, the process must exit and must not repeat the flush. Linux may drop the unwritten data when a flush
//! fails. A second flush would then succeed, although the data never reached the disk.

use palisade_raft::EngineKind;
use palisade_testkit::live::init;

use super::holder::{Holder, leader};
use super::trace::{Trace, run_under_strace};
use super::{log_file, prepare_cluster, until};

/// Tells strace to make the 25th flush of a thread fail. Later flushes would succeed. One storage engine flushes with
/// `fdatasync`, the other with `pwritev2`.
const FAIL_25TH_FLUSH: &str = "inject=fdatasync,pwritev2:error=EIO:when=25";

#[tokio::test]
async fn a_failed_flush_loses_nothing_acknowledged() {
    for kind in EngineKind::ALL {
        check_single_node(kind).await;
    }
}

/// Acquires locks until the flush fails. The node must exit, and must still have all acknowledged grants after a restart.
async fn check_single_node(kind: EngineKind) {
    let mut cluster = prepare_cluster(kind, 1);
    let file = run_under_strace(&mut cluster, 0, &["-e", FAIL_25TH_FLUSH]);
    cluster.start_all().expect("the node starts");
    init(&cluster, 0).await;
    let mut holder = Holder::open(&cluster, 0).await;
    let mut held = Vec::new();
    let unanswered = loop {
        let lock = format!("failed-flush-{:04}", held.len());
        match holder.acquire(&lock).await {
            Ok(token) => held.push((lock, token)),
            Err(_) => break lock,
        }
        assert!(held.len() < 100, "no flush has failed");
    };
    let code = until("the node exits", || cluster.ended(0)).await;
    assert!(code.is_some_and(|code| code != 0), "{code:?}");
    assert!(cluster.log(0).contains("could not write the log"), "the node must log the reason");

    let trace = Trace::read(&file).await;
    let log = log_file(&cluster, kind, 0);
    let log_calls = trace.calls.iter().filter(|call| call.target == log.to_str().expect("a path in UTF-8"));
    let mut flushes = log_calls.filter(|call| call.flushes());
    // `any` consumes the iterator up to the failed flush, so `next` returns the flush after it.
    assert!(flushes.any(|call| call.result == -1), "a flush must have failed");
    assert_eq!(flushes.next().map(|call| &call.name), None, "the flush was repeated");

    // Restart the node without strace.
    cluster.wrap(0, Vec::new());
    cluster.start_all().expect("the node starts");
    let mut last_token = 0;
    for (lock, token) in &held {
        assert_eq!(holder.token(lock).await, Some(*token), "{lock}");
        last_token = *token;
    }
    // The outcome of the last request is unknown. If it took effect, it has a later token.
    assert!(holder.token(&unanswered).await.is_none_or(|token| token > last_token));
}

#[tokio::test]
async fn the_cluster_survives_a_failed_flush() {
    for kind in EngineKind::ALL {
        check_three_nodes(kind).await;
    }
}

/// A flush of node 0 fails. The other two nodes must continue to grant locks, and all grants must be readable through node 0
/// after its restart.
async fn check_three_nodes(kind: EngineKind) {
    let mut cluster = prepare_cluster(kind, 3);
    run_under_strace(&mut cluster, 0, &["-e", "inject=fdatasync,pwritev2:error=EIO:when=40"]);
    cluster.start_all().expect("the nodes start");
    init(&cluster, 0).await;
    let mut holder = Holder::open(&cluster, 1).await;
    let mut held = Vec::new();
    let mut number = 0;
    // The flush may fail while the node leads or while it follows.
    while cluster.ended(0).is_none() {
        let lock = format!("others-go-on-{number:04}");
        number += 1;
        assert!(number < 300, "no flush has failed");
        let token = holder.acquire_with_retries(&lock).await;
        held.push((lock, token));
    }
    holder.acquire_with_retries("without-node-0").await;
    assert_ne!(leader(&cluster, 1).await, Some(0));
    // Restart the node without strace.
    cluster.wrap(0, Vec::new());
    cluster.start_node(0).expect("the node starts");
    holder.use_node(&cluster, 0);
    assert!(!held.is_empty());
    for (lock, token) in &held {
        assert_eq!(holder.token(lock).await, Some(*token), "{lock}");
    }
}

#[tokio::test]
async fn a_node_with_a_hung_flush_says_so() {
    for kind in EngineKind::ALL {
        let mut cluster = prepare_cluster(kind, 1);
        // Each flush from the 25th on takes 4 s.
        run_under_strace(&mut cluster, 0, &["-e", "inject=fdatasync,pwritev2:delay_enter=4000000:when=25+"]);
        cluster.start_all().expect("the node starts");
        init(&cluster, 0).await;
        let mut holder = Holder::open(&cluster, 0).await;
        let write = async {
            for number in 0..u64::MAX {
                let _ = holder.acquire(&format!("hung-flush-{number}")).await;
            }
        };
        let mut status = tokio::process::Command::new(env!("CARGO_BIN_EXE_palisade"));
        let context = cluster.directory().join("root.json");
        cluster.root_context().write(&context).unwrap();
        status.arg("--context").arg(context).arg("status");
        let reported = async {
            while !String::from_utf8_lossy(&status.output().await.unwrap().stdout)
                .contains(": n1 waits for its disk")
            {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = write => {}
            () = super::with_timeout("`palisade status` reports the slow disk", reported) => {}
        }
    }
}
