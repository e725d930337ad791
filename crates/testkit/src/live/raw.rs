//! Opens the bidirectional stream of the protocol without the client library, so that a test sees every frame in order.

use std::collections::VecDeque;
use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{Channel, WAIT_TIMEOUT};

/// Maximum number of frames that wait to be sent.
const UNSENT_MAX: usize = 64;
/// A value of `AcquireRequest::wait`: wait as long as the session lives.
pub const WAIT: bool = true;
/// A value of `AcquireRequest::wait`: don't wait.
pub const TRY: bool = false;

/// A session without a client library behind it. It expires unless the test sends keepalives itself.
#[derive(Clone, Debug)]
pub struct RawSession {
    pub id: u64,
    pub key: String,
}

/// One part of a frame from the node.
#[derive(Clone, Debug)]
pub enum Received {
    Response(v1::Response),
    Event(v1::Event),
    Renewed(v1::SessionsRenewed),
    Leader(v1::Leader),
}

/// A stream to one node.
pub struct Raw {
    out: mpsc::Sender<v1::ClientFrame>,
    frames: Streaming<v1::ServerFrame>,
    /// Messages that have arrived, and that `next` hasn't returned yet.
    received: VecDeque<Received>,
    /// The tag of the last request. The node copies the tag of a request into its response.
    tag: u64,
    /// The generation in the last `Leader` message of this stream. It changes with the leader, and the node drops
    /// frames that name an older one.
    pub generation: u64,
}

impl Raw {
    /// Opens a stream. Returns `None` if the node doesn't accept one.
    pub async fn connect(channel: Channel) -> Option<Self> {
        let (out, frames) = mpsc::channel(UNSENT_MAX);
        let mut client = LockServiceClient::new(channel);
        let opening = client.stream(ReceiverStream::new(frames));
        let frames = tokio::time::timeout(Duration::from_secs(2), opening).await.ok()?.ok()?.into_inner();
        Some(Self { out, frames, received: VecDeque::new(), tag: 0, generation: 0 })
    }

    /// Sends a frame as it is.
    pub async fn send(&mut self, frame: v1::ClientFrame) {
        self.out.send(frame).await.expect("the stream is open");
    }

    /// Sends one request without waiting for the response, and returns its tag.
    pub async fn send_op(&mut self, session: u64, op: Op) -> u64 {
        let request = self.request(session, op);
        let tag = request.tag;
        self.send(v1::ClientFrame { requests: vec![request], ..v1::ClientFrame::default() }).await;
        tag
    }

    /// Returns a request with the next tag.
    pub fn request(&mut self, session: u64, op: Op) -> v1::Request {
        self.tag += 1;
        v1::Request { tag: self.tag, session, op: Some(op) }
    }

    /// Returns the next message. Returns `None` if none arrives within `wait` or the stream has ended.
    pub async fn next(&mut self, wait: Duration) -> Option<Received> {
        while self.received.is_empty() {
            let frame = tokio::time::timeout(wait, self.frames.message()).await.ok()?.ok()??;
            self.unpack(frame);
        }
        self.received.pop_front()
    }

    fn unpack(&mut self, frame: v1::ServerFrame) {
        if let Some(leader) = frame.leader {
            self.generation = leader.generation;
            self.received.push_back(Received::Leader(leader));
        }
        self.received.extend(frame.renewed.map(Received::Renewed));
        self.received.extend(frame.items.into_iter().filter_map(|item| match item.item? {
            v1::item::Item::Response(response) => Some(Received::Response(response)),
            v1::item::Item::Event(event) => Some(Received::Event(event)),
        }));
    }

