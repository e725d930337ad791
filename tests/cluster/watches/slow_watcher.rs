//! Checks the limits for watches: a node drops a watch whose client doesn't read, and refuses more watches than
//! `--watches-max`.

use palisade_client::watch::{Filter, From, Position};
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, watch_response::Event};
use palisade_testkit::live::{Live, eventually, hold, soon};

use super::{TTL, first_position, next_entry, with_prefix};

/// Long lock names fill the buffers of the connection quickly. Then the node must buffer the events itself, up to its limit.
const NAME_BYTES: usize = 500;
/// The HTTP/2 window of the slow client: the number of bytes that the node may send before the client reads. This is the small
/// default of the protocol, so it is used up quickly.
const WINDOW: u32 = 65_535;

/// Returns how many watches the node has closed because their clients didn't read.
async fn dropped_watches(live: &Live) -> u64 {
    let text = live.http(0).get("/metrics").await.unwrap().body;
    let line = text.lines().find(|line| line.starts_with("palisade_watch_streams_dropped_total")).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_watch_is_dropped_and_affects_no_other_client() {
    // The slow client needs its own HTTP/2 settings, and tonic has no TLS here.
    let live = Live::start_insecure(1, &["--watch-buffer", "100"]).await;
    let prefix = format!("slow/{}", "x".repeat(NAME_BYTES));
    let request = v1::WatchRequest { prefix: prefix.clone(), ..v1::WatchRequest::default() };
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", live.address(0)))
        .unwrap()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW);
    let channel = endpoint.connect().await.unwrap();
    let mut slow = LockServiceClient::new(channel).watch(request).await.unwrap().into_inner();
    let client = live.client(TTL);
    let mut reader = client.watch(with_prefix(&prefix), From::Now);
    first_position(&mut reader).await;

    let session = client.open_session().await.unwrap();
    let mut events_read = 0;
    let until_dropped = async {
        loop {
            let guard = hold(&session, &prefix).await;
            guard.release().await.unwrap();
            events_read += next_entry(&mut reader).await.events.len();
            events_read += next_entry(&mut reader).await.events.len();
            if dropped_watches(&live).await == 1 {
                return;
            }
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(120), until_dropped)
        .await
        .expect("the node drops the slow watch");
    assert!(events_read > 100, "{events_read}");

    // The slow client gets the events that were already sent, and then the reason for the end.
    let mut position = None;
    let error = loop {
        match soon("the stream ends", slow.message()).await {
            Ok(Some(message)) => match message.event.unwrap() {
                Event::Entries(sent) => {
                    let index = sent.entries.last().unwrap().index;
                    assert!(position < Some(index));
                    position = Some(index);
                }
                Event::Progress(_) => {}
                other => panic!("{other:?}"),
            },
            Ok(None) => panic!("the stream ended without a status"),
            Err(status) => break palisade_proto::convert::error::error_of(&status).unwrap(),
        }
    };
    assert_eq!(error.name, "WATCH_TOO_SLOW");
    let (Some(index), filter) = (position, Filter::Prefix(prefix)) else {
        panic!("the client got no events")
    };
    // A new watch continues after the last event that the slow client got.
    let mut resumed = client.watch(filter, From::After(Position { incarnation: None, index }));
    assert!(next_entry(&mut resumed).await.index > index);
    assert_eq!(dropped_watches(&live).await, 1);
    eventually("only the two other watches are open", async || {
        let text = live.http(0).get("/metrics").await?.body;
        text.contains("palisade_watch_streams 2").then_some(())
    })
    .await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeding_the_limit_of_watches_fails() {
    // With access tokens, one principal gets only a part of the limit of watches.
    let live = Live::start_insecure(1, &["--watches-max", "2"]).await;
    let client = live.client(TTL);
    let mut watches = [client.watch(with_prefix(""), From::Now), client.watch(with_prefix(""), From::Now)];
    for watch in &mut watches {
        first_position(watch).await;
    }
    let request = v1::WatchRequest::default();
    let refused = LockServiceClient::new(live.channel(0)).watch(request.clone()).await.unwrap_err();
    let error = palisade_proto::convert::error::error_of(&refused).unwrap();
    assert_eq!((error.name.as_str(), error.limit), ("LIMIT_REACHED", 2));
    drop(watches);
    eventually("a new watch is accepted", async || {
        LockServiceClient::new(live.channel(0)).watch(request.clone()).await.ok().map(drop)
    })
    .await;
    client.close().await;
}
