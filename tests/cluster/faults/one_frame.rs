//! Uses many sessions on one gRPC stream. A single frame (one message of the stream) renews all of them, and all responses and
//! events arrive in log order.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::event::Event as Kind;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{
    Live, Raw, RawSession, Received, WAIT, WAIT_TIMEOUT, acquire, open_session, release, soon,
};

/// Number of sessions on the stream.
const SESSIONS: usize = 333;
/// Number of sessions that are opened at the same time.
const AT_ONCE: usize = 37;

async fn open_sessions(live: &Live, node: usize, count: usize) -> Vec<RawSession> {
    let mut sessions = Vec::with_capacity(count);
    while sessions.len() < count {
        let opening = (sessions.len()..count).take(AT_ONCE).map(|_| {
            let channel = live.channel(node);
            tokio::spawn(async move { open_session(channel, Duration::from_secs(60), "one of many").await })
        });
        for opened in opening.collect::<Vec<_>>() {
            sessions.push(opened.await.unwrap());
        }
    }
    sessions
}

/// Binds the sessions with one frame. On a busy machine, that can exceed a principal's share of the leader's time, so this retries
/// the refused ones, as a client would.
async fn bind_all(raw: &mut Raw, sessions: &[RawSession]) {
    let bind = |session: &RawSession| Op::Bind(v1::BindRequest { key: session.key.clone() });
    let mut unbound = Vec::from_iter(sessions);
    while !unbound.is_empty() {
        let requests: Vec<_> = unbound.iter().map(|session| raw.request(session.id, bind(session))).collect();
        let count = requests.len();
        raw.send(v1::ClientFrame { requests, ..v1::ClientFrame::default() }).await;
        for _ in 0..count {
            let response = raw
                .find("a bind is answered", |seen| match seen {
                    Received::Response(response) => Some(response.clone()),
                    Received::Event(_) | Received::Renewed(_) | Received::Leader(_) => None,
                })
                .await;
            match &response.result {
                Some(ResponseBody::Bind(_)) => unbound.retain(|session| session.id != response.session),
                Some(ResponseBody::Error(error)) if error.name == "OVERLOADED" => {}
                _ => panic!("{response:?}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_frame_renews_every_session_of_a_stream() {
    let live = Live::start(3).await;
    // A follower passes the frame on to the leader.
    let node = live.followers().await[0];
    let sessions = open_sessions(&live, node, SESSIONS).await;
    let mut raw = live.raw(node).await;
    soon("all are bound", bind_all(&mut raw, &sessions)).await;

    let ids: Vec<u64> = sessions.iter().map(|session| session.id).collect();
    let renewed = raw.renew(1, &ids).await;
    assert_eq!((renewed.error, renewed.ended), (None, Vec::new()));
    let closed = raw.ask(ids[100], Op::CloseSession(v1::CloseSessionRequest::default())).await;
    assert!(matches!(closed.result, Some(ResponseBody::CloseSession(_))), "{closed:?}");
    // The next keepalive response must belong to the second keepalive. Otherwise, the node has answered the first one twice.
    raw.send_renew(2, &ids).await;
    let renewed = raw
        .find("the second answer", |seen| match seen {
            Received::Renewed(renewed) => Some(renewed.clone()),
            Received::Event(_) | Received::Response(_) | Received::Leader(_) => None,
        })
        .await;
    assert_eq!((renewed.number, renewed.error), (2, None));
    let ended = v1::EndedSession { session: ids[100], ended: v1::EndReason::Closed.into() };
    assert_eq!(renewed.ended, [ended]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_and_events_arrive_in_log_order() {
    let live = Live::start(3).await;
    for node in [live.leader().await, live.followers().await[0]] {
        let [holding, waiting, third]: [RawSession; 3] =
            open_sessions(&live, node, 3).await.try_into().unwrap();
        let mut raw = live.raw(node).await;
        for session in [&holding, &waiting, &third] {
            raw.bind(session).await;
        }
        let (first, second) = (format!("first/{node}"), format!("second/{node}"));
        let grant = raw.granted(holding.id, acquire(1, &first, WAIT)).await;

        // One frame has three requests: `waiting` asks for the held lock, `holding` releases it, and `third` takes a free lock.
        let requests = vec![
            raw.request(waiting.id, Op::Acquire(acquire(1, &first, WAIT))),
            raw.request(holding.id, Op::Release(release(&grant))),
            raw.request(third.id, Op::Acquire(acquire(1, &second, WAIT))),
        ];
        raw.send(v1::ClientFrame { requests, ..v1::ClientFrame::default() }).await;
        let mut seen = Vec::new();
        let mut indexes = Vec::new();
        while seen.len() < 4 {
            match raw.next(WAIT_TIMEOUT).await.expect("there are four responses and events") {
                Received::Response(response) => {
                    indexes.push(response.index);
                    seen.push(match response.result {
                        Some(ResponseBody::Queued(_)) => "queued",
                        Some(ResponseBody::Release(_)) => "released",
                        Some(ResponseBody::Acquire(_)) => "granted",
                        other => panic!("{other:?}"),
                    });
                }
                Received::Event(v1::Event { event: Some(Kind::Granted(grant)), session, index }) => {
                    assert_eq!((session, grant.grant_index), (waiting.id, index));
                    indexes.push(index);
                    seen.push("granted after waiting");
                }
                Received::Event(_) | Received::Renewed(_) | Received::Leader(_) => {}
            }
        }
        assert!(indexes.is_sorted(), "{seen:?} at {indexes:?}");
        assert_eq!(
            indexes[1], indexes[2],
            "the release must grant the lock in the same log entry: {indexes:?}"
        );
        assert_eq!((seen[0], seen[3]), ("queued", "granted"), "{seen:?}");
        let mut both = [seen[1], seen[2]];
        both.sort_unstable();
        assert_eq!(both, ["granted after waiting", "released"]);
    }
}
