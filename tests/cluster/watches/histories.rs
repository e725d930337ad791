//! Checks that all nodes have the same history of ended holds, even after a restart, and the same incidents.

use std::time::Duration;

use palisade_proto::v1;
use palisade_testkit::live::{Live, eventually, hold, name, open_session};

use super::TTL;

/// Returns the history of a lock, and checks that all nodes agree.
async fn history(live: &Live, lock: &str) -> v1::GetHistoryResponse {
    let mut pages = Vec::new();
    for node in 0..live.cluster.nodes().len() {
        let client = live.client_of(node);
        // The zeros select the first page, with up to 100 holds.
        let mut page = client.history(&name(lock), 0, 0).await.unwrap();
        // This is the log index at which the node answered, so it can differ.
        page.index = 0;
        pages.push(page);
    }
    assert!(pages.iter().all(|page| *page == pages[0]), "{pages:?}");
    pages.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_have_the_same_history_after_a_restart() {
    let mut live = Live::prepare(3);
    // Frequent snapshots make sure that the restarted nodes read the history from one.
    live.cluster =
        live.cluster.with_arguments(&["--snapshot-count", "40", "--snapshot-catchup-entries", "10"]);
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let mut tokens = Vec::new();
    for _ in 0..40 {
        let guard = hold(&session, "l").await;
        tokens.push(guard.token().get());
        guard.release().await.unwrap();
    }
    let before = history(&live, "l").await;
    let newest_first: Vec<u64> = before.holds.iter().map(|hold| hold.token).collect();
    assert_eq!(newest_first, tokens.iter().rev().copied().collect::<Vec<_>>());
    assert!(before.holds.iter().all(|hold| hold.ended() == v1::EndReason::Released));
    // These are the log indexes up to which the cluster may have forgotten holds.
    assert_eq!((before.lost_known_after, before.others_known_after), (0, 0), "the history must be complete");

    live.cluster.kill_all();
    live.cluster.start_all().unwrap();
    live.ready().await;
    assert_eq!(history(&live, "l").await, before);
    // Reading the history in pages of 7 holds gives the same result.
    let (mut paged, mut last) = (Vec::new(), 0);
    loop {
        let page = client.history(&name("l"), 7, last).await.unwrap();
        last = page.holds.last().map_or(0, |hold| hold.id);
        paged.extend(page.holds);
        if !page.more {
            break;
        }
    }
    assert_eq!(paged, before.holds);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incident_names_the_lost_hold_and_the_next_one() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    // This session gets no keepalives, so it expires.
    let lost = open_session(live.channel(0), Duration::from_secs(2), "lost").await;
    let mut raw = live.raw(0).await;
    raw.bind(&lost).await;
    let acquire = palisade_testkit::live::acquire(1, "lost/l", palisade_testkit::live::WAIT);
    let token = raw.granted(lost.id, acquire).await.parts[0].token;
    let next = hold(&session, "lost/l").await;
    // A hold that is released normally must not become an incident.
    let released = hold(&session, "lost/m").await;
    released.release().await.unwrap();
    let request =
        v1::ListIncidentsRequest { prefix: "lost/".to_owned(), ..v1::ListIncidentsRequest::default() };
    let page = client.list_incidents(request.clone()).await.unwrap();
    let [incident] = &page.incidents[..] else { panic!("{page:?}") };
    let (ended, next_holder) = (incident.lost.as_ref().unwrap(), incident.next.as_ref().unwrap());
    assert_eq!((ended.lock.as_str(), ended.token, ended.client.as_str()), ("lost/l", token, "lost"));
    assert_eq!(ended.ended(), v1::EndReason::Expired);
    assert_eq!((next_holder.token, incident.next_holds), (next.token().get(), true));
    next.release().await.unwrap();
    // The incident names the next holder even after that holder has released the lock.
    let page = client.list_incidents(request.clone()).await.unwrap();
    let next_holder = page.incidents[0].next.as_ref().unwrap();
    assert!(!page.incidents[0].next_holds && next_holder.token > token);
    // The filters for time and prefix exclude the incident.
    let later = v1::ListIncidentsRequest { since_us: ended.ended_at_us + 1, ..request.clone() };
    assert_eq!(client.list_incidents(later).await.unwrap().incidents, []);
    let elsewhere = v1::ListIncidentsRequest { prefix: "other/".to_owned(), ..request };
    assert_eq!(client.list_incidents(elsewhere).await.unwrap().incidents, []);
    // The other nodes have the same incidents.
    eventually("every node has the incident", async || {
        let mut per_node = Vec::new();
        for node in 0..3 {
            let request = v1::ListIncidentsRequest {
                prefix: "lost/".to_owned(),
                ..v1::ListIncidentsRequest::default()
            };
            per_node.push(live.client_of(node).list_incidents(request).await.ok()?.incidents);
        }
        per_node.iter().all(|incidents| *incidents == page.incidents).then_some(())
    })
    .await;
    client.close().await;
}
