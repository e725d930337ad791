//! A principal with few rights tries to make nodes build huge messages. The test's gRPC clients accept at most 4 MiB.

use std::time::Duration;

use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, request::Op, response, watch_response::Event};
use palisade_testkit::live::{
    Channel, Live, Raw, RawSession, Received, TRY, WAIT_TIMEOUT, acquire, error_name, eventually, name,
    new_key, release, soon,
};
use prost::Message;
use tonic::Streaming;

use super::principals::{is_temporary, start_with_worker, with_worker};

/// Returns metadata or a checkpoint of the maximum size.
fn largest_text() -> String {
    "x".repeat(4_096)
}

/// A stream with one bound session.
struct Worker {
    raw: Raw,
    session: RawSession,
}

impl Worker {
    async fn connect(live: &Live, node: usize, token: &str) -> Self {
        let channel = live.channel_as(node, Some(token));
        let raw = eventually("the stream opens", async || Raw::connect(channel.clone()).await).await;
        let mut worker = Self { raw, session: RawSession { id: 0, key: new_key() } };
        let open = v1::OpenSessionRequest {
            key: worker.session.key.clone(),
            ttl_ms: 60_000,
            client: "a test".to_owned(),
        };
        worker.session.id = worker.ask(Op::OpenSession(open)).await.session;
        worker
    }

    fn bind(&self) -> Op {
        Op::Bind(v1::BindRequest { key: self.session.key.clone() })
    }

    /// Sends copies of a request in one frame, and returns their responses. If the leader changes, binds the session again and
    /// returns `None`.
    async fn send(&mut self, op: &Op, copies: usize) -> Option<Vec<v1::Response>> {
        let requests: Vec<_> = (0..copies).map(|_| self.raw.request(self.session.id, op.clone())).collect();
        let first = requests[0].tag;
        self.raw.send(v1::ClientFrame { requests, ..v1::ClientFrame::default() }).await;
        if copies > 1 {
            // Let the responses pile up at the node. If the client read them at once, the node might not need to refuse any.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let mut responses = Vec::new();
        while responses.len() < copies {
            match self.raw.next(WAIT_TIMEOUT).await.expect("the stream stays open") {
                Received::Response(response) if response.tag < first => {}
                Received::Response(response) if error_name(&response) != "UNAUTHENTICATED" => {
                    responses.push(response)
                }
                Received::Response(_) | Received::Leader(_) => {
                    self.raw.send_op(self.session.id, self.bind()).await;
                    return None;
                }
                Received::Event(_) | Received::Renewed(_) => {}
            }
        }
        Some(responses)
    }

    /// Repeats a request after temporary errors.
    async fn ask(&mut self, op: Op) -> v1::Response {
        eventually("the request is accepted", async || {
            let response = self.send(&op, 1).await?.pop()?;
            (!is_temporary(error_name(&response))).then_some(response)
        })
        .await
    }

    async fn acquire(&mut self, request: v1::AcquireRequest) -> v1::Grant {
        match self.ask(Op::Acquire(request)).await.result {
            Some(response::Result::Acquire(grant)) => grant,
            other => panic!("not granted: {other:?}"),
        }
    }

    /// Acquires locks, leaves a checkpoint in each slot, and releases them.
    async fn leave_checkpoints(&mut self, request: v1::AcquireRequest) {
        let grant = self.acquire(request).await;
        let all = v1::ReleaseRequest { lock: String::new(), slot: None, ..release(&grant) };
        for v1::GrantedPart { lock, slot, token, .. } in grant.parts {
            let (number, checkpoint) = (grant.number, largest_text());
            let set =
                v1::SetCheckpointRequest { number, token, lock, slot, checkpoint, ..Default::default() };
            assert_eq!(error_name(&self.ask(Op::SetCheckpoint(set)).await), "");
        }
        self.ask(Op::Release(all)).await;
    }

    /// Sends a request 2,000 times in one frame. Checks that some are refused, and that the stream and the session survive.
    async fn flood(&mut self, op: Op) {
        eventually("requests are refused", async || {
            self.send(&op, 2_000).await?.into_iter().find(|response| error_name(response) == "OVERLOADED")
        })
        .await;
        assert_eq!(error_name(&self.ask(op).await), "");
        assert_eq!(error_name(&self.ask(Op::KeepAlive(v1::KeepAliveRequest::default())).await), "");
    }
}

/// Returns a request for all slots of a semaphore, with the largest metadata.
fn all_slots(number: u64, lock: &str, slots: u32) -> v1::AcquireRequest {
    let mut request = v1::AcquireRequest { metadata: largest_text(), ..acquire(number, lock, TRY) };
    (request.locks[0].capacity, request.locks[0].slots) = (slots, slots);
    request
}

/// Returns a request for 64 locks, with the largest metadata.
fn many_locks(number: u64, mode: v1::Mode) -> v1::AcquireRequest {
    let part = |at| v1::LockPart { lock: format!("orders/{at}"), mode: mode.into(), ..Default::default() };
    v1::AcquireRequest {
        number,
        locks: (0..64).map(part).collect(),
        metadata: largest_text(),
        ..Default::default()
    }
}

/// Watches all locks after an index, or from a snapshot.
async fn watch(channel: Channel, after: Option<u64>) -> Streaming<v1::WatchResponse> {
    let after = after.map(|index| v1::LogPosition { index, ..Default::default() });
    let request = v1::WatchRequest { snapshot: after.is_none(), after, ..Default::default() };
    LockServiceClient::new(channel).watch(request).await.unwrap().into_inner()
}

async fn next_event(watch: &mut Streaming<v1::WatchResponse>) -> Event {
    soon("the watch continues", watch.message()).await.unwrap().unwrap().event.unwrap()
}

/// The responses to `Bind` and `GetLock` contain metadata and checkpoints. The worker makes these large, and then floods the
/// leader and a follower with such requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_large_responses_are_refused() {
    let (live, _root, token) = with_worker(Live::start_busy(3, &[]).await).await;
    let mut first = Worker::connect(&live, 0, &token).await;
    first.leave_checkpoints(many_locks(1, v1::Mode::Exclusive)).await;
    first.leave_checkpoints(all_slots(2, "orders/pool", 64)).await;
    for node in [live.leader().await, live.followers().await[0]] {
        let mut worker = Worker::connect(&live, node, &token).await;
        for number in 1..=12 {
            worker.acquire(many_locks(number, v1::Mode::Shared)).await;
        }
        let Some(response::Result::Bind(bound)) = worker.ask(worker.bind()).await.result else {
            panic!("not bound")
        };
        assert_eq!(bound.acquisitions.len(), 12);
        assert!((1 << 20..2 << 20).contains(&bound.encoded_len()), "{}", bound.encoded_len());
        worker.flood(worker.bind()).await;
        worker.flood(Op::GetLock(v1::GetLockRequest { lock: "orders/pool".to_owned() })).await;
    }
}

