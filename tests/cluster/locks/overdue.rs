//! Tests the deadlines that holders set themselves: the progress timeout and the maximum hold time. Also tests that leases of
//! more than a minute are renewed through the log.
//!
//! `caller` opens a session for unary calls, and `live.raw` opens a gRPC stream on which the test sends each request itself.
//! `acquire(number, locks, wait)` builds a request, where `TRY` means that it fails instead of waiting.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::event::Event as Kind;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{
    Live, Received, TRY, WAIT, acknowledges, error_name, eventually, open_session, release, soon, status_name,
};
use serde_json::json;

use super::{TTL, acquire, caller, part};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missed_progress_report_ends_the_hold_only() {
    let mut live = Live::start(3).await;
    let [follower, _] = live.followers().await;
    let session = open_session(live.channel(follower), TTL, "export").await;
    let mut stream = live.raw(follower).await;
    stream.bind(&session).await;
    let request = v1::AcquireRequest { progress_timeout_ms: 2_000, ..acquire(1, vec![part("export")], TRY) };
    let grant = stream.granted(session.id, request).await;
    assert_eq!((grant.progress_timeout_ms, grant.hold_max_ms), (2_000, 0));
    let report = |report_number| {
        let report =
            v1::ReportProgressRequest { number: grant.number, token: grant.token, ..Default::default() };
        Op::ReportProgress(v1::ReportProgressRequest { report: report_number, ..report })
    };
    let waiter = caller(&live, follower, "waiter").await;
    let waiter = tokio::spawn(waiter.wait_for(acquire(1, vec![part("export")], WAIT)));

    // The holder reports every 800 ms, so it keeps its lock for longer than the timeout of 2 s. A new leader starts the timeout
    // again, so the holder also keeps the lock through a change of leader.
    for number in 1..=4 {
        let answer = stream.ask(session.id, report(number)).await;
        assert!(
            answer.renewed && matches!(answer.result, Some(ResponseBody::ReportProgress(_))),
            "{answer:?}"
        );
        tokio::time::sleep(Duration::from_millis(800)).await;
    }
    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    let mut stream = live.raw(follower).await;
    let bound = eventually("the session is bound", async || {
        let bind = Op::Bind(v1::BindRequest { key: session.key.clone() });
        match stream.ask(session.id, bind).await.result {
            Some(ResponseBody::Bind(bound)) => Some(bound),
            _ => None,
        }
    })
    .await;
    assert_eq!(bound.acquisitions[0].grant, Some(grant.clone()), "the lock must still be held");

    // The holder stops reporting, so its hold ends and the waiter gets the lock.
    let ended = stream
        .find("the holder gets the event HoldEnded", |seen| match seen {
            Received::Event(v1::Event { event: Some(Kind::HoldEnded(ended)), .. }) => Some(ended.clone()),
            Received::Event(_) | Received::Response(_) | Received::Leader(_) | Received::Renewed(_) => None,
        })
        .await;
    assert_eq!((ended.ended(), ended.token), (v1::EndReason::Overdue, grant.parts[0].token));
    let next = soon("the next holder gets the lock", waiter).await.unwrap().unwrap();
    assert!(next.parts[0].token > grant.parts[0].token);
    assert_eq!(error_name(&stream.ask(session.id, report(9)).await), "OVERDUE");
    let late = stream.ask(session.id, Op::Release(release(&grant))).await;
    let Some(ResponseBody::Error(late)) = late.result else { panic!("{late:?}") };
    assert_eq!((late.name.as_str(), late.superseded_by), ("OVERDUE", next.parts[0].token));
    assert!(acknowledges(&stream.renew(1, &[session.id]).await, session.id), "the session must still exist");
    let incidents = live.http(follower).get("/v1/list_incidents?prefix=export").await.unwrap().json();
    assert_eq!(incidents["incidents"][0]["lost"]["ended"], json!("overdue"), "{incidents}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_max_ends_a_hold_despite_progress_reports() {
    let live = Live::start(1).await;
    let mut holder = caller(&live, 0, "bounded").await;
    let limited = |number, lock: &str| v1::AcquireRequest {
        hold_max_ms: 1_500,
        ..acquire(number, vec![part(lock)], TRY)
    };
    let silent = holder.acquire(limited(1, "silent")).await.unwrap();
    let busy = holder.acquire(limited(2, "busy")).await.unwrap();
    let ended = eventually("the hold that reports progress ends", async || {
        let report =
            v1::ReportProgressRequest { number: busy.number, token: busy.token, ..Default::default() };
        holder.report(report).await.err()
    })
    .await;
    assert!(ended.message().starts_with("OVERDUE"), "{ended}");
    // The other hold can end later, because a pause of the node extends the time for its first report.
    eventually("the hold without reports ends", async || {
        let list = live.http(0).get("/v1/list_incidents?prefix=silent").await?.json();
        (list["incidents"][0]["lost"]["ended"] == "overdue").then_some(())
    })
    .await;
    let late = holder.release(release(&silent)).await.unwrap_err();
    assert_eq!(status_name(&late), "OVERDUE");
}

/// Keepalives for leases of up to a minute are not written to the log, so a new leader gives these leases their full TTL again.
/// For a lease of an hour, that would keep the locks of a dead holder much too long. So its keepalives are written to the log,
/// where the next leader can see when it was last renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keepalives_of_long_leases_are_written_to_the_log() {
    let mut live = Live::start(3).await;
    let [follower, _] = live.followers().await;
    let long = open_session(live.channel(follower), Duration::from_secs(3_600), "long").await;
    let short = open_session(live.channel(follower), TTL, "short").await;
    let closed = open_session(live.channel(follower), Duration::from_secs(3_600), "closed").await;
    let mut stream = live.raw(follower).await;
    for session in [&long, &short, &closed] {
        stream.bind(session).await;
    }
    stream.ask(closed.id, Op::CloseSession(v1::CloseSessionRequest::default())).await;
    let commit_index = async || {
        let nodes = live.http(follower).get("/v1/get_status").await?.json();
        let nodes = nodes["nodes"].as_array()?.clone();
        nodes.iter().filter_map(|node| node["committed"].as_u64()).max()
    };
    let before = eventually("a response", commit_index).await;
    for number in 1..=3 {
        let renewed = stream.renew(number, &[short.id]).await;
        assert!(acknowledges(&renewed, short.id), "{renewed:?}");
    }
    let after_short = eventually("a response", commit_index).await;
    assert!(
        after_short <= before + 1,
        "keepalives of short leases must not write to the log; only the leader's `Tick` of each minute may"
    );
    for number in 4..=6 {
        let renewed = stream.renew(number, &[long.id, short.id, closed.id]).await;
        assert!(acknowledges(&renewed, long.id) && acknowledges(&renewed, short.id), "{renewed:?}");
        let ended = v1::EndedSession { session: closed.id, ended: v1::EndReason::Closed.into() };
        assert_eq!(renewed.ended, [ended]);
    }
    assert!(
        eventually("a response", commit_index).await >= after_short + 3,
        "each keepalive of a long lease must write one log entry"
    );

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    let mut stream = live.raw(follower).await;
    eventually("the next leader renews the long lease", async || {
        stream.ask(long.id, Op::Bind(v1::BindRequest { key: long.key.clone() })).await;
        acknowledges(&stream.renew(7, &[long.id]).await, long.id).then_some(())
    })
    .await;
}