    /// Waits for the first message for which `accept` returns a value, and drops the messages before it.
    pub async fn find<T>(&mut self, what: &str, mut accept: impl FnMut(&Received) -> Option<T>) -> T {
        let finding = async {
            loop {
                let received =
                    self.next(WAIT_TIMEOUT).await.unwrap_or_else(|| panic!("{what}: the stream has ended"));
                if let Some(found) = accept(&received) {
                    return found;
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, finding).await.unwrap_or_else(|_| panic!("{what}: not in time"))
    }

    /// Waits for the response to a request.
    pub async fn response(&mut self, tag: u64) -> v1::Response {
        self.find("the response", |received| match received {
            Received::Response(response) if response.tag == tag => Some(response.clone()),
            Received::Response(_) | Received::Event(_) | Received::Renewed(_) | Received::Leader(_) => None,
        })
        .await
    }

    /// Sends a request and waits for its response.
    pub async fn ask(&mut self, session: u64, op: Op) -> v1::Response {
        let tag = self.send_op(session, op).await;
        self.response(tag).await
    }

    /// Binds a session to this stream.
    pub async fn bind(&mut self, session: &RawSession) -> v1::BindResponse {
        let response = self.ask(session.id, Op::Bind(v1::BindRequest { key: session.key.clone() })).await;
        match response.result {
            Some(ResponseBody::Bind(bound)) => bound,
            other => panic!("not bound: {other:?}"),
        }
    }

    /// Sends an acquire request, and returns its grant. Panics if the locks aren't granted immediately.
    pub async fn granted(&mut self, session: u64, acquire: v1::AcquireRequest) -> v1::Grant {
        match self.ask(session, Op::Acquire(acquire)).await.result {
            Some(ResponseBody::Acquire(grant)) => grant,
            other => panic!("not granted: {other:?}"),
        }
    }

    /// Sends a keepalive for these sessions without waiting for the response, which will have the same `number`.
    pub async fn send_renew(&mut self, number: u64, sessions: &[u64]) {
        let renew = Some(v1::RenewSessions { number, sessions: sessions.to_vec(), health: None });
        self.send(v1::ClientFrame { renew, ..v1::ClientFrame::default() }).await;
    }

    /// Renews sessions and waits for the response.
    pub async fn renew(&mut self, number: u64, sessions: &[u64]) -> v1::SessionsRenewed {
        self.send_renew(number, sessions).await;
        self.find("the response to a renewal", |received| match received {
            Received::Renewed(renewed) if renewed.number == number => Some(renewed.clone()),
            Received::Response(_) | Received::Event(_) | Received::Renewed(_) | Received::Leader(_) => None,
        })
        .await
    }
}

/// Opens a session by a unary call.
pub async fn open_session(channel: Channel, ttl: Duration, client: &str) -> RawSession {
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap();
    let key = new_key();
    let open = v1::OpenSessionRequest { key: key.clone(), ttl_ms, client: client.to_owned() };
    let opened = LockServiceClient::new(channel).open_session(open).await.unwrap().into_inner();
    RawSession { id: opened.session, key }
}

/// Returns a key that no other session has.
pub fn new_key() -> String {
    static COUNT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let count = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    format!("key {count:010} of process {}", std::process::id())
}

/// Returns a request for one lock without lock-delay. `number` is the request number within the session, and `wait` is `WAIT`
/// or `TRY`.
pub fn acquire(number: u64, lock: &str, wait: bool) -> v1::AcquireRequest {
    let part = v1::LockPart { lock: lock.to_owned(), lock_delay_ms: Some(0), ..v1::LockPart::default() };
    v1::AcquireRequest { number, locks: vec![part], wait, ..v1::AcquireRequest::default() }
}

/// Returns a request that releases the first lock of a grant.
pub fn release(grant: &v1::Grant) -> v1::ReleaseRequest {
    let part = &grant.parts[0];
    v1::ReleaseRequest {
        number: grant.number,
        token: part.token,
        lock: part.lock.clone(),
        slot: Some(part.slot),
        ..v1::ReleaseRequest::default()
    }
}

/// Returns the name of an error, or an empty string for any other response.
pub fn error_name(response: &v1::Response) -> &str {
    match &response.result {
        Some(ResponseBody::Error(error)) => &error.name,
        _ => "",
    }
}

/// Returns whether this response to a keepalive confirms the renewal of the session.
pub fn acknowledges(renewed: &v1::SessionsRenewed, session: u64) -> bool {
    renewed.error.is_none() && renewed.ended.iter().all(|ended| ended.session != session)
}