/// The worker floods the leader with requests that take long to handle, because each covers 10,000 slots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_slow_requests_are_refused() {
    let (live, _root, token) = with_worker(Live::start_busy(1, &[]).await).await;
    let mut worker = Worker::connect(&live, 0, &token).await;
    let request = v1::AcquireRequest { metadata: String::new(), ..all_slots(1, "orders/pool", 10_000) };
    // A grant can have at most 1,024 sequencers, because signing them takes time.
    let signed = v1::AcquireRequest { want_sequencer: true, ..request.clone() };
    assert_eq!(error_name(&worker.ask(Op::Acquire(signed)).await), "BAD_ARGUMENT");
    worker.flood(Op::Acquire(request)).await;
    worker.flood(Op::GetSequencer(v1::GetSequencerRequest { number: 1, ..Default::default() })).await;
}

/// A watch must get the events of 20 grants with 64 locks each. One more grant follows, which has 2,000 slots with 4 KiB of
/// metadata each. That is too much for one message, so the watch must get a snapshot instead of this grant's events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_locks_keep_watches_and_reads_small() {
    let (live, root, token) = start_with_worker(1, &[]).await;
    let mut worker = Worker::connect(&live, 0, &token).await;
    let first = worker.acquire(acquire(1, "orders/first", TRY)).await;
    for number in 2..22 {
        worker.acquire(many_locks(number, v1::Mode::Shared)).await;
    }
    worker.acquire(all_slots(22, "orders/pool", 2_000)).await;

    let mut watch = watch(live.channel(0), Some(first.grant_index)).await;
    let (mut events, mut locks) = (0, Vec::new());
    // The snapshot has the 64 shared locks, `orders/first` and `orders/pool`.
    while locks.len() < 66 {
        match next_event(&mut watch).await {
            Event::Entries(sent) => {
                events += sent.entries.iter().map(|entry| entry.events.len()).sum::<usize>()
            }
            Event::Snapshot(part) => locks.extend(part.locks),
            Event::Resync(_) | Event::Progress(_) => {}
        }
        assert!(events <= 20 * 64, "the watch must get a snapshot instead of the events of the last grant");
    }
    assert_eq!(events, 20 * 64);
    let pool = root.get_lock(&name("orders/pool")).await.unwrap();
    assert_eq!(pool.slots.len(), 2_000);
    assert_eq!(pool.slots[0].held.as_ref().unwrap().holders[0].metadata, largest_text());
    assert!(pool.encoded_len() < 2 << 20, "{}", pool.encoded_len());
}

/// The worker stops reading in the middle of a large snapshot. Its second watch must wait, while root still gets a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_principal_gets_one_snapshot_at_a_time() {
    let (live, _root, token) = start_with_worker(1, &[]).await;
    let mut worker = Worker::connect(&live, 0, &token).await;
    for number in 1..=64 {
        worker.acquire(many_locks(number, v1::Mode::Shared)).await;
    }
    let mut unread = watch(live.channel_as(0, Some(&token)), None).await;
    next_event(&mut unread).await;
    let mut second = watch(live.channel_as(0, Some(&token)), None).await;
    assert!(tokio::time::timeout(Duration::from_millis(500), second.message()).await.is_err());
    let mut other = watch(live.channel(0), None).await;
    assert!(matches!(next_event(&mut other).await, Event::Snapshot(_)));
}
