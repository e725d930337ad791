//! Tests that the requests of concurrent callers share frames (the messages of the gRPC stream).

use palisade_proto::v1;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::task::JoinSet;

use crate::fake::{Setup, acquire, granted, orders};

const CALLERS: usize = 10;

fn grant(request: &v1::Request) -> v1::Item {
    let (tag, session, number) = (request.tag, request.session, acquire(request).number);
    let result = Some(ResponseBody::Acquire(granted(session, number, 100 + number)));
    let response = v1::Response { tag, session, index: 0, renewed: true, result };
    v1::Item { item: Some(v1::item::Item::Response(response)) }
}

/// Only the multi-threaded scheduler lets a woken task skip the queue. With one worker, the order of the tasks is fixed.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn callers_that_one_frame_wakes_send_their_next_requests_together() {
    let mut setup = Setup::start().await;
    let (mut callers, mut items) = (JoinSet::new(), Vec::new());
    for _ in 0..CALLERS {
        let acquiring = setup.session.lock(orders()).acquire();
        callers.spawn(async move { acquiring.await.expect("a grant").release().await });
        items.push(grant(&setup.stream.next_request().await));
    }

    setup.stream.send(v1::ServerFrame { items, ..v1::ServerFrame::default() }).await;

    setup.stream.next_request().await;
    assert_eq!(setup.stream.frames.last(), Some(&CALLERS));
}
