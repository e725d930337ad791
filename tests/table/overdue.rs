//! Tests the deadlines that holders set themselves, and leases of more than a minute.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::event::Event as Kind;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use serde_json::json;

use super::{TTL, acquire, caller, part};
use crate::live::{
    Live, Received, TRY, WAIT, acknowledges, error_name, eventually, get, open_session, release, soon,
    status_name,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missed_progress_report_ends_the_hold_only() {
    let mut live = Live::start(3).await;
    let [stays, _] = live.followers().await;
    let session = open_session(live.channel(stays), TTL, "export").await;
    let mut raw = live.raw(stays).await;
    raw.bind(&session).await;
    let asked = v1::AcquireRequest { progress_timeout_ms: 2_000, ..acquire(1, vec![part("export")], TRY) };
    let grant = raw.granted(session.id, asked).await;
    assert_eq!((grant.progress_timeout_ms, grant.hold_max_ms), (2_000, 0));
    let report = |number| {
        let report =
            v1::ReportProgressRequest { number: grant.number, token: grant.token, ..Default::default() };
        Op::ReportProgress(v1::ReportProgressRequest { report: number, ..report })
    };
    let behind = caller(&live, stays, "behind").await;
    let behind = tokio::spawn(behind.wait_for(acquire(1, vec![part("export")], WAIT)));

    // The holder keeps its lock while it reports progress, also after a leader change.
    for number in 1..=4 {
        let answer = raw.ask(session.id, report(number)).await;
        assert!(
            answer.renewed && matches!(answer.result, Some(ResponseBody::ReportProgress(_))),
            "{answer:?}"
        );
        tokio::time::sleep(Duration::from_millis(800)).await;
    }
    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    let mut raw = live.raw(stays).await;
    let bound = eventually("the session is bound", async || {
        let bind = Op::Bind(v1::BindRequest { key: session.key.clone() });
        match raw.ask(session.id, bind).await.result {
            Some(ResponseBody::Bind(bound)) => Some(bound),
            _ => None,
        }
    })
    .await;
    assert_eq!(bound.acquisitions[0].grant, Some(grant.clone()), "the lock must still be held");

    // The holder stops reporting.
    let ended = raw
        .find("it is told", |seen| match seen {
            Received::Event(v1::Event { event: Some(Kind::HoldEnded(ended)), .. }) => Some(ended.clone()),
            Received::Event(_) | Received::Response(_) | Received::Leader(_) | Received::Renewed(_) => None,
        })
        .await;
    assert_eq!((ended.ended(), ended.token), (v1::EndReason::Overdue, grant.parts[0].token));
    let next = soon("the next holder gets the lock", behind).await.unwrap().unwrap();
    assert!(next.parts[0].token > grant.parts[0].token);
    assert_eq!(error_name(&raw.ask(session.id, report(9)).await), "OVERDUE");
    let late = raw.ask(session.id, Op::Release(release(&grant))).await;
    let Some(ResponseBody::Error(late)) = late.result else { panic!("{late:?}") };
    assert_eq!((late.name.as_str(), late.superseded_by), ("OVERDUE", next.parts[0].token));
    assert!(acknowledges(&raw.renew(1, &[session.id]).await, session.id), "the session must still exist");
    let incidents = get(live.address(stays), "/v1/list_incidents?prefix=export").await.unwrap().json();
    assert_eq!(incidents["incidents"][0]["lost"]["ended"], json!("overdue"), "{incidents}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_max_ends_a_hold_despite_progress_reports() {
    let live = Live::start(1).await;
    let mut holder = caller(&live, 0, "bounded").await;
    let ask = |number, lock: &str| v1::AcquireRequest {
        hold_max_ms: 1_500,
        ..acquire(number, vec![part(lock)], TRY)
    };
    let silent = holder.acquire(ask(1, "silent")).await.unwrap();
    let busy = holder.acquire(ask(2, "busy")).await.unwrap();
    let ended = eventually("both holds end", async || {
        let report =
            v1::ReportProgressRequest { number: busy.number, token: busy.token, ..Default::default() };
        holder.report(report).await.err()
    })
    .await;
    assert!(ended.message().starts_with("OVERDUE"), "{ended}");
    let late = holder.release(release(&silent)).await.unwrap_err();
    assert_eq!(status_name(&late), "OVERDUE");
}

/// A new leader gives short leases their full TTL again. For longer ones, the log must say when they were renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keepalives_of_long_leases_are_written_to_the_log() {
    let mut live = Live::start(3).await;
    let [stays, _] = live.followers().await;
    let long = open_session(live.channel(stays), Duration::from_secs(3_600), "long").await;
    let short = open_session(live.channel(stays), TTL, "short").await;
    let gone = open_session(live.channel(stays), Duration::from_secs(3_600), "gone").await;
    let mut raw = live.raw(stays).await;
    for session in [&long, &short, &gone] {
        raw.bind(session).await;
    }
    raw.ask(gone.id, Op::CloseSession(v1::CloseSessionRequest::default())).await;
    let applied = async || {
        let nodes = get(live.address(stays), "/v1/get_status").await?.json();
        let nodes = nodes["nodes"].as_array()?.clone();
        nodes.iter().filter_map(|node| node["committed"].as_u64()).max()
    };
    let before = eventually("a response", applied).await;
    for number in 1..=3 {
        let renewed = raw.renew(number, &[short.id]).await;
        assert!(acknowledges(&renewed, short.id), "{renewed:?}");
    }
    let short_alone = eventually("a response", applied).await;
    assert!(
        short_alone <= before + 1,
        "short leases must not write to the log, apart from one entry per minute"
    );
    for number in 4..=6 {
        let renewed = raw.renew(number, &[long.id, short.id, gone.id]).await;
        assert!(acknowledges(&renewed, long.id) && acknowledges(&renewed, short.id), "{renewed:?}");
        let ended = v1::EndedSession { session: gone.id, ended: v1::EndReason::Closed.into() };
        assert_eq!(renewed.ended, [ended]);
    }
    assert!(
        eventually("a response", applied).await >= short_alone + 3,
        "each keepalive of a long lease must write one log entry"
    );

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    let mut raw = live.raw(stays).await;
    eventually("the next leader renews it", async || {
        raw.ask(long.id, Op::Bind(v1::BindRequest { key: long.key.clone() })).await;
        acknowledges(&raw.renew(7, &[long.id]).await, long.id).then_some(())
    })
    .await;
}
